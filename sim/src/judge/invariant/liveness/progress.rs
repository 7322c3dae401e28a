//! L12, what is asked in calm is done: a primary that stays, and reaches a majority, leaves nobody in doubt about a
//! request. It may refuse it.
//!
//! Needs a log that answers within the request timeout. Broken by a log that loses what is proposed: each request was
//! answered in time, as of unknown fate.

use std::collections::BTreeMap;
use std::time::Duration;

use lessor::{MemberId, RequestError, Ticket};

use crate::judge::invariant::{Broken, Fact, Invariant, Judgements, Property, Scene};

/// The last request of each member that was left in doubt.
#[derive(Debug, Default)]
pub(crate) struct Progress {
    doubtful: BTreeMap<MemberId, Doubtful>,
}

#[derive(Debug)]
struct Doubtful {
    ticket: Ticket,
    /// When its time was up, and how much it had.
    at: Duration,
    timeout: Duration,
}

impl Invariant for Progress {
    fn observe(
        &mut self,
        scene: &Scene<'_>,
        fact: &Fact<'_>,
        judged: &mut Judgements,
    ) -> Result<(), Broken> {
        match fact {
            Fact::Decided { ticket, answer: Err(RequestError::Unknown) } => {
                let (at, timeout) = (scene.now, scene.config.request_timeout);
                self.doubtful.insert(scene.member, Doubtful { ticket: *ticket, at, timeout });
                Ok(())
            }
            Fact::Ended { end } if end.owed => {
                let of_primary = end.primary.and_then(|primary| self.doubtful.get(&primary));
                let in_calm = |doubtful: &&Doubtful| {
                    doubtful.at > end.stable_since + doubtful.timeout + A_MOMENT
                        && doubtful.timeout > end.latency
                };
                if let Some(Doubtful { ticket, .. }) = of_primary.filter(in_calm) {
                    let what = format!("the fate of request {} is unknown in calm", ticket.0);
                    return Err(Broken { member: end.primary, ..Broken::new(Property::L12, what) });
                }
                judged.hold(&[Property::L12])
            }
            _ => Ok(()),
        }
    }
}

/// What a new primary may take to begin, and what a clock may gain while a request waits.
const A_MOMENT: Duration = Duration::from_secs(5);

#[cfg(test)]
mod tests {
    use super::*;
    use crate::judge::invariant::End;
    use crate::judge::invariant::harness::{History, Judged};

    #[test]
    fn canary_a_request_that_comes_to_nothing_in_calm_is_found() {
        for (stable, latency, right) in [(0, 1, false), (3, 1, true), (0, 7, true)] {
            let mut history = History::<Progress>::default();
            history.at(14_000);
            history.holds(Fact::Decided { ticket: Ticket(1), answer: &Err(RequestError::Unknown) });
            let end = End {
                primary: Some(MemberId(1)),
                owed: true,
                stable_since: Duration::from_secs(stable),
                latency: Duration::from_secs(latency),
                ..End::default()
            };
            let judged = history.see(Fact::Ended { end: &end });
            let property = judged.map_err(|broken| broken.property);
            let expected = if right { Ok(Judged::Holds) } else { Err(Property::L12) };
            assert_eq!(property, expected, "stable since {stable} s, latency {latency} s");
        }
    }
}
