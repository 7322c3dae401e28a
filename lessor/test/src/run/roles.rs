//! Finds the process that serves, after a start, a kill or an operator's request.

use std::time::Duration;

use lessor::Request;

use super::{RESPONSE, Run, Stop, is_not_primary};
use crate::failure::Violation;

/// How long the host may be without a primary, and how often the clients try meanwhile.
const TAKEOVER_TIMEOUT: Duration = Duration::from_secs(30);
const RETRY_DELAY: Duration = Duration::from_millis(250);

impl Run<'_> {
    /// Starts the processes that are down. A standby takes over before its killed primary returns.
    pub(super) fn start_all(&mut self) -> Result<(), Stop> {
        if self.processes.iter().all(Option::is_none) {
            self.start(self.primary)?;
        }
        if !self.is_served {
            self.find_primary(self.primary)?;
        }
        match self.processes.iter().position(Option::is_none) {
            Some(standby) => self.start(standby),
            None => Ok(()),
        }
    }

    /// Sends an operator's request, after which the `successor` should serve.
    pub(super) fn change_roles(
        &mut self,
        at: usize,
        request: Request,
        successor: usize,
    ) -> Result<(), Stop> {
        self.is_served = false;
        self.pending.values_mut().for_each(|call| call.must_be_served = false);
        self.judge.promoted_at = Duration::MAX;
        self.judge.handle_exit();
        self.call(at, request, true)?.ok();
        self.judge.handle_exit();
        self.find_primary(successor)
    }

    fn find_primary(&mut self, preferred: usize) -> Result<(), Stop> {
        self.judge.promoted_at = Duration::MAX;
        let mut running =
            Vec::from_iter((0..self.processes.len()).filter(|it| self.processes[*it].is_some()));
        running.sort_by_key(|process| *process != preferred);
        let promotes = self.guarantees.has_standby() && self.guarantees.serves(&Request::Promote);
        let end = self.now + TAKEOVER_TIMEOUT;
        while self.now < end {
            for &process in &running {
                if !is_not_primary(&self.call(process, self.guarantees.probe(), false)?) {
                    self.primary = process;
                    self.is_served = true;
                    self.judge.promoted_at = self.now;
                    return Ok(());
                }
            }
            if promotes {
                self.call(running[0], Request::Promote, true)?.ok();
            }
            self.wait_until(self.now + RETRY_DELAY)?;
        }
        let expected = format!("a process to serve within {TAKEOVER_TIMEOUT:?}");
        Err(Violation::new(RESPONSE, expected, "`NotPrimary` from each").into())
    }
}
