//! Incidents at one member of a cluster that stays healthy: I/O errors, and offline tools on its stopped store.

use std::sync::Arc;

use super::client;
use super::cluster::{Cluster, Start};
use super::damage::STORE;
use super::machine::Machine;
use super::run::Rule;
use lessor_raft::internal::Advice;

impl Cluster {
    /// A member meets an I/O error while it serves, several times. It may exit, and then needs only a restart.
    pub(crate) async fn fail_operations(&self, machine: &Arc<Machine>) {
        for _ in 0..4 {
            self.must_serve(machine).await;
            let process = machine.process();
            process.platform.arm_io_error(self.run.any_scale(8));
            if self.run.one_in(4) {
                let defragment = machine.call::<()>("Maintenance/Defragment", &());
                let _ = tokio::time::timeout(std::time::Duration::from_secs(5), defragment).await;
            } else {
                client::write_and_read(machine).await;
            }
            process.disarm();
            let serves_or_exits = async || match process.error() {
                None => client::write_and_read(machine).await.map(|()| None),
                error => Some(error),
            };
            let what = format!("{machine} to serve or exit after an I/O error");
            if let Some(error) = self.run.eventually(Rule::Recoverable, what, serves_or_exits).await
            {
                if !process.advises(&Advice::Restart) {
                    return self.has_no_remedy(machine, &error).await;
                }
                self.must_start(machine, Start::Usual).await;
            }
        }
    }

    /// `status --store` shows the same log before and after `compact` and a needless `resume`.
    pub(crate) async fn run_offline_tools(&self, machine: &Arc<Machine>) {
        self.crash(machine).await;
        let inspect = || {
            let (_, log) =
                self.run_tool(machine, "status --store", |it| it.inspect(STORE.as_ref()))?;
            Ok::<_, String>(log.map(|log| (log.member, log.last, log.bar.is_some())))
        };
        let outcome = inspect().and_then(|before| {
            self.run_tool(machine, "compact", |it| it.compact(STORE.as_ref()))?;
            self.resume(machine, false)?;
            Ok((before, inspect()?))
        });
        if !matches!(outcome, Ok((before @ Some((_, _, false)), after)) if before == after) {
            let what = format!("expected the tools to keep the log of {machine}, got {outcome:?}");
            return self.run.fail(Rule::Complete, what).await;
        }
        self.must_start(machine, Start::Usual).await;
    }
}
