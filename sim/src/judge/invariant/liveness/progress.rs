//! L12, request progress: no request ends `Unknown` on a stable primary with a quorum. Needs a log
//! that commits within the request timeout.

use std::collections::BTreeMap;
use std::time::Duration;

use lessor::{MemberId, RequestError, Ticket};

use crate::judge::invariant::{Broken, Fact, Invariant, Judgements, Property, Scene};

/// Each member's last request with an unknown outcome.
#[derive(Debug, Default)]
pub(crate) struct Progress {
    timed_out: BTreeMap<MemberId, TimedOut>,
    received: BTreeMap<(MemberId, Ticket), Duration>,
}

#[derive(Debug)]
struct TimedOut {
    ticket: Ticket,
    /// When it was received. A backward clock step can delay its timeout.
    at: Duration,
    timeout: Duration,
}

impl Invariant for Progress {
    wants!(Came Decided Ended);

    fn observe(
        &mut self,
        scene: &Scene<'_>,
        fact: &Fact<'_>,
        checks: &mut Judgements,
    ) -> Result<(), Broken> {
        match fact {
            Fact::Came { ticket, .. } => {
                self.received.insert((scene.member, *ticket), scene.now);
                Ok(())
            }
            Fact::Decided { ticket, answer } => {
                let (received, timeout) =
                    (self.received.remove(&(scene.member, *ticket)), scene.config.request_timeout);
                if **answer == Err(RequestError::Unknown) {
                    let at =
                        scene.now.saturating_sub(timeout).min(received.unwrap_or(Duration::MAX));
                    self.timed_out.insert(scene.member, TimedOut { ticket: *ticket, at, timeout });
                }
                Ok(())
            }
            Fact::Ended { end } if end.owed => {
                let of_primary = end.primary.and_then(|primary| self.timed_out.get(&primary));
                // A renew waits for the retry of each checkpoint reset that was lost.
                let retries = scene.config.retry_interval * end.losses;
                let without_faults = |timed_out: &&TimedOut| {
                    timed_out.at > end.stable_since + retries + TOLERANCE
                        && timed_out.timeout > end.latency
                };
                if let Some(TimedOut { ticket, .. }) = of_primary.filter(without_faults) {
                    let what = format!(
                        "expected request {} to complete, but it timed out without a fault",
                        ticket.0
                    );
                    return Err(Broken { member: end.primary, ..Broken::new(Property::L12, what) });
                }
                checks.hold(&[Property::L12])
            }
            _ => Ok(()),
        }
    }
}

/// Covers a new primary's start, and clock drift during a request.
const TOLERANCE: Duration = Duration::from_secs(5);

#[cfg(test)]
mod tests {
    use super::*;
    use crate::judge::invariant::End;
    use crate::judge::invariant::harness::{Checked, History};

    #[test]
    fn canary_a_request_that_times_out_without_faults_is_found() {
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
            let checks = history.see(Fact::Ended { end: &end });
            let property = checks.map_err(|broken| broken.property);
            let expected = if right { Ok(Checked::Holds) } else { Err(Property::L12) };
            assert_eq!(property, expected, "stable since {stable} s, latency {latency} s");
        }
    }
}
