//! Which of the testbed's parts a run's host uses, and what it promises. This decides what can be checked.

use crate::scenario::{Need, PartName, Script};

#[derive(Clone, Copy, Debug)]
pub(crate) struct Parts {
    pub(crate) log: LogPart,
    /// Whether the committed entries are unknown. Even the testbed's log or a tapped one can become opaque.
    pub(crate) is_log_opaque: bool,
    /// Whether the log is a standalone member's, whose entries commit only once stored.
    pub(crate) is_log_local: bool,
    pub(crate) store: StorePart,
    /// Whether a store's commits become durable only with the log's next fsync.
    pub(crate) is_synced_by_log: bool,
    pub(crate) is_store_in_directory: bool,
    pub(crate) is_host_custom: bool,
    /// Whether the host says which member is the primary.
    pub(crate) reports_roles: bool,
    /// Whether the tap has reported an input.
    pub(crate) is_tapped: bool,
    /// Whether every member serves through a driver's handle.
    pub(crate) has_handle: bool,
    pub(crate) promises_durability: bool,
    pub(crate) promises_replication: bool,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum LogPart {
    /// A custom host has not started the testbed's log, and no tap has shown another.
    Undecided,
    Testbed {
        is_started: bool,
    },
    /// The host replicates by itself, and the tap reports the entries and roles.
    Tapped,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum StorePart {
    Testbed,
    /// A custom host has not opened the testbed's store.
    Own,
}

impl Parts {
    pub(crate) const BUILT_IN: Self = Self {
        log: LogPart::Testbed { is_started: false },
        is_log_opaque: false,
        is_log_local: false,
        store: StorePart::Testbed,
        is_synced_by_log: false,
        is_store_in_directory: false,
        is_host_custom: false,
        reports_roles: false,
        is_tapped: false,
        has_handle: true,
        promises_durability: true,
        promises_replication: true,
    };

    /// What is known before a run. Only the run shows which parts a custom host takes.
    pub(crate) fn of(scenario: &Script) -> Self {
        let built_in = Self {
            is_log_local: scenario.log_name == PartName::LOCAL,
            is_synced_by_log: scenario.log_is_in_store(),
            ..Self::BUILT_IN
        };
        if scenario.host == PartName::DRIVER {
            return built_in;
        }
        Self { log: LogPart::Undecided, store: StorePart::Own, is_host_custom: true, ..built_in }
    }

    /// Settles that a host without the testbed's log has its own. Returns whether the tap shows that log from now on.
    pub(crate) fn decide_log(&mut self) -> bool {
        if self.log != LogPart::Undecided || self.is_log_opaque {
            return false;
        }
        if self.is_tapped {
            self.log = LogPart::Tapped;
            // Only a standalone host may use its store as its log.
            self.is_log_local = !self.promises_replication;
        } else {
            self.is_log_opaque = true;
        }
        self.is_tapped
    }

    /// Whether the host has started the testbed's log, or is known to.
    pub(crate) fn uses_log(self) -> bool {
        matches!(self.log, LogPart::Testbed { .. })
    }

    /// Whether the host has opened the testbed's store, or is known to.
    pub(crate) fn uses_store(self) -> bool {
        self.store == StorePart::Testbed
    }

    /// Whether the store is on the member's disk, and the testbed's log can refill it.
    pub(crate) fn can_refill_disk(self) -> bool {
        self.uses_log() && self.uses_store() && !self.is_store_in_directory
    }

    /// Whether the host has used the tap, or is known to.
    pub(crate) fn uses_tap(self) -> bool {
        self.is_tapped || !self.is_host_custom
    }

    /// Whether the testbed's log or the tap reports entries and roles, or is known to.
    pub(crate) fn follows_log(self) -> bool {
        self.log != LogPart::Undecided
    }

    /// Whether those reports have begun.
    pub(crate) fn is_log_running(self) -> bool {
        matches!(self.log, LogPart::Testbed { is_started: true } | LogPart::Tapped)
    }

    /// Whether the oracle knows the members' leases and deadlines, for which it needs the tap and the log.
    pub(crate) fn shows_state(self) -> bool {
        self.is_tapped && self.shows(Sight::Log)
    }

    /// As `shows_state`, but the built-in host counts before its first input too.
    pub(crate) fn follows_members(self) -> bool {
        !self.is_host_custom || self.shows_state()
    }

    pub(crate) fn shows(self, sight: Sight) -> bool {
        match sight {
            Sight::Outside => true,
            Sight::Log => self.is_log_running() && !self.is_log_opaque,
            Sight::Stores => self.shows(Sight::Log) && (self.uses_store() || self.is_tapped),
            Sight::Members => self.shows_state(),
            Sight::All => self.shows_state() && self.can_refill_disk(),
        }
    }

    /// Whether the host meets the needs that its scenario cannot tell.
    pub(crate) fn offers(self, needs: &[Need]) -> bool {
        self.has_handle || !needs.contains(&Need::Handle)
    }
}

/// What the testbed must see of a host, for a campaign to be sure of a check or of a fault's effect.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Sight {
    /// The processes and their responses.
    Outside,
    Log,
    /// The state from which each member starts.
    Stores,
    /// The members' inputs and outputs.
    Members,
    /// The members, on the testbed's log and store.
    All,
}
