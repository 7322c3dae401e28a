//! The notes that follow from a file's text: where its runs differ from what its author may assume.

use std::collections::BTreeSet;

use lessor::{Config, MemberId};

use super::recipe::CLIENTS;
use super::trigger::RoleFilter;
use super::variables::Selector;
use super::{Condition, Fault, NetworkSettings, Origin, PartName, Script, ScriptStep, Span, Start};

impl Script {
    /// All notes, except those on a raised TTL and on a move to another log. Call it before the draw.
    pub(crate) fn notes(&self) -> Vec<String> {
        let mut notes = Vec::from_iter(self.describe_spared_herds());
        // A saved failure replays one run, and has no expectation.
        if !self.may_miss {
            notes.extend(self.describe_early_fault());
            notes.extend(self.describe_cut_hold());
            let is_about_clients = self
                .expects
                .iter()
                .any(|it| matches!(it.condition, Condition::Lapsed(_) | Condition::Lock(..)));
            let is_about_handover = self.expects.iter().any(|it| {
                matches!(it.condition, Condition::Primary | Condition::OtherPrimary)
                    && it.member.is_some()
            });
            if is_about_clients {
                notes.extend(self.describe_spared_links());
                notes.extend(self.describe_fixed_start_time());
                notes.extend(self.describe_slow_disk().filter(|_| !self.herds.is_empty()));
            }
            if is_about_clients || is_about_handover {
                notes.extend(self.describe_staying_leader());
            }
        }
        notes
    }

    /// Says where a file that was moved from the modelled log may rely on member 1 leading from the start.
    pub(crate) fn notes_on_move(&self, file: &str) -> Vec<String> {
        let log = &self.log_name;
        let mut notes = Vec::new();
        if self.times_from == Origin::Start && *log != PartName::LOCAL {
            notes.push(format!("{file}: on {log} the first election takes time; to wait for it, add times_from = \"first-primary\""));
        }
        let numbered = self.single_steps().find(|step| {
            step.variables.members.is_empty() && !step.action.clone().members_mut().is_empty()
        });
        notes.extend(numbered.map(|ScriptStep { line, .. }| {
            format!("{file}:{line}: on {log} any member may lead; if the role matters, write \"leader\" or \"follower\"")
        }));
        notes
    }

    /// Says so if a member's `min_ttl` can raise a TTL of the scenario.
    pub(crate) fn describe_raised_ttl(&self) -> Option<String> {
        let Self { config, upkeep, .. } = self.highest();
        let min_ttl = config.slowest().min_ttl;
        let ttls = self.herds.iter().map(|herd| herd.ttl.as_duration()).chain(self.ttls_of_steps());
        let least = ttls.min().filter(|it| *it < min_ttl.as_duration())?;
        let origin = match upkeep.election_timeout {
            Some(timeout) if upkeep.default_config().min_ttl == min_ttl => {
                format!("the `min_ttl` for an election timeout of {}, as in etcd", Span(timeout))
            }
            _ if Config::default().min_ttl == min_ttl => "the default `min_ttl`".to_owned(),
            _ => "the `min_ttl` of [config]".to_owned(),
        };
        Some(format!(
            "a TTL of {} is raised to {}, {origin}",
            Span(least),
            Span(min_ttl.as_duration())
        ))
    }

    /// Names the faults of clients' traffic that miss a herd's renews.
    fn describe_spared_herds(&self) -> BTreeSet<String> {
        let mut notes = BTreeSet::new();
        for action in self.steps.iter().map(|step| &step.action) {
            let drops = matches!(
                action.fault(),
                Some(Fault::LoseRequests { .. } | Fault::LoseAnswers { .. })
            );
            let hits_sockets = matches!(
                action.fault(),
                Some(Fault::Refuse { .. } | Fault::Reset { .. } | Fault::Throttle { .. })
            );
            for herd in self.herds.iter().filter(|it| {
                hits_sockets || drops && it.keep_alive && self.host == PartName::DRIVER
            }) {
                let name = herd.name.escape_debug();
                notes.extend(herd.describe_client().map(|client| {
                    format!("`{}` does not hit the renews of {name} on their way to a member, since it is {client}", action.name())
                }));
            }
        }
        notes
    }

    fn describe_spared_links(&self) -> Option<String> {
        let has_noise =
            self.steps.iter().any(|it| matches!(it.action.fault(), Some(Fault::Noise { .. })));
        let has_network = self.highest().network != NetworkSettings::default();
        let key = has_network.then_some("network").or(has_noise.then_some("noise"))?;
        Some(format!(
            "`{key}` applies only between members; delay and loss on a client's link are not simulated"
        ))
    }

