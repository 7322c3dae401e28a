//! What a test does to a host. A step prints as the Rust expression that creates it.

use std::any::{Any, type_name};
use std::fmt;

use lessor::{HostCommand, Item, Lease, LeaseId, Request, Ttl};

use crate::GENERATED;
use crate::failure::short_name;

/// One step of a test. A step that the host's [`Guarantees`](crate::Guarantees) exclude is skipped.
///
/// `C` is the [choice](crate::Model::Choice) from which the model makes a request.
#[derive(Clone, PartialEq, Eq)]
#[non_exhaustive]
pub enum Step<C = Request> {
    /// A request arrives, and the host has turns until it has answered every request.
    Call(C),
    /// A request arrives, but waits for the next turn. So it overlaps with later ones, or is handled late.
    Queue(C),
    /// This many milliseconds pass, and the host has a turn at each of its deadlines. Beyond 10 s, the wait ends after
    /// 40 turns.
    Wait(u32),
    /// This many milliseconds pass, during which the host is busy and has no turn.
    Stall(u32),
    /// The process is killed during the next step, and starts again. Its unsynced writes stay in the page cache.
    Kill {
        /// How many disk operations it still does. If the next step has fewer, it is killed after that step.
        after: u8,
    },
    /// The process is killed before an fsync of the next step. Once it has started again and was read, the power fails.
    /// So a start must sync what it finds.
    KillAtSync {
        /// How many fsyncs it still does.
        after: u8,
    },
    /// The power fails during the next step, and returns. After another failure, that step begins with the start.
    PowerCut {
        /// How many disk operations still happen, as for [`Kill`](Self::Kill).
        after: u8,
        /// Decides what survives, as for [`Directory::cut_power`](crate::Directory::cut_power).
        seed: u8,
    },
    /// Later starts have a clock that begins at this many seconds, in place of zero.
    Clock(u32),
    /// No probes follow the later steps. A read can hide a bug, as in a host that deletes an expired
    /// lease when it is read.
    StopProbes,
    /// The primary gets `Demote`, and the standby takes over.
    Demote,
    /// The standby gets `Promote` while the primary runs, which it may refuse.
    Promote,
    /// As [`Call`](Self::Call), at the standby.
    CallStandby(C),
    /// The standby reads its clock for its next turn, and this many milliseconds pass. It has that turn only when a
    /// client needs it, as after the primary's end.
    PauseStandby(u32),
    /// These calls are made this many times, so that the store grows and compacts.
    Repeat(u16, Vec<C>),
    /// As [`PowerCut`](Self::PowerCut), just before an fsync, when most is at stake.
    PowerCutAtSync {
        /// How many fsyncs still happen.
        after: u8,
        /// Decides what survives.
        seed: u8,
    },
    /// One write of the next step fails, or one change of a name. After any error of its disk, a process may exit, or
    /// drop its replies.
    FailWrite {
        /// How many such operations still succeed.
        after: u8,
    },
    /// One fsync of the next step fails. The file keeps what a power cut would leave, so a second fsync saves no more.
    FailSync {
        /// How many fsyncs still succeed.
        after: u8,
        /// Decides what survives.
        seed: u8,
    },
    /// The disk is full until the next step has ended.
    FillDisk {
        /// How many writes at the end of a file still succeed.
        after: u8,
    },
    /// The directory is copied, if the host has a [`restore`](crate::Host::restore).
    Backup,
    /// The host stops, and the last copy is put back. Without one, a copy is taken first.
    Restore,
    /// The settings of the whole run, in milliseconds. Only the first such step counts.
    Configure {
        /// Default 3,000.
        checkpoint_interval: u32,
        /// Default 2,000.
        min_ttl: u32,
        /// Default 1,000.
        extend: u32,
    },
}

impl<C> Step<C> {
    pub(crate) fn is_failure(&self) -> bool {
        matches!(
            self,
            Self::Kill { .. }
                | Self::KillAtSync { .. }
                | Self::PowerCut { .. }
                | Self::PowerCutAtSync { .. }
                | Self::FailWrite { .. }
                | Self::FailSync { .. }
                | Self::FillDisk { .. }
        )
    }
}

impl<C: fmt::Debug + 'static> fmt::Debug for Step<C> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Step::")?;
        match self {
            Self::Call(it) => write!(f, "Call({})", choice(it)),
            Self::Queue(it) => write!(f, "Queue({})", choice(it)),
            Self::Wait(millis) => write!(f, "Wait({millis})"),
            Self::Stall(millis) => write!(f, "Stall({millis})"),
            Self::Kill { after } => write!(f, "Kill {{ after: {after} }}"),
            Self::KillAtSync { after } => write!(f, "KillAtSync {{ after: {after} }}"),
            Self::PowerCut { after, seed } => {
                write!(f, "PowerCut {{ after: {after}, seed: {seed} }}")
            }
            Self::Clock(secs) => write!(f, "Clock({secs})"),
            Self::StopProbes => f.write_str("StopProbes"),
            Self::Demote => f.write_str("Demote"),
            Self::Promote => f.write_str("Promote"),
            Self::CallStandby(it) => write!(f, "CallStandby({})", choice(it)),
            Self::PauseStandby(millis) => write!(f, "PauseStandby({millis})"),
            Self::Repeat(times, all) => {
                write!(
                    f,
                    "Repeat({times}, vec![{}])",
                    Vec::from_iter(all.iter().map(choice)).join(", ")
                )
            }
            Self::PowerCutAtSync { after, seed } => {
                write!(f, "PowerCutAtSync {{ after: {after}, seed: {seed} }}")
            }
            Self::FailWrite { after } => write!(f, "FailWrite {{ after: {after} }}"),
            Self::FailSync { after, seed } => {
                write!(f, "FailSync {{ after: {after}, seed: {seed} }}")
            }
            Self::FillDisk { after } => write!(f, "FillDisk {{ after: {after} }}"),
            Self::Backup => f.write_str("Backup"),
            Self::Restore => f.write_str("Restore"),
            Self::Configure { checkpoint_interval, min_ttl, extend } => write!(
                f,
                "Configure {{ checkpoint_interval: {checkpoint_interval}, min_ttl: {min_ttl}, extend: {extend} }}"
            ),
        }
    }
}

