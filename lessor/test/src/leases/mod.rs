//! The model of lessor's own requests.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use lessor::{Error, HostCommand, Item, LeaseId, Request, RequestError, Response, Ttl};
use lessor_spec::words;

use self::judge::Judge;
use crate::model::Event;
use crate::{Exchange, Guarantees, HostError, Model, RequestKind, Step};

mod judge;
mod restores;
mod values;

pub(crate) type Answer = Result<Response, RequestError>;

/// In a step, this ID stands for the last one that the host has generated.
pub const GENERATED: LeaseId = LeaseId::new(0x6e_6577).expect("it is not 0");

/// The [`Model`] of a host that serves lessor's own [`Request`]s. It is the default everywhere.
#[derive(Default)]
pub struct Leases {
    judge: Judge,
    guarantees: Guarantees,
    /// The generated ID that each ID of the steps stands for.
    aliases: BTreeMap<LeaseId, LeaseId>,
    /// The ID of the steps that the next call, and each open one, is to bind.
    next_alias: Option<LeaseId>,
    open_aliases: BTreeMap<u64, LeaseId>,
    /// The leases and items that steps have named, which the probes read.
    leases: BTreeSet<LeaseId>,
    items: BTreeSet<Item>,
    has_granted: bool,
}

impl Model for Leases {
    type Choice = Request;
    type Request = Request;
    type Answer = Answer;

    fn request(&mut self, choice: &Request) -> Option<Request> {
        let mut request = choice.clone();
        let is_alias = |id: &LeaseId| *id == GENERATED || !self.guarantees.takes_chosen_ids();
        let mut alias = None;
        match &mut request {
            Request::Grant { id, .. } if id.as_ref().is_none_or(is_alias) => {
                alias = id.take().or(Some(GENERATED));
            }
            Request::Revoke { id }
            | Request::Renew { id }
            | Request::Attach { id, .. }
            | Request::Detach { id, .. }
            | Request::Claim { id, .. }
            | Request::Lookup { id }
            | Request::TimeToLive { id }
            | Request::Items { id, .. }
            | Request::Host(HostCommand { lease: Some(id), .. }) => {
                *id = self.aliases.get(id).copied().unwrap_or(*id);
            }
            Request::Grant { .. }
            | Request::GrantOnce { .. }
            | Request::Leases { .. }
            | Request::LeaseOf { .. }
            | Request::Host(_)
            | Request::Promote
            | Request::Demote => {}
        }
        self.guarantees.serves(&request).then_some(())?;
        self.next_alias = alias;
        self.leases.extend(request.lease());
        if let Request::Attach { items, .. } | Request::Claim { items, .. } = &request {
            self.items.extend(items.iter().filter(|item| !item.key().is_empty()).cloned());
        }
        Some(request)
    }

    fn check(&mut self, call: &Exchange<Self>) -> Result<(), HostError> {
        let alias = self.open_aliases.remove(&call.number);
        if let Some(Ok(Response::Granted { id, .. })) = call.answer {
            self.aliases.extend(alias.map(|alias| (alias, id)));
            self.leases.insert(id);
            self.has_granted = true;
        }
        Ok(self.judge.check(call)?)
    }

    fn probes(&self) -> Vec<Request> {
        let of_leases = self.leases.iter().filter_map(|id| self.guarantees.read_of(*id));
        let of_items = self.items.iter().map(|item| Request::LeaseOf { item: item.clone() });
        of_leases.chain(of_items).filter(|it| self.guarantees.serves(it)).collect()
    }

    fn forget(&mut self) {
        self.judge.forget();
    }

    fn is_not_primary(answer: &Answer) -> bool {
        use RequestError::{NotPrimary, Refused, Stopped};
        matches!(answer, Err(NotPrimary { .. } | Refused(Error::NotPrimary) | Stopped))
    }

    fn promotion(&self) -> Option<Request> {
        Some(Request::Promote).filter(|it| self.guarantees.serves(it))
    }

    fn demotion(&self) -> Option<Request> {
        Some(Request::Demote).filter(|it| self.guarantees.serves(it))
    }

    fn hear(&mut self, event: Event<'_, Self>) {
        match event {
            Event::Began(config, guarantees) => {
                self.judge.config = config.clone();
                self.guarantees = guarantees;
            }
            Event::Sent { number, request, at } => {
                self.open_aliases.extend(self.next_alias.take().map(|alias| (number, alias)));
                self.judge.handle_request(at, number, request);
            }
            Event::Settled => self.judge.settle(),
            Event::Restored => self.judge.handle_restore(),
        }
    }

    fn ping(&self) -> Option<Request> {
        Some(self.guarantees.probe())
    }

    fn is_unknown(answer: &Answer) -> bool {
        *answer == Err(RequestError::Unknown)
    }

    /// No ID or token may be issued again, not even the token of a claim that changes nothing else.
    fn closing(&self) -> (Duration, Vec<Step>) {
        let grant = || Step::Call(Request::Grant { id: None, ttl: Ttl::from_secs(60) });
        let claim = || Step::Call(Request::Claim { id: GENERATED, items: vec!["z".into()] });
        let cut = Step::PowerCut { after: 0, seed: 0 };
        (
            self.judge.longest_life(),
            vec![grant(), claim(), claim(), cut, Step::Wait(0), claim(), grant()],
        )
    }

    fn needs_files(&self) -> bool {
        self.has_granted
    }

    fn describe(request: &Request, answer: Option<&Answer>) -> String {
        answer.map_or_else(|| request.to_string(), |it| format!("{request}: {}", words::answer(it)))
    }

    fn describe_probes(probes: &[Exchange<Self>]) -> String {
        let found =
            |call: &Exchange<Self>| match (&call.request, call.answer.as_ref()?.as_ref().ok()?) {
                (Request::LeaseOf { item }, Response::LeaseOf(holder)) => {
                    Some(format!("{item} of lease {}", (*holder)?))
                }
                (
                    _,
                    Response::Lookup(None) | Response::TimeToLive(None) | Response::Items(None),
                ) => None,
                (read, _) => Some(format!("lease {}", read.lease()?)),
            };
        let found = Vec::from_iter(probes.iter().filter_map(found));
        format!(
            "reads find {}",
            if found.is_empty() { "no lease".into() } else { found.join(", ") }
        )
    }

    fn advice(request: &Request) -> String {
        let kind = RequestKind::of(request);
        format!(
            "; if the host lacks this request, declare `Guarantees::without_requests([RequestKind::{kind:?}])`"
        )
    }
}