    /// Finds a fault that comes while a user's program starts. A test may well ask about that.
    fn describe_early_fault(&self) -> Option<String> {
        let running = self.ranges.as_ref()?.environment.start_up;
        let step = self.steps.iter().find(|it| it.action.is_harmful() && it.at < running)?;
        Some(format!(
            "the `{}` in line {} can come before all clients are running, at {}; leave out each `at`",
            step.action.name(),
            step.line,
            Span(running)
        ))
    }

    /// Finds a stated `hold` that outlasts the run that the defaults have chosen.
    fn describe_cut_hold(&self) -> Option<String> {
        self.ranges.as_ref().filter(|it| it.omitted.duration)?;
        let (step, hold) = [self, self.highest()].into_iter().find_map(|script| {
            let mut holds = script.steps.iter().filter_map(|it| Some((it, it.stated_hold()?)));
            holds.find(|(step, hold)| step.at + *hold >= script.duration)
        })?;
        Some(format!(
            "the run can end within the `hold` of {} in line {}; to outlast it, give a `duration`",
            Span(hold),
            step.line
        ))
    }

    /// Finds a fault that hits a client at the same point between its renews in every seed.
    fn describe_fixed_start_time(&self) -> Option<String> {
        let highest = self.highest();
        let latest = highest.steps_by_position();
        let is_fixed = |step: &ScriptStep| step.at == latest[&step.position].at;
        let min_ttl = self.config.slowest().min_ttl.as_duration();
        let herds = self.herds.iter().zip(&highest.herds).filter(|(herd, highest)| {
            let interval = herd.renew_interval(min_ttl);
            let is_spread = herd.leases > 1 && 2 * highest.over >= interval;
            let is_drawn =
                highest.start != herd.start || highest.renew_interval(min_ttl) != interval;
            herd.renews() && !is_spread && !is_drawn
        });
        let herds = herds.map(|(herd, _)| (&*herd.name, herd.start));
        let recipes = self.steps.iter().filter(|it| is_fixed(it) && *it == latest[&it.position]);
        let recipes =
            recipes.filter_map(|it| Some((CLIENTS[it.action.recipe()?.client()?], it.at)));
        let (client, start) = herds.chain(recipes).next()?;
        let step = self
            .first_rounds()
            .find(|it| it.action.is_harmful() && it.at > start && is_fixed(it))?;
        let at = match step.start {
            Start::Fixed => Span(step.at).to_string(),
            Start::AfterEffect(gap) => format!("+{}", Span(gap)),
            Start::AfterEnd(_) => return None,
        };
        Some(format!(
            "with at = \"{at}\" in line {}, every seed hits {} at the same moment between its renews; give a range, or leave out `duration` and each `at`",
            step.line,
            client.escape_debug(),
        ))
    }

    /// Says that the answer does not hold for etcd, if a step slows or holds a disk.
    pub(crate) fn describe_slow_disk(&self) -> Option<String> {
        let step = self.steps.iter().find(|step| {
            matches!(
                step.action.fault(),
                Some(Fault::SlowDisk { .. } | Fault::HoldStore { .. } | Fault::ThrottleDisk { .. })
            )
        })?;
        Some(format!(
            "with the `{}` in line {}, etcd loses more sessions than this predicts",
            step.action.name(),
            step.line
        ))
    }

    fn describe_staying_leader(&self) -> Option<String> {
        let timeout = self.upkeep.election_timeout?;
        let can_move =
            self.log_name == PartName::MODELLED && self.moved_to(&PartName::RAFT).is_ok();
        let hangs_leader = |step: &&ScriptStep| {
            let Some(&Fault::SlowDisk { member, by, .. }) = step.action.fault() else {
                return false;
            };
            by.0 >= timeout
                && match step.variables.selector(member) {
                    None => member == MemberId(1),
                    Some(Selector::Role(role, _)) => *role != RoleFilter::Follower,
                    Some(Selector::Name(_)) => false,
                }
        };
        let step = self.highest().single_steps().find(hangs_leader).filter(|_| can_move)?;
        Some(format!(
            "the modelled leader stays despite the slow disk in line {}, but a real one hands over; use `fuzz --log raft`",
            step.line
        ))
    }

    /// The steps that are not part of one for all members, in which roles do not matter.
    fn single_steps(&self) -> impl Iterator<Item = &ScriptStep> {
        let groups = self.steps.chunk_by(|one, next| (one.at, one.line) == (next.at, next.line));
        groups.filter(|group| group.len() < self.members.into()).flatten()
    }
}
