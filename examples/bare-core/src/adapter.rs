//! What `lessor-test` and the simulator need to run the standalone host.

use std::path::Path;

use lessor::{Config, Instant};
use lessor_test::{Guarantees, Host, HostError};

use crate::bug::Bug;
use crate::call::Call;
use crate::host::Server;

impl Host for Server {
    fn start(now: Instant, config: &Config, directory: &Path) -> Result<Self, HostError> {
        Server::open(now, config, directory, None)
    }

    fn turn(&mut self, now: Instant, calls: Vec<lessor_test::Call>) -> Result<(), HostError> {
        let calls = calls.into_iter().map(|call| Call {
            request: call.request,
            arrived: call.arrived,
            reply: Box::new(|result| call.reply.send(result)),
        });
        Ok(self.run_turn(now, calls.collect())?)
    }

    fn deadline(&self) -> Option<Instant> {
        self.poll_timeout()
    }
}

/// The host with the bug at this position of [`Bug::STANDALONE`].
pub(crate) struct Buggy<const BUG: usize>(Server);

impl<const BUG: usize> Host for Buggy<BUG> {
    fn guarantees() -> Guarantees {
        let all = Guarantees::default();
        if Bug::STANDALONE[BUG].1 == Bug::TwoPrimaries { all.with_standby() } else { all }
    }

    fn start(now: Instant, config: &Config, directory: &Path) -> Result<Self, HostError> {
        Server::open(now, config, directory, Some(Bug::STANDALONE[BUG].1)).map(Self)
    }

    fn turn(&mut self, now: Instant, calls: Vec<lessor_test::Call>) -> Result<(), HostError> {
        self.0.turn(now, calls)
    }

    fn deadline(&self) -> Option<Instant> {
        self.0.deadline()
    }
}

/// Calls a generic function with each [`Buggy`] host, and returns an array of the results.
macro_rules! for_each_bug {
    ($function:ident) => {{
        use $crate::adapter::Buggy;
        [
            $function::<Buggy<0>>(),
            $function::<Buggy<1>>(),
            $function::<Buggy<2>>(),
            $function::<Buggy<3>>(),
            $function::<Buggy<4>>(),
            $function::<Buggy<5>>(),
            $function::<Buggy<6>>(),
        ]
    }};
}

pub(crate) use for_each_bug;

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use proptest::test_runner::{RngSeed, TestError, TestRunner};

    use super::*;

    proptest! {
        #[test]
        fn host_keeps_its_promises(steps in lessor_test::steps()) {
            lessor_test::check::<Server>(&steps)?;
        }
    }

    /// The lengths of the shrunk failures of ten runs.
    fn shrunk_lengths<H: Host>() -> [Option<usize>; 10] {
        std::array::from_fn(|run| {
            let rng_seed = RngSeed::Fixed(run as u64);
            let config = ProptestConfig {
                cases: 256,
                rng_seed,
                failure_persistence: None,
                ..Default::default()
            };
            let test = |steps: Vec<_>| Ok(lessor_test::check::<H>(&steps).map(drop)?);
            let Err(TestError::Fail(_, steps)) =
                TestRunner::new(config).run(&lessor_test::steps(), test)
            else {
                return None;
            };
            Some(steps.len())
        })
    }

    #[test]
    #[cfg_attr(not(target_os = "linux"), ignore = "it needs power cuts")]
    fn each_bug_fails_every_run_and_shrinks() {
        let all = Bug::STANDALONE.into_iter().zip(for_each_bug!(shrunk_lengths));
        let all = Vec::from_iter(all.map(|((name, _), lengths)| (name, lengths)));
        println!("{all:?}");
        assert!(all.iter().flat_map(|(_, lengths)| lengths).all(|it| it.is_some_and(|it| it <= 8)));
    }
}
