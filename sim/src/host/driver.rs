//! The default host, which runs lessor's own driver.

use lessor::driver::Driver;

use super::bridged::MemberLog;
use super::{Host, HostError, Seat};

/// Runs a member by [`Driver`], as a program with the real runtime does.
pub(super) struct DriverHost;

impl Host for DriverHost {
    async fn run(&self, mut seat: Seat) -> Result<(), HostError> {
        let backend = seat.open_backend().await?;
        let is_bridged = seat.shared.world().scenario().is_bridged();
        let log = MemberLog::new(seat.log()?, is_bridged);
        let (handle, driver) = Driver::open(&seat.config(), seat.runtime(), backend, log).await?;
        seat.serve(handle);
        Ok(driver.observe(seat.tap()).run().await?)
    }
}
