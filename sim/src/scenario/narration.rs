//! A scenario's settings and operations, as sentences for its trace.

use super::operation::{Activity, Operation, Procedure, Rebuild, Workload};
use super::trigger::{RoleFilter, TriggerSpec};
use super::{Fault, Need, PartName, Policy, Script, Span, write};
use crate::model::text;

impl Script {
    /// Returns the first line of the trace. Only the run shows whether a custom host uses the log and the store.
    pub(crate) fn describe_parts(&self, uses_log: bool, uses_store: bool) -> String {
        let Self { members, log_name, store, host, deployment, .. } = self;
        let members = text::count((*members).into(), "member", "members");
        let host = if *host == PartName::DRIVER {
            "the built-in host".to_owned()
        } else {
            format!("the host \"{host}\"")
        };
        let is_custom = deployment.custom_storage && *store != PartName::JOURNAL;
        let clauses = [
            (true, format!("{members} on {host}")),
            (uses_log, format!(", with the log \"{log_name}\"")),
            (
                uses_store,
                format!("{} the store \"{store}\"", if uses_log { " and" } else { ", with" }),
            ),
            (uses_store && is_custom, " on the host's own storage".to_owned()),
            (self.forwards, "; followers forward requests".to_owned()),
            (self.defers_commits(), "; the store commits after the log".to_owned()),
        ];
        clauses.into_iter().filter_map(|(applies, words)| applies.then_some(words)).collect()
    }

    /// Returns the opening lines of the trace, which describe the settings.
    pub(crate) fn summary(&self) -> Vec<String> {
        let deployment = &self.deployment;
        let mut lines = vec![self.describe_parts(true, true)];
        if self.offers(&[Need::Raft]) {
            let transport = if self.offers(&[Need::Streams]) { "TCP" } else { "datagrams" };
            let keep = deployment.keep;
            let bytes = deployment.max_log_bytes;
            lines.push(format!(
                "Raft runs over {transport}, and keeps {keep} entries or {bytes} bytes"
            ));
        }
        lines.extend(write::settings_in_words(self));
        let knobs =
            Vec::from_iter(deployment.knobs.iter().map(|(name, it)| format!("{name} {it}")));
        lines.extend((!knobs.is_empty()).then(|| format!("knobs: {}", knobs.join(", "))));
        lines
    }

    /// Says which clients renew leases, because whether a session survives depends on them.
    pub(crate) fn describe_clients(&self) -> Option<String> {
        let herds = self.herds.iter().filter_map(|herd| {
            let may_be_plain = herd.keep_alive && self.host != PartName::DRIVER;
            let is_redirected =
                matches!(herd.policy, Policy::Etcd { .. }) && !self.forwards && self.members > 1;
            let detail = if may_be_plain {
                ", or plain renews if the host has none"
            } else if is_redirected {
                ", always at the leader, since no member forwards"
            } else if herd.has_one_endpoint {
                ", with one endpoint"
            } else {
                ""
            };
            Some(format!("{} is {}{detail}", herd.name.escape_debug(), herd.describe_client()?))
        });
        let recipes =
            self.has_recipes().then(|| "`recipe` steps use lessor's own client".to_owned());
        herds.chain(recipes).reduce(|all, next| format!("{all}; {next}"))
    }

    /// Says whose behaviour the run predicts, unless that is the user's own host.
    pub(crate) fn describe_server(&self) -> Option<String> {
        (self.host == PartName::DRIVER).then(|| {
            if self.defers_commits() {
                "what lessor-server would do; etcd can differ".to_owned()
            } else {
                format!("what lessor would do on the log {}; etcd can differ", self.log_name)
            }
        })
    }

    /// Returns the lines that follow the [summary](Self::summary), one for each trigger.
    pub(crate) fn describe_triggers(&self) -> Vec<String> {
        let mut lines = Vec::new();
        for step in &self.steps {
            if let Some(Fault::Trigger(spec)) = step.action.fault() {
                let who = match spec.role {
                    None => format!("member {}", write::member(spec.member, &step.variables)),
                    Some(RoleFilter::Any) => "any member".to_owned(),
                    Some(role) => format!("a {role}"),
                };
                lines.push(format!(
                    "trigger from {}, on {} at {who}: {}",
                    Span(step.at),
                    spec.on,
                    burst(spec)
                ));
            }
        }
        lines
    }
}

