//! Requests and faults that an event triggers, to hit windows that are too short for a timed step.
#![expect(clippy::wildcard_enum_match_arm, reason = "few events open a window")]

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use lessor::internal::simulation::QUEUES;
use lessor::{
    Change, Command, Item, LeaseId, LeaseOrder, MemberId, MemberInput, Output, Request, Role, Term,
    Ttl,
};
use lessor_raft::internal::Activity;

use super::injector::{Context, Effect, Injector};
use crate::judge::{Event, Kind};
use crate::model::text;
use crate::scenario::trigger::{Related, RoleFilter, TriggerSpec, Window};
use crate::scenario::{Fault, Span};

pub(crate) struct Trigger {
    spec: TriggerSpec,
    state: State,
}

#[derive(Default)]
struct State {
    fired: u32,
    /// The member that the current burst targets, and the index of the burst's next action.
    burst: Option<(MemberId, usize)>,
    /// The lease that members handled last.
    lease: Option<LeaseId>,
    items: Vec<Item>,
    leaders: BTreeSet<MemberId>,
    primaries: BTreeSet<MemberId>,
    /// The term of the last entry that each member has applied.
    terms: BTreeMap<MemberId, Term>,
}

impl Trigger {
    pub(crate) fn new(spec: TriggerSpec) -> Self {
        Self { spec, state: State::default() }
    }
}

impl Injector for Trigger {
    fn on_event(&mut self, context: &mut Context, event: &Event<'_>) {
        let is_spent = self.state.fired >= self.spec.times.unwrap_or(1);
        let Some(member) = event.member.filter(|_| !is_spent) else { return };
        self.state.track_role(member, &event.kind);
        let is_reconfiguration = self.state.track_term(member, &event.kind);
        if self.state.burst.is_some() {
            return;
        }
        self.state.track_subject(&event.kind);
        let mut is_open = opens(self.spec.on, &event.kind)
            || self.spec.on == Window::Reconfiguration && is_reconfiguration;
        if let (Kind::Sent { request, .. }, false) = (&event.kind, context.has_tap) {
            self.state.track_request(request);
            is_open |= is_opened_by(self.spec.on, request);
        }
        // Without the tap, roles are unknown.
        let has_role = |role| !context.has_tap || self.state.has_role(member, role);
        if is_open && self.spec.role.map_or(member == context.member(), has_role) {
            self.state.fired += 1;
            self.state.burst = Some((member, 0));
            if let Some(span) = self.spec.hold {
                hold(self.spec.on, member, span, context);
            }
            self.on_wake(context);
            if self.spec.snapshot {
                context.effect = Some((member, Effect::SendSnapshot));
                // This grant ensures that there is a next entry to deliver as a snapshot.
                context.request_at(None, self.state.request(Related::GrantNew));
            }
        }
    }

    fn on_wake(&mut self, context: &mut Context) {
        let TriggerSpec { requests, faults, gap, restart_after, hold, .. } = &self.spec;
        while let Some((member, next)) = self.state.burst {
            self.state.burst = Some((member, next + 1));
            if let Some(related) = requests.get(next) {
                context.request_at(Some(member), self.state.request(*related));
            } else if let Some(fault) = faults.get(next - requests.len()) {
                context.inject(swapped(fault.clone(), context.member(), member));
            } else if next == requests.len() + faults.len() {
                return context
                    .wake_after(restart_after.or(*hold).map_or(Duration::ZERO, |span| span.0));
            } else {
                self.state.burst = None;
                if restart_after.is_some() {
                    context.inject(Fault::Restart { member });
                }
                return;
            }
            if let Some(Span(gap)) = gap {
                return context.wake_after(*gap);
            }
        }
    }
}

fn opens(window: Window, kind: &Kind<'_>) -> bool {
    match (window, kind) {
        (Window::Promotion, Kind::Handled { member, was_primary: false, .. }) => {
            member.is_primary()
        }
        (Window::Demotion, Kind::Handled { member, was_primary: true, .. }) => !member.is_primary(),
        (Window::Idle, Kind::Handled { member, .. }) => {
            member.is_idle()
                && member.outputs().next().is_none()
                && member.lessor().poll_timeout().is_some()
        }
        (Window::ChunkedApply, Kind::Handled { member, .. }) => member.is_applying(),
        (Window::Checkpoint, Kind::Proposed(proposal)) => {
            matches!(proposal.command, Command::Checkpoint { .. })
        }
        (Window::Deletion, Kind::Output(Output::Commit(transaction))) => {
            transaction.changes.iter().any(|change| matches!(change, Change::RangeDelete(_)))
        }
        (Window::Vote, Kind::Posted(packet)) => {
            matches!(packet.activity(), Some(Activity::Vote { .. }))
        }
        (Window::Handover, Kind::Posted(packet)) => packet.activity() == Some(Activity::Handover),
        (Window::SnapshotSend, Kind::Posted(packet))
        | (Window::SnapshotReceive, Kind::Heard(packet)) => {
            packet.activity() == Some(Activity::SnapshotTransfer)
        }
        (Window::Open, Kind::Restarted)
        | (Window::Election, Kind::Input(MemberInput::Role(Role::Leader { .. })))
        | (Window::Request, Kind::Input(MemberInput::Request { .. }))
        | (Window::ReadIndex, Kind::Confirm(_))
        | (
            Window::Listing,
            Kind::Input(MemberInput::Request { request: Request::Leases { .. }, .. }),
        )
        | (Window::Proposal, Kind::Proposed(_))
        | (Window::Expiry, Kind::Output(Output::Expired(_)))
        | (Window::WaitingRenew, Kind::Output(Output::Waits(_)))
        | (Window::Commit, Kind::Output(Output::Commit(_)))
        | (Window::Snapshot, Kind::Input(MemberInput::Installed(_)))
        | (Window::Pause, Kind::Fault { fault: Fault::Pause { .. }, .. })
        | (Window::Stop, Kind::Fault { fault: Fault::Stop { .. }, .. }) => true,
        _ => false,
    }
}

