//! Selects the trace lines that explain a failure. Each topic has its own quota of recent lines, so
//! that frequent events cannot crowd out rare ones.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use lessor::{LeaseId, MemberId};

use super::report::Report;
use super::trace::{Line, Run, runs};
use crate::judge::Violation;

/// Formats the lines that [`select`] returns, each prefixed with `indent`.
pub(crate) fn evidence(report: &Report, events: &str, indent: &str) -> String {
    select(report, events).iter().map(|run| format!("{indent}{run}\n")).collect()
}

/// The lines for a report's first failure and its first deviation. The causes in `events`, among
/// them the active faults, are always included.
pub(super) fn select<'a>(report: &'a Report, events: &str) -> Vec<Run<'a>> {
    let at = report.failed_at();
    let lines: Vec<_> = report.trace.lines().iter().filter(|line| line.at <= at).collect();
    let runs = runs(&lines);
    let causes = super::events::causes(events);
    let unmet = || Subject { at, leases: report.focus().leases, ..Subject::default() };
    let mut shown = report.violations.first().map_or_else(unmet, Subject::of).select(&runs);
    shown.extend(report.deviation.iter().flat_map(|first| Subject::of(first).select(&runs)));
    let is_cause = |line: &Line| causes.contains(&(line.at, line.words.clone()));
    let runs = runs.into_iter().enumerate();
    runs.filter_map(|(at, run)| (shown.contains(&at) || is_cause(run.line)).then_some(run))
        .collect()
}

/// What a failure is about.
#[derive(Default)]
struct Subject<'a> {
    at: Duration,
    member: Option<MemberId>,
    leases: BTreeSet<LeaseId>,
    keys: BTreeSet<&'a str>,
    is_of_storage: bool,
}

impl<'a> Subject<'a> {
    fn of(violation: &'a Violation) -> Self {
        let Violation { at, member, lease, property, ref what, .. } = *violation;
        let named = |noun| what.split(noun).skip(1).filter_map(|rest| tokens(rest).next());
        let leases = named("lease ").filter_map(|id| LeaseId::new(id.parse().ok()?)).chain(lease);
        let keys = named("item ").chain(what.split('"').skip(1).step_by(2)).collect();
        Self { at, member, leases: leases.collect(), keys, is_of_storage: property.is_of_storage() }
    }