fn burst(spec: &TriggerSpec) -> String {
    let mut parts = Vec::from_iter(spec.hold.map(|span| format!("hold for {span}")));
    parts.extend(spec.requests.iter().map(ToString::to_string));
    parts.extend(spec.snapshot.then(|| "snapshot".to_owned()));
    parts.extend(spec.faults.iter().map(|fault| fault.kind().name().to_owned()));
    parts.extend(spec.restart_after.map(|span| format!("restart after {span}")));
    parts.extend(spec.times.filter(|times| *times > 1).map(|times| format!("up to {times} times")));
    parts.join(", ")
}

impl Operation {
    /// Returns the kind and the text of the operation's trace line, or `None` if only its effects are traced.
    pub(crate) fn narrate(&self) -> Option<(&'static str, String)> {
        let (kind, words) = match &self.what {
            Activity::Client(workload) => ("client", client(workload)?),
            Activity::Admin(procedure) => ("admin", format!("an operator {}", admin(procedure))),
        };
        Some((kind, words + &length(self.span)))
    }
}

fn client(workload: &Workload) -> Option<String> {
    Some(match workload {
        Workload::Recipe(_) | Workload::Recipes {} | Workload::AwaitLeader {} => return None,
        Workload::Load { lease, every, key_bytes, .. } => {
            format!("a client attaches {key_bytes} bytes to lease {lease} every {every}")
        }
        Workload::Retry { lease, attempts } => {
            format!("a client grants lease {lease} up to {attempts} times, without backoff")
        }
        Workload::Oversized {} => "a client sends a request over the size limit".into(),
    })
}

fn admin(procedure: &Procedure) -> String {
    match procedure {
        Procedure::Compact {} => "compacts the history".into(),
        Procedure::Imitate { behaviour } => format!("makes the servers imitate etcd's {behaviour}"),
        Procedure::OperatorEpisode { name, .. } => format!("plans the episode {name}"),
        Procedure::Mistakes {} => "makes calls that must change nothing".into(),
        Procedure::Reopen {} => "opens copies of all disks, as a power cut would leave them".into(),
        Procedure::ReopenAtFsyncs { count } => {
            format!(
                "opens copies of its disk, as power cuts at the next {count} fsyncs would leave it"
            )
        }
        Procedure::Move {} => "moves it to a new address".into(),
        Procedure::Rebuild(Rebuild { from_backup, dry_run, .. }) => {
            let verb = if *dry_run { "rehearses a rebuild" } else { "rebuilds the cluster" };
            format!("{verb} from its {}", if *from_backup { "backup" } else { "store" })
        }
    }
}

impl Fault {
    /// Returns the trace line of a fault that is not primitive, or `None` if only its effects are traced.
    #[expect(clippy::wildcard_enum_match_arm, reason = "a primitive fault has events of its own")]
    pub(crate) fn narrate(&self) -> Option<String> {
        let words = match self {
            Self::Descriptors { limit, .. } => format!("can accept only {limit} connections"),
            Self::EditStore { edit, .. } => format!("another program edits its store: {edit}"),
            Self::Flap { down, up, .. } => format!("its network flaps, {down} down and {up} up"),
            Self::FullSpool { .. } => "has no room to spool a snapshot".into(),
            Self::LateCommit { .. } => "its commits fail, and take effect later".into(),
            Self::LoseLock { .. } => "its store has lost its lock".into(),
            Self::Refuse { .. } => "refuses new connections".into(),
            Self::Reset { .. } => "its connections break at their next write".into(),
            Self::Throttle { bytes_per_second, .. } => {
                format!("its connections carry {bytes_per_second} bytes/s")
            }
            Self::ThrottleDisk { bytes_per_second, .. } => {
                format!("its disk writes {bytes_per_second} bytes/s")
            }
            _ => return None,
        };
        Some(words + &length(self.span()))
    }
}

fn length(span: Option<Span>) -> String {
    span.map(|span| format!(", for {span}")).unwrap_or_default()
}
