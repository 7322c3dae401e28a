//! What lasts for a while, and so explains a failure long after its line in the trace.

use std::collections::BTreeMap;
use std::time::Duration;

use lessor::MemberId;

use crate::judge::{Event, Kind};
use crate::model::text::moment;
use crate::record::recorder::of_members;

#[derive(Default)]
pub(crate) struct Conditions {
    current: BTreeMap<Key, (Duration, Condition)>,
    /// The step of the fault that is being injected, and the text of its effect.
    injecting: Option<(usize, String)>,
}

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Key {
    Fault { step: usize },
    Down(MemberId),
    Leader,
}

/// The text before and after the time at which a condition began.
#[derive(PartialEq, Eq)]
struct Condition(String, String);

/// Why a cluster cannot commit.
#[derive(Clone, Copy)]
pub(crate) struct Leaderless {
    /// The leader, if it runs but reaches no majority.
    pub(crate) cut_off: Option<MemberId>,
    /// Whether the log will elect a leader if it can. The modelled log needs an election timeout for that.
    pub(crate) elects: bool,
}

impl Conditions {
    pub(crate) fn handle_event(&mut self, event: &Event<'_>) {
        match (&event.kind, event.member) {
            (&Kind::Ordered { step, .. }, _) => self.injecting = Some((step, String::new())),
            (Kind::Fault { words, .. }, _) => {
                self.injecting.iter_mut().for_each(|(_, effect)| *effect = format!(": {words}"));
            }
            (&Kind::Struck { fault, .. }, _) => {
                let is_lasting = fault.clone().span_mut().is_some();
                let Some((step, effect)) = self.injecting.take().filter(|_| is_lasting) else {
                    return;
                };
                let text = format!("{}{} has lasted", fault.kind().name(), of_members(fault));
                self.set(event.now, Key::Fault { step }, Some(Condition(text, effect)));
            }
            (&Kind::Over { step, .. }, _) => self.set(event.now, Key::Fault { step }, None),
            (Kind::Down { .. }, Some(member)) => {
                let text = format!("member {member} is down");
                self.set(event.now, Key::Down(member), Some(Condition(text, String::new())));
            }
            (Kind::Opened { .. }, Some(member)) => self.set_running(event.now, member),
            _ => {}
        }
    }

    pub(crate) fn set_running(&mut self, now: Duration, member: MemberId) {
        self.set(now, Key::Down(member), None);
    }

    pub(crate) fn set_leaderless(&mut self, now: Duration, why: Option<Leaderless>) {
        let condition = why.map(|Leaderless { cut_off, elects }| {
            let what = cut_off
                .map_or("no leader".to_owned(), |leader| format!("leader {leader} has no quorum"));
            let hint =
                "; this log holds an election only with `election_timeout`, or in an `elect` step";
            Condition(what, if elects { "" } else { hint }.to_owned())
        });
        self.set(now, Key::Leader, condition);
    }

    /// One sentence for each current condition.
    pub(crate) fn describe(&self) -> Vec<String> {
        let sentence = |(since, Condition(what, rest)): &(Duration, Condition)| {
            format!("{what} since {}{rest}", moment(*since))
        };
        self.current.values().map(sentence).collect()
    }

    fn set(&mut self, now: Duration, key: Key, condition: Option<Condition>) {
        match condition {
            None => drop(self.current.remove(&key)),
            Some(new) if self.current.get(&key).is_some_and(|(_, old)| *old == new) => {}
            Some(new) => drop(self.current.insert(key, (now, new))),
        }
    }
}