    /// The positions of the lines to show.
    fn select(&self, runs: &[Run<'_>]) -> BTreeSet<usize> {
        let mut shown = BTreeSet::new();
        let mut counts = BTreeMap::new();
        let mut take = |topic, quota: usize| {
            *counts.entry(topic).and_modify(|n| *n += 1).or_insert(1) <= quota
        };
        // The lines that precede a fault show what it interrupted.
        let mut faults = 0;
        let mut disk_operation = None;
        let is_of_clients = self.member.is_none() && runs.iter().any(|it| it.line.kind == "client");
        let has_writes = runs.iter().any(|it| it.line.kind == "write");
        let lines = runs.iter().map(|run| run.line).enumerate().rev();
        for (position, line) in lines.filter(|(_, line)| line.at <= self.at && !is_noise(line)) {
            let actor = line.words.split_once(": ").unwrap_or_default().0;
            let is_local = self.member.zip(line.member).is_none_or(|(one, other)| one == other.0);
            let is_involved = self.leases.iter().any(|lease| line.names(*lease))
                || tokens(&line.words).any(|token| self.keys.contains(token));
            let may_matter = is_involved || self.leases.is_empty();
            let is_shown = match line.kind {
                "setup" => true,
                "fault" | "admin" => {
                    faults += usize::from(is_local);
                    take(Topic::Faults, 16)
                }
                "boot" | "stop" | "log" | "role" | "audit" | "expect" => {
                    (is_local || line.kind != "role") && take(Topic::Cluster, 8)
                }
                "disk" if is_local && self.is_of_storage && faults <= 4 => {
                    // One line stands for adjacent writes to a file.
                    let operation = Some((line.at, line.words.split(char::is_numeric).next()));
                    std::mem::replace(&mut disk_operation, operation) != operation
                        && take(Topic::Disk { faults }, 6)
                }
                "disk" | "locks" => false,
                "write" => take(Topic::Writes, 6) | (is_involved && take(Topic::InvolvedCalls, 16)),
                // The lines of the kind `write` already say what these host commands do.
                _ if is_of_clients && has_writes && line.words.contains("host command") => false,
                "input" | "output" | "recv" if is_of_clients => false,
                "client" if is_keep_alive(line) => may_matter && take(Topic::KeepAlives(actor), 1),
                _ if is_keep_alive(line) => is_involved && take(Topic::KeepAlives(""), 6),
                "client" if may_matter || is_of_clients => {
                    let is_error = CLIENT_ERRORS.iter().any(|error| line.words.contains(error));
                    take(Topic::Clients, 20)
                        | (is_involved && take(Topic::InvolvedCalls, 16))
                        | (line.words.contains(": Compact ") && take(Topic::Compactions, 2))
                        | (is_error && take(Topic::ClientErrors, 6))
                        | take(Topic::Client(actor), 3)
                        | (faults <= 8 && take(Topic::Interrupted { faults }, 2))
                }
                "expire" => may_matter && take(Topic::Expiries, 4),
                _ if is_involved => is_local && take(Topic::Subject, 16),
                _ if is_of_clients || !is_local || !may_matter => false,
                "apply" | "commit" | "request" => take(Topic::Subject, 10),
                _ => take(Topic::Member, 8),
            };
            shown.extend(is_shown.then_some(position));
        }
        if is_of_clients {
            shown.extend(self.after_faults(runs));
        }
        shown
    }

    /// The positions of the clients' first steps after each of the last faults, which show how the fault affected them.
    fn after_faults(&self, runs: &[Run<'_>]) -> Vec<usize> {
        let lines =
            || runs.iter().map(|run| run.line).enumerate().filter(|(_, it)| it.at <= self.at);
        let faults = lines().filter(|(_, line)| line.kind == "fault").rev().take(8);
        let effects = |(fault, _)| {
            let is_step =
                |line: &Line| ["client", "write"].contains(&line.kind) && !is_keep_alive(line);
            lines().skip(fault).filter(move |(_, line)| is_step(line)).take(4).map(|(at, _)| at)
        };
        faults.flat_map(effects).collect()
    }
}

#[derive(PartialEq, Eq, PartialOrd, Ord)]
enum Topic<'a> {
    Faults,
    Cluster,
    Disk { faults: usize },
    KeepAlives(&'a str),
    Clients,
    ClientErrors,
    Client(&'a str),
    Interrupted { faults: usize },
    InvolvedCalls,
    Compactions,
    Writes,
    Expiries,
    Subject,
    Member,
}

fn tokens(text: &str) -> impl Iterator<Item = &str> {
    text.split([' ', ',', ':', ';', '"', ')']).filter(|token| !token.is_empty())
}

/// Whether the line is periodic, or repeats what another says.
fn is_noise(line: &Line) -> bool {
    let starts = ["receives proposal", "ReadIndex request", "this second"];
    starts.iter().any(|start| line.words.starts_with(start))
        || line.words.ends_with(": address gossip")
}

/// The text that marks a lost connection, a failed call or process, or a lost lease.
const CLIENT_ERRORS: [&str; 3] = [": breaks", ": fail", ": TTL 0"];

/// Whether the line shows a renew that is sent or succeeds, in lessor's or etcd's terms.
fn is_keep_alive(line: &Line) -> bool {
    let last = line.words.rsplit(": ").next().unwrap_or_default();
    let is_granted = last.starts_with("TTL ") && last != "TTL 0";
    last.starts_with("renew lease")
        || last.starts_with("renewed")
        || line.words.contains("LeaseKeepAlive") && is_granted
}
