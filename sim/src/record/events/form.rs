//! The serde types of the events file. docs/reference/events.md documents the fields.

use lessor::LeaseId;
use serde::{Serialize, Serializer};

/// One line: an event with its number, time and cause.
#[derive(Serialize)]
pub(super) struct EventLine<'a> {
    /// The line number. The header is line 0.
    pub(super) n: u64,
    /// Nanoseconds of virtual time.
    pub(super) t: u64,
    #[serde(flatten)]
    pub(super) body: Body<'a>,
    /// The member on which the event happens.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) m: Option<u64>,
    /// The `n` of the event's cause, which is always smaller than its own.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) c: Option<u64>,
    /// The scenario line that caused the event.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) line: Option<usize>,
    /// The event's text in the trace, if it is shown there.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) w: Option<String>,
}

/// An integer that is serialized as a string beyond 2^53, where JSON readers lose precision.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(super) struct Number(pub(super) i128);

impl Serialize for Number {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        match i64::try_from(self.0) {
            Ok(number) if number.unsigned_abs() <= 1 << 53 => serializer.serialize_i64(number),
            Ok(_) | Err(_) => serializer.collect_str(&self.0),
        }
    }
}

impl From<LeaseId> for Number {
    fn from(id: LeaseId) -> Self {
        Self(id.get().into())
    }
}

impl From<u64> for Number {
    fn from(number: u64) -> Self {
        Self(number.into())
    }
}

/// What a power cut did to unsynced writes.
#[derive(Serialize)]
pub(super) struct Cut {
    pub(super) kept: u64,
    pub(super) dropped: u64,
    pub(super) torn: u64,
}

/// An entry of the log.
#[derive(Serialize)]
pub(super) struct Entry<'a> {
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) id: Option<String>,
    pub(super) index: u64,
    pub(super) op: &'a str,
    pub(super) leases: Vec<Number>,
    pub(super) effect: &'a str,
}

