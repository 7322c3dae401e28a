//! Validates the client groups, and picks the names and lease IDs that a file leaves out.

use std::collections::BTreeMap;
use std::time::Duration;

use lessor::Request;
use toml::Spanned;

use super::surroundings::rate;
use super::{Checker, Diagnostic, MAX_LEASES, diagnostic, grantable, lease, positive};
use crate::scenario::{Herd, Instruction, Policy, Script, ScriptStep, Span, file};

/// A default `first_lease` is a multiple of this.
const ALIGNMENT: i64 = 1_000;

impl Checker {
    pub(super) fn herds(
        &self,
        herds: Vec<Spanned<file::Herd>>,
        scenario: &Script,
    ) -> Result<Vec<Herd>, Diagnostic> {
        let mut stated = stated_ids(&herds, &scenario.steps).into_iter().peekable();
        let mut next = ALIGNMENT;
        let mut allocate = |leases: u32| {
            let after = |last: i64| (last / ALIGNMENT + 1) * ALIGNMENT;
            while let Some((_, last)) =
                stated.next_if(|(first, _)| *first < next + i64::from(leases))
            {
                next = next.max(after(last));
            }
            let first = next;
            next = after(first + i64::from(leases) - 1);
            first
        };
        let mut taken = BTreeMap::new();
        let mut checked = Vec::new();
        for (number, herd) in (1..).zip(herds) {
            let location = herd.span();
            let mut herd = herd.into_inner();
            let name = herd.name.take().unwrap_or_else(|| format!("herd-{number}"));
            let first_lease = herd
                .first_lease
                .take()
                .unwrap_or_else(|| Spanned::new(location, allocate(*herd.leases.get_ref())));
            checked.push(self.herd(herd, name, &first_lease, &mut taken, scenario)?);
        }
        Ok(checked)
    }

    /// Validates a client group, whose lease IDs must be free. `taken` maps the first ID of each earlier group to its
    /// last ID and name.
    fn herd(
        &self,
        herd: file::Herd,
        name: String,
        first_lease: &Spanned<i64>,
        taken: &mut BTreeMap<i64, (i64, String)>,
        scenario: &Script,
    ) -> Result<Herd, Diagnostic> {
        let policy = policy(&herd)?;
        let has_one_endpoint = has_one_endpoint(&herd, scenario)?;
        let leases = *herd.leases.get_ref();
        if !(1..=MAX_LEASES).contains(&leases) {
            let message = format!("leases is {leases}, but must be 1 to {MAX_LEASES}");
            return Err(diagnostic(herd.leases.span(), message));
        }
        let first = *first_lease.get_ref();
        let location = first_lease.span();
        let last = first.checked_add(i64::from(leases) - 1);
        let Some(last) = last.filter(|last| first > 0 || *last < 0) else {
            let message =
                format!("first_lease is {first}, so one of the ids would be 0 or too large");
            return Err(diagnostic(location, message));
        };
        let before = taken.range(..=last).next_back();
        if let Some((_, (_, name))) = before.filter(|(_, (other, _))| first <= *other) {
            let name = name.escape_debug();
            let message =
                format!("leases {first} to {last} overlap with the leases of herd {name}");
            return Err(diagnostic(location, message));
        }
        taken.insert(first, (last, name.clone()));
        let start = herd.start.map_or(Ok(Duration::ZERO), |start| self.moment("start", &start))?;
        let over = herd.over.as_ref().map_or(Duration::ZERO, |over| over.get_ref().0);
        if let Some(field) = &herd.over
            && start.saturating_add(over) > self.duration
        {
            let end = Span(self.duration);
            let message = format!("`start` and `over` reach past the end of the scenario at {end}");
            return Err(diagnostic(field.span(), message));
        }
        let keep_alive = herd.keep_alive.unwrap_or(false);
        if let Some(field) = herd.renew_every.as_ref().filter(|_| keep_alive) {
            let message =
                "`renew_every` cannot be used with `keep_alive`, because a guard renews by itself";
            return Err(diagnostic(field.span(), message.to_owned()));
        }
        if let Some(field) = herd.drift_ppm.as_ref().filter(|_| !keep_alive) {
            let message =
                "`drift_ppm` is for the clocks of guards, so it needs `keep_alive = true`";
            return Err(diagnostic(field.span(), message.to_owned()));
        }
        Ok(Herd {
            name,
            leases,
            first_lease: lease(first_lease)?,
            ttl: grantable(&herd.ttl)?,
            start,
            over,
            renew_every: herd
                .renew_every
                .map(|every| positive("renew_every", &every))
                .transpose()?,
            until: herd.until.map(|until| self.moment("until", &until)).transpose()?,
            items: herd.items.unwrap_or(1),
            timeout: herd.timeout.map(|span| positive("timeout", &span)).transpose()?,
            keep_alive,
            drift_ppm: herd.drift_ppm.map(|ppm| rate("drift_ppm", &ppm)).transpose()?,
            policy,
            has_one_endpoint,
        })
    }
}