/// A derived `Debug` is an expression, except that it leaves out the name of an enum.
fn choice<C: fmt::Debug + 'static>(choice: &C) -> String {
    if let Some(own) = (choice as &dyn Any).downcast_ref() {
        return format!("Request::{}", request(own));
    }
    let name = short_name(type_name::<C>());
    let text = format!("{choice:?}");
    let first = text.split([' ', '(']).next().unwrap_or_default();
    if first.starts_with(char::is_uppercase) && first != name {
        format!("{name}::{text}")
    } else {
        text
    }
}

/// A key that is longer than a sector.
pub(crate) fn long_key() -> String {
    "c".repeat(600)
}

fn request(request: &Request) -> String {
    let of_lease = |name, lease: &LeaseId| format!("{name} {{ id: {} }}", id(*lease));
    let of_items = |name, lease: &LeaseId, all| {
        format!("{name} {{ id: {}, items: {} }}", id(*lease), items(all))
    };
    match request {
        Request::Grant { id, ttl: asked } => {
            format!("Grant {{ id: {}, ttl: {} }}", optional_id(*id), ttl(*asked))
        }
        Request::GrantOnce { request, ttl: asked } => {
            format!("GrantOnce {{ request: RequestId({}), ttl: {} }}", request.0, ttl(*asked))
        }
        Request::Revoke { id } => of_lease("Revoke", id),
        Request::Renew { id } => of_lease("Renew", id),
        Request::Lookup { id } => of_lease("Lookup", id),
        Request::TimeToLive { id } => of_lease("TimeToLive", id),
        Request::Attach { id, items } => of_items("Attach", id, items),
        Request::Detach { id, items } => of_items("Detach", id, items),
        Request::Claim { id, items } => of_items("Claim", id, items),
        Request::Items { id: lease, after, limit } => {
            let after = optional(after.as_ref().map(item));
            format!("Items {{ id: {}, after: {after}, limit: {limit} }}", id(*lease))
        }
        Request::Leases { order, after, limit } => {
            let after = optional(after.as_ref().map(lease));
            format!("Leases {{ order: LeaseOrder::{order:?}, after: {after}, limit: {limit} }}")
        }
        Request::LeaseOf { item: key } => format!("LeaseOf {{ item: {} }}", item(key)),
        Request::Promote => "Promote".to_owned(),
        Request::Demote => "Demote".to_owned(),
        Request::Host(HostCommand { lease, items: all, payload }) => format!(
            "Host(HostCommand {{ lease: {}, items: {}, payload: b\"{}\".to_vec() }})",
            optional_id(*lease),
            items(all),
            payload.escape_ascii()
        ),
    }
}

fn lease(Lease { record, expiry, items }: &Lease) -> String {
    let remaining = optional(record.remaining.map(ttl));
    let expiry = optional(expiry.map(|at| format!("Instant::from_nanos({})", at.as_nanos())));
    let record = format!("id: {}, ttl: {}, remaining: {remaining}", id(record.id), ttl(record.ttl));
    format!("Lease {{ record: LeaseRecord {{ {record} }}, expiry: {expiry}, items: {items} }}")
}

fn optional(value: Option<String>) -> String {
    value.map_or("None".to_owned(), |value| format!("Some({value})"))
}

fn optional_id(lease: Option<LeaseId>) -> String {
    match lease {
        None | Some(GENERATED) => optional(lease.map(id)),
        Some(id) => format!("LeaseId::new({})", id.get()),
    }
}

fn id(id: LeaseId) -> String {
    if id == GENERATED {
        return "lessor_test::GENERATED".to_owned();
    }
    format!("LeaseId::new({}).unwrap()", id.get())
}

fn ttl(ttl: Ttl) -> String {
    format!("Ttl::from_millis({})", ttl.as_millis())
}

fn items(items: &[Item]) -> String {
    format!("vec![{}]", Vec::from_iter(items.iter().map(item)).join(", "))
}

fn item(item: &Item) -> String {
    match str::from_utf8(item.key()) {
        Ok(text) if text == long_key() => format!("\"c\".repeat({}).into()", text.len()),
        Ok(text) => format!("{text:?}.into()"),
        Err(_) => format!("b\"{}\"[..].into()", item.key().escape_ascii()),
    }
}