/// An event's fields, tagged by its kind `k`.
#[derive(Serialize)]
#[serde(tag = "k", rename_all = "kebab-case")]
pub(super) enum Body<'a> {
    Ask {
        call: u64,
        op: &'a str,
        #[serde(skip_serializing_if = "Option::is_none")]
        lease: Option<Number>,
        #[serde(skip_serializing_if = "Option::is_none")]
        ttl: Option<Number>,
        #[serde(skip_serializing_if = "Option::is_none")]
        to: Option<u64>,
        by: &'a str,
        /// Whether this is a retry, at the same or another member.
        again: bool,
    },
    Told {
        call: u64,
        op: &'a str,
        #[serde(skip_serializing_if = "Option::is_none")]
        lease: Option<Number>,
        ok: bool,
        /// The reason, as text.
        why: String,
        #[serde(skip_serializing_if = "Option::is_none")]
        ttl: Option<Number>,
        /// Until when the client may rely on the lease.
        #[serde(skip_serializing_if = "Option::is_none")]
        until: Option<Number>,
    },
    /// A request or a response is lost in flight.
    Lost {
        call: u64,
        what: &'a str,
    },
    /// A client times out.
    GaveUp {
        call: u64,
        op: &'a str,
        #[serde(skip_serializing_if = "Option::is_none")]
        lease: Option<Number>,
    },
    Guard {
        lease: Number,
        news: &'a str,
        #[serde(skip_serializing_if = "Option::is_none")]
        until: Option<Number>,
    },
    In {
        kind: &'a str,
        #[serde(skip_serializing_if = "Option::is_none")]
        op: Option<&'a str>,
        #[serde(skip_serializing_if = "Option::is_none")]
        lease: Option<Number>,
        #[serde(skip_serializing_if = "Option::is_none")]
        ticket: Option<u64>,
        #[serde(skip_serializing_if = "Option::is_none")]
        call: Option<u64>,
        #[serde(skip_serializing_if = "Option::is_none")]
        index: Option<u64>,
    },
    Out {
        kind: &'a str,
        #[serde(skip_serializing_if = "Option::is_none")]
        ticket: Option<u64>,
        #[serde(skip_serializing_if = "Option::is_none")]
        call: Option<u64>,
        #[serde(skip_serializing_if = "Option::is_none")]
        lease: Option<Number>,
        #[serde(skip_serializing_if = "Option::is_none")]
        ok: Option<bool>,
    },
    Confirm {
        question: u64,
    },
    Propose {
        id: String,
        op: &'a str,
        leases: Vec<Number>,
    },
    /// A proposal of leases' remaining times.
    Checkpoint {
        id: String,
        leases: Vec<Number>,
        /// Each lease's remaining time in milliseconds, or `None` for its full TTL.
        left: Vec<Option<u64>>,
    },
    Agreed(Entry<'a>),
    Apply(Entry<'a>),
    Commit {
        /// The commit's number in the run.
        tx: u64,
        after: u64,
        index: u64,
        /// Whether it replaces the whole store.
        reset: bool,
        /// Whether the store writes it later, because the log has made it durable.
        #[serde(skip_serializing_if = "std::ops::Not::not")]
        deferred: bool,
        put: Vec<Number>,
        del: Vec<Number>,
        /// Items that are attached, detached or deleted, each as `lease key`, `- key`.
        items: Vec<String>,
    },
    Due {
        lease: Number,
        /// The deadline in virtual time, as this member sees it. Absent if the member has none.
        #[serde(skip_serializing_if = "Option::is_none")]
        at: Option<Number>,
        /// The deadline on the member's clock.
        #[serde(skip_serializing_if = "Option::is_none")]
        own: Option<Number>,
        ttl: Number,
        why: &'a str,
    },
    Expire {
        leases: Vec<Number>,
    },
    Send {
        id: u64,
        to: u64,
    },
    Recv {
        id: u64,
        from: u64,
    },
    Drop {
        id: u64,
        why: &'a str,
    },
    Role {
        role: &'a str,
        #[serde(skip_serializing_if = "Option::is_none")]
        term: Option<u64>,
        #[serde(skip_serializing_if = "Option::is_none")]
        leader: Option<u64>,
    },
    Log {
        what: &'a str,
        #[serde(skip_serializing_if = "Option::is_none")]
        term: Option<u64>,
        #[serde(skip_serializing_if = "Option::is_none")]
        id: Option<String>,
    },
    Process {
        what: &'a str,
    },
    Fault {
        id: usize,
        what: &'a str,
        members: Vec<u64>,
        /// When the fault's span ends.
        #[serde(skip_serializing_if = "Option::is_none")]
        until: Option<Number>,
        /// Whether the fault lasts until another event ends it.
        lasts: bool,
    },
    /// A fault takes effect.
    Effect {
        what: &'a str,
    },
    Over {
        id: usize,
        why: &'a str,
    },
    Clock {
        shown: Number,
        ppm: i32,
        /// The clock step in nanoseconds; negative for a step back.
        #[serde(skip_serializing_if = "Option::is_none")]
        step: Option<i64>,
    },
    Disk {
        op: &'a str,
        /// A description of the operation.
        what: String,
        /// The commit that the operation belongs to.
        #[serde(skip_serializing_if = "Option::is_none")]
        tx: Option<u64>,
        /// The last log index of that commit.
        #[serde(skip_serializing_if = "Option::is_none")]
        index: Option<u64>,
        /// The part of that commit. Each part ends with a sync.
        #[serde(skip_serializing_if = "Option::is_none")]
        part: Option<u64>,
        #[serde(flatten)]
        cut: Option<Cut>,
    },
    Expect {
        found: &'a str,
        met: bool,
        #[serde(skip_serializing_if = "Option::is_none")]
        lease: Option<Number>,
        /// The lines of the causes, if the expectation is not met.
        #[serde(skip_serializing_if = "Vec::is_empty")]
        because: Vec<u64>,
    },
    Deviate {
        what: &'a str,
        #[serde(skip_serializing_if = "Option::is_none")]
        lease: Option<Number>,
    },
    Judge {
        property: &'a str,
        title: &'a str,
        what: &'a str,
        #[serde(skip_serializing_if = "Option::is_none")]
        lease: Option<Number>,
        /// The last log entry among the violation's causes. `call` is the last call among them.
        #[serde(skip_serializing_if = "Option::is_none")]
        index: Option<u64>,
        #[serde(skip_serializing_if = "Option::is_none")]
        call: Option<u64>,
        /// The causes, earliest first.
        because: Vec<u64>,
    },
    Client {
        by: &'a str,
        what: &'a str,
        #[serde(skip_serializing_if = "Option::is_none")]
        until: Option<Number>,
    },
    Hold {
        by: &'a str,
        lock: &'a str,
        #[serde(skip_serializing_if = "std::ops::Not::not")]
        election: bool,
        token: u64,
        held: bool,
    },
    Bin {
        /// The client group whose leases the counted events concern.
        #[serde(skip_serializing_if = "Option::is_none")]
        herd: Option<String>,
        /// This second's event counts by label, such as `told renew ok`.
        counts: &'a std::collections::BTreeMap<String, u64>,
    },
    End {
        verdict: &'a str,
        hash: String,
        /// The number of events in the trace, not in this file.
        events: u64,
    },
}

impl Body<'_> {
    /// The call that the event belongs to.
    pub(super) fn call(&self) -> Option<u64> {
        if let Self::In { call, .. } | Self::Out { call, .. } = self {
            *call
        } else if let Self::Ask { call, .. }
        | Self::Told { call, .. }
        | Self::Lost { call, .. }
        | Self::GaveUp { call, .. } = self
        {
            Some(*call)
        } else {
            None
        }
    }

    /// The log entry that the event concerns, or the last of several.
    pub(super) fn index(&self) -> Option<u64> {
        if let Self::Agreed(Entry { index, .. })
        | Self::Apply(Entry { index, .. })
        | Self::Commit { index, .. } = self
        {
            Some(*index)
        } else if let Self::In { index, .. } = self {
            *index
        } else {
            None
        }
    }
}