fn policy(herd: &file::Herd) -> Result<Policy, Diagnostic> {
    let writes = herd.writes.as_ref().filter(|it| *it.get_ref());
    if let Some(client) = &herd.client {
        let others = [
            ("renew_every", herd.renew_every.is_some()),
            ("keep_alive", herd.keep_alive == Some(true)),
            ("timeout", herd.timeout.is_some()),
            ("writes", writes.is_some()),
        ];
        if let Some((key, _)) = others.iter().find(|(_, is_set)| *is_set) {
            let message =
                format!("etcd's client renews by its own rules; remove `{key}` or `client`");
            return Err(diagnostic(client.span(), message));
        }
        return Ok(Policy::Etcd { pings: herd.pings.as_ref().is_some_and(|it| *it.get_ref()) });
    }
    if let Some(pings) = &herd.pings {
        return Err(diagnostic(pings.span(), "`pings` needs client = \"etcd\"; add that"));
    }
    match writes {
        None => Ok(Policy::Plain),
        Some(_) if herd.renew_every.is_some() && herd.items != Some(0) => Ok(Policy::Writes),
        Some(writes) => {
            let message = "`writes` needs `renew_every`, and at least one of `items` to write";
            Err(diagnostic(writes.span(), message))
        }
    }
}

fn has_one_endpoint(herd: &file::Herd, scenario: &Script) -> Result<bool, Diagnostic> {
    let Some(endpoints) = &herd.endpoints else { return Ok(false) };
    let message = if *endpoints.get_ref() != 1 {
        "`endpoints` can only be 1; leave it out for clients that know all members"
    } else if herd.client.is_none() && herd.renew_every.is_none() {
        "`endpoints` needs client = \"etcd\" or `renew_every`"
    } else if !scenario.forwards && scenario.members > 1 {
        "a client with one endpoint needs its member to forward; add forwards = true"
    } else {
        return Ok(true);
    };
    Err(diagnostic(endpoints.span(), message))
}

/// The first and last ID of each range of leases that the file grants by number, in order.
fn stated_ids(herds: &[Spanned<file::Herd>], steps: &[ScriptStep]) -> Vec<(i64, i64)> {
    let of_herds = herds.iter().map(Spanned::get_ref).filter_map(|herd| {
        let first = *herd.first_lease.as_ref()?.get_ref();
        Some((first, first.saturating_add(i64::from(*herd.leases.get_ref()) - 1)))
    });
    let of_steps = steps.iter().filter_map(|step| {
        let Instruction::Request { request: Request::Grant { id, .. }, .. } = step.action else {
            return None;
        };
        id.map(|id| (id.get(), id.get()))
    });
    let mut stated = Vec::from_iter(of_herds.chain(of_steps));
    stated.sort_unstable();
    stated
}
