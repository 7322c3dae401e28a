//! Bugs to inject between the core and its host, each with the rule that must detect it.

use std::time::Duration;

use lessor::{
    Config, Effect, Error, Input, Instant, Lessor, RangeDelete, Snapshot, SnapshotError, Ticket,
    Ttl, Write,
};
use lessor_spec::MILLI;

/// A bug between the harness and the core.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Bug {
    Nothing,
    FastClock,
    SlowClock,
    LateWake,
    LostAnswer,
    SecondAnswer,
    EarlyAnswer,
    WrongAnswer,
    LostWrite,
    SecondWrite,
    LostBatch,
    SecondBatch,
    EmptyBatch,
    LongBatch,
    ReversedBatch,
    LostRangeDelete,
    LateRangeDelete,
    EmptyRangeDelete,
    StrayRangeDelete,
    ReversedRangeDelete,
    LostCheckpoint,
    ShortExtension,
    LostHold,
    AcceptedSnapshot,
    WriteOfARecovery,
    OtherDigest,
    ConstantDigest,
}

impl Bug {
    /// Each bug with the message that must report it. The model is disabled unless that is [`THE_MODEL`].
    pub(super) const BUGS: [(Self, &str); 26] = [
        (Self::FastClock, "expected no effect before its timer"),
        (Self::SlowClock, "expected a later timer"),
        (Self::LateWake, "when work is due"),
        (Self::LostAnswer, "still unanswered"),
        (Self::SecondAnswer, "expected one answer"),
        (Self::EarlyAnswer, "a checkpoint in flight can shorten"),
        (Self::WrongAnswer, THE_MODEL),
        (Self::LostWrite, "after all writes"),
        (Self::SecondWrite, "expected a change"),
        (Self::LostBatch, THE_MODEL),
        (Self::SecondBatch, "one batch at a time"),
        (Self::EmptyBatch, "an empty batch"),
        (Self::LongBatch, "leases expire within"),
        (Self::ReversedBatch, THE_MODEL),
        (Self::LostRangeDelete, "after all writes"),
        (Self::LateRangeDelete, "expected the items first"),
        (Self::EmptyRangeDelete, "an empty range delete"),
        (Self::StrayRangeDelete, "expected that only in its revoke"),
        (Self::ReversedRangeDelete, "the revoke deletes"),
        (Self::LostCheckpoint, THE_MODEL),
        (Self::ShortExtension, "the remaining time of lease"),
        (Self::LostHold, THE_MODEL),
        (Self::AcceptedSnapshot, "accepts a corrupt snapshot"),
        (Self::WriteOfARecovery, "expected no write"),
        (Self::OtherDigest, "as after a recovery"),
        (Self::ConstantDigest, "expected two digests"),
    ];
}

/// The message for a result or an effect that differs from the model.
pub(super) const THE_MODEL: &str = "expected that it";

/// A core whose inputs and effects pass through an injected bug.
pub(super) struct Adapter {
    pub(super) core: Lessor,
    as_data: bool,
    /// Set by the renew in progress.
    asked: Option<Ticket>,
    /// The response to a renew that produced no effect.
    at_once: Option<Effect>,
    pub(super) bug: Bug,
}

impl Adapter {
    pub(super) fn new(config: &Config, as_data: bool, bug: Bug) -> Self {
        Self { core: Lessor::new(config), as_data, asked: None, at_once: None, bug }
    }