/// Whether this request will cause the window's activity. Without the tap, the activity itself cannot be observed.
fn is_opened_by(window: Window, request: &Request) -> bool {
    match request {
        _ if window == Window::Request => true,
        Request::Revoke { .. } => matches!(window, Window::Commit | Window::Deletion),
        Request::Grant { .. }
        | Request::GrantOnce { .. }
        | Request::Attach { .. }
        | Request::Detach { .. }
        | Request::Claim { .. } => window == Window::Commit,
        Request::Leases { .. } => window == Window::Listing,
        _ => false,
    }
}

/// Slows whatever the activity waits for: the disk, the CPU or the other members.
fn hold(window: Window, member: MemberId, by: Span, context: &mut Context) {
    let span = Some(by);
    match window {
        Window::Open
        | Window::Commit
        | Window::Deletion
        | Window::Snapshot
        | Window::Stop
        | Window::SnapshotSend
        | Window::SnapshotReceive
        | Window::Reconfiguration => {
            context.inject(Fault::SlowDisk { member, by, span });
        }
        Window::ChunkedApply | Window::Listing => {
            context.inject(Fault::Starve { member, by: Span(by.0 / 4), span });
        }
        Window::Idle | Window::Pause => {}
        _ => {
            for from in (1..=context.members.into()).map(MemberId).filter(|from| *from != member) {
                context.inject(Fault::Delay { from, to: member, by, span });
            }
        }
    }
}

fn swapped(mut fault: Fault, one: MemberId, other: MemberId) -> Fault {
    for member in fault.members_mut().into_iter().filter(|member| [one, other].contains(member)) {
        *member = if *member == one { other } else { one };
    }
    fault
}

impl State {
    fn track_role(&mut self, id: MemberId, kind: &Kind<'_>) {
        let (leads, is_primary) = match kind {
            Kind::Handled { member, .. } => (member.term().is_some(), member.is_primary()),
            Kind::Input(MemberInput::Role(Role::Leader { .. })) => (true, false),
            Kind::Down { .. } => (false, false),
            _ => return,
        };
        for (set, belongs) in [(&mut self.leaders, leads), (&mut self.primaries, is_primary)] {
            if belongs {
                set.insert(id)
            } else {
                set.remove(&id)
            };
        }
    }

    /// Returns whether the member receives a reconfiguration: an entry without a proposal that is not the first of its
    /// term.
    fn track_term(&mut self, member: MemberId, kind: &Kind<'_>) -> bool {
        let Kind::Input(MemberInput::Committed(entries)) = kind else { return false };
        let mut is_within_term = false;
        for entry in entries {
            let previous = self.terms.insert(member, entry.term);
            is_within_term |= entry.proposal.is_none() && previous == Some(entry.term);
        }
        is_within_term
    }

    fn has_role(&self, member: MemberId, role: RoleFilter) -> bool {
        match role {
            RoleFilter::Any => true,
            RoleFilter::Primary => self.primaries.contains(&member),
            RoleFilter::Leader => {
                self.leaders.contains(&member) && !self.primaries.contains(&member)
            }
            RoleFilter::Follower => !self.leaders.contains(&member),
        }
    }

    fn track_subject(&mut self, kind: &Kind<'_>) {
        let command = match kind {
            Kind::Proposed(proposal) => Some(&proposal.command),
            Kind::Input(MemberInput::Committed(entries)) => {
                entries.iter().find_map(|entry| Some(&entry.proposal.as_ref()?.command))
            }
            _ => None,
        };
        if let Some(
            Command::Attach { items, .. }
            | Command::Detach { items, .. }
            | Command::Claim { items, .. },
        ) = command
        {
            // Locks rely on other clients leaving their items alone.
            let items = items.iter().filter(|item| !item.key().starts_with(QUEUES));
            self.items = items.rev().take(3).cloned().collect();
        }
        let lease = match kind {
            Kind::Input(MemberInput::Request { request, .. }) => request.lease(),
            Kind::Output(Output::Expired(batch)) => batch.leases.first().copied(),
            _ => command.and_then(|command| text::leases_of_command(command).pop_first()),
        };
        self.lease = lease.or(self.lease);
    }

    fn track_request(&mut self, request: &Request) {
        if let Request::Attach { items, .. } | Request::Claim { items, .. } = request {
            self.items = items.iter().rev().take(3).cloned().collect();
        }
        self.lease = request.lease().or(self.lease);
    }

    fn request(&self, related: Related) -> Request {
        let id = self.lease.or(LeaseId::new(7)).expect("it is not 0");
        let ttl = Ttl::from_secs(2);
        let items =
            if self.items.is_empty() { vec!["a".into(), "b".into()] } else { self.items.clone() };
        match related {
            Related::Grant => Request::Grant { id: Some(id), ttl },
            Related::GrantNew => Request::Grant { id: None, ttl },
            Related::Renew => Request::Renew { id },
            Related::Revoke => Request::Revoke { id },
            Related::Attach => Request::Attach { id, items },
            Related::Detach => Request::Detach { id, items },
            Related::Claim => Request::Claim { id, items },
            Related::Lookup => Request::Lookup { id },
            Related::Items => Request::Items { id, after: None, limit: 5 },
            Related::LeaseOf => Request::LeaseOf { item: items[0].clone() },
            Related::Leases => Request::Leases { order: LeaseOrder::Expiry, after: None, limit: 5 },
            Related::Promote => Request::Promote,
            Related::Demote => Request::Demote,
        }
    }
}
