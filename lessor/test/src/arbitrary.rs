//! Steps for quickcheck, drawn from the strategy of proptest.

use proptest::strategy::{Strategy as _, ValueTree as _};
use proptest::test_runner::{Config, RngSeed, TestRunner};
use quickcheck::{Arbitrary, Gen};

use crate::{Draw, Step, step};

impl<C: Draw> Arbitrary for Step<C> {
    fn arbitrary(source: &mut Gen) -> Self {
        // `u64::arbitrary` favours a few extreme values, but a choice is uniform.
        let bytes = Vec::from_iter(0..=u8::MAX);
        let seed = [(); 8].map(|()| *source.choose(&bytes).expect("there are bytes"));
        let rng_seed = RngSeed::Fixed(u64::from_le_bytes(seed));
        let mut runner = TestRunner::new(Config { rng_seed, ..Config::default() });
        step(C::strategy()).new_tree(&mut runner).expect("no step is rejected").current()
    }

    fn shrink(&self) -> Box<dyn Iterator<Item = Self>> {
        match self.clone() {
            Self::Queue(request) | Self::CallStandby(request) => {
                quickcheck::single_shrinker(Self::Call(request))
            }
            Self::Wait(millis) => Box::new(millis.shrink().map(Self::Wait)),
            Self::Stall(millis) => Box::new(millis.shrink().map(Self::Stall)),
            Self::Clock(secs) => Box::new(secs.shrink().map(Self::Clock)),
            Self::Kill { after } => Box::new(after.shrink().map(|after| Self::Kill { after })),
            Self::KillAtSync { after } => {
                Box::new(after.shrink().map(|after| Self::KillAtSync { after }))
            }
            Self::PowerCut { after, seed } => {
                Box::new((after, seed).shrink().map(|(after, seed)| Self::PowerCut { after, seed }))
            }
            Self::PowerCutAtSync { after, seed } => Box::new(
                (after, seed).shrink().map(|(after, seed)| Self::PowerCutAtSync { after, seed }),
            ),
            Self::Repeat(times, choices) => {
                Box::new(times.shrink().map(move |times| Self::Repeat(times, choices.clone())))
            }
            Self::Call(_)
            | Self::StopProbes
            | Self::Demote
            | Self::Promote
            | Self::PauseStandby(_)
            | Self::FailWrite { .. }
            | Self::FailSync { .. }
            | Self::FillDisk { .. }
            | Self::Backup
            | Self::Restore
            | Self::Configure { .. } => quickcheck::empty_shrinker(),
        }
    }
}