    pub(super) fn input(&mut self, now: u64, mut input: Input) -> Result<(), Error> {
        let mut at = Instant::from_nanos(now);
        match (self.bug, &mut input) {
            (Bug::FastClock, Input::Timeout) => {
                at = at.saturating_add(Duration::from_millis(1));
            }
            (Bug::SlowClock, Input::Timeout) => {
                at = Instant::from_nanos(now.saturating_sub(MILLI));
            }
            (Bug::ShortExtension, Input::Promote { extend }) => {
                *extend = extend.saturating_sub(Duration::from_millis(1));
            }
            (Bug::LostHold, Input::HoldExpired(hold)) => *hold = false,
            (Bug::EarlyAnswer, Input::Renew { ticket, .. } | Input::RenewAsked { ticket, .. }) => {
                self.asked = Some(*ticket);
            }
            (_, _) => {}
        }
        if self.as_data {
            return self.core.handle_input(at, input);
        }
        match input {
            Input::Apply(command) => return self.core.apply(at, command),
            Input::Renew { ticket, id } => match self.core.try_renew(at, id) {
                Some(ttl) => self.at_once = Some(Effect::Renewed { ticket, result: Ok(ttl) }),
                None => self.core.renew(at, ticket, id),
            },
            Input::RenewAsked { asked, ticket, id } => {
                self.core.renew_received_at(at, asked, ticket, id);
            }
            Input::ForgetRenew { ticket, id } => self.core.forget_renew(at, ticket, id),
            Input::Promote { extend } => self.core.promote(at, extend),
            Input::Demote => self.core.demote(at),
            Input::HoldExpired(hold) => self.core.hold_expired(at, hold),
            Input::Timeout => self.core.handle_timeout(at),
        }
        Ok(())
    }

    pub(super) fn recover(&mut self, now: u64, snapshot: &Snapshot) -> Result<(), SnapshotError> {
        let result = self.core.recover(Instant::from_nanos(now), snapshot);
        if self.bug == Bug::AcceptedSnapshot { Ok(()) } else { result }
    }

    pub(super) fn digest(&self, lessor: &Lessor) -> u64 {
        let digest = lessor.digest().as_u64();
        if self.bug == Bug::ConstantDigest {
            0
        } else if self.bug == Bug::OtherDigest && lessor.is_primary() {
            !digest
        } else {
            digest
        }
    }

    pub(super) fn poll_timeout(&self) -> Option<u64> {
        let late = u64::from(self.bug == Bug::LateWake);
        self.core.poll_timeout().map(|at| at.as_nanos().saturating_add(late))
    }

    pub(super) fn drain(&mut self) -> Vec<Effect> {
        let mut effects = Vec::new();
        while let Some(mut effect) = self.at_once.take().or_else(|| self.core.poll_effect()) {
            match (self.bug, &mut effect) {
                (Bug::LostAnswer, Effect::Renewed { .. })
                | (Bug::LostWrite, Effect::Write(_))
                | (Bug::LostBatch, Effect::Expired(_))
                | (Bug::LostRangeDelete, Effect::RangeDelete(_))
                | (Bug::LostCheckpoint, Effect::Checkpoint(_)) => continue,
                (Bug::SecondAnswer, Effect::Renewed { .. })
                | (Bug::SecondWrite, Effect::Write(_))
                | (Bug::SecondBatch, Effect::Expired(_)) => effects.push(effect.clone()),
                (Bug::EmptyRangeDelete, Effect::Write(Write::DeleteLease(lease)))
                    if effects.is_empty() =>
                {
                    effects.push(Effect::RangeDelete(RangeDelete { lease: *lease, items: vec![] }));
                }
                (Bug::StrayRangeDelete, Effect::Write(Write::PutLease(record))) => {
                    let lease = record.id;
                    let items = vec![];
                    effects.push(Effect::RangeDelete(RangeDelete { lease, items }));
                }
                (Bug::EmptyBatch, Effect::Expired(batch)) => batch.leases.clear(),
                (Bug::LongBatch, Effect::Expired(batch)) => {
                    batch.leases.extend(batch.leases.clone());
                }
                (Bug::WrongAnswer, Effect::Renewed { result, .. }) => {
                    *result = result.map(|ttl| Ttl::from_millis(ttl.as_millis() + 1));
                }
                (Bug::ReversedBatch, Effect::Expired(batch)) => batch.leases.reverse(),
                (Bug::ReversedRangeDelete, Effect::RangeDelete(delete)) => {
                    delete.items.reverse();
                }
                (_, _) => {}
            }
            effects.push(effect);
        }
        if let (Bug::EarlyAnswer, Some(ticket)) = (self.bug, self.asked.take())
            && !effects.iter().any(|effect| matches!(effect, Effect::Renewed { .. }))
        {
            effects.push(Effect::Renewed { ticket, result: Ok(Ttl::from_secs(1)) });
        }
        let items_go = |effect: &Effect| matches!(effect, Effect::RangeDelete(_));
        if self.bug == Bug::LateRangeDelete && effects.first().is_some_and(items_go) {
            effects.rotate_left(1);
        }
        effects
    }
}
