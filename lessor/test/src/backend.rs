//! Cuts the power of a `Backend`.

use std::path::Path;

use lessor::backend::{Backend, BackendError};
use lessor::internal::PowerSupply;
use lessor::testing::{BackendSuite, BackendViolation};

use crate::Directory;
use crate::directory::Fault;

/// Each seed first cuts the power after as many disk operations, so these cover the creation of a store.
const SEEDS: u64 = 64;

/// Cuts the power of a store some hundred times, during its creation, its starts and its commits. After each cut it must
/// open, with every commit that has returned, and with all or none of the one in flight.
///
/// `open` must open the store in the directory that it gets, or create it there. To check your own tables too, pass a
/// [`Directory`] to `BackendSuite::run_power_cuts`.
///
/// ```
/// use lessor::backend::RedbBackend;
///
/// lessor_test::check_backend(|directory| RedbBackend::open(directory.join("leases.redb")))?;
/// # Ok::<(), lessor::testing::BackendViolation>(())
/// ```
///
/// # Errors
///
/// The first rule that is broken, with what the cut has lost.
///
/// # Panics
///
/// If no temporary directory can be written.
pub fn check_backend<B: Backend>(
    mut open: impl FnMut(&Path) -> Result<B, BackendError>,
) -> Result<(), BackendViolation> {
    (0..SEEDS).try_for_each(|seed| {
        let directory = Directory::new().expect("a temporary directory can be created");
        BackendSuite::new(|| open(&directory.path())).run_power_cuts(&directory, seed)
    })
}

impl PowerSupply for Directory {
    fn cut_after(&self, operations: u32, counts_only_syncs: bool, seed: u64) {
        self.set_fuse(Fault::PowerCut { seed }, operations, counts_only_syncs);
    }

    fn cut(&self, seed: u64) {
        self.cut_power(seed);
    }

    fn is_on(&self) -> bool {
        self.is_running()
    }

    fn restore(&self) -> String {
        let moment = self.interrupted().map(|it| format!(" before {it}")).unwrap_or_default();
        let losses = self.restart().unwrap_or_else(|error| panic!("{error}"));
        let mut text = format!("the power failed{moment}");
        text.extend(losses.iter().map(|loss| format!("\n  lost: {loss}")));
        if !losses.is_empty() && !self.was_synced() {
            text += &format!("\n{}", crate::run::NO_FSYNC);
        }
        text
    }

    fn was_written(&self) -> bool {
        Self::was_written(self)
    }
}
