//! Finds the process that serves, after a start, a kill or an operator's request.

use std::time::Duration;

use super::{RESPONSE, Run, Stop};
use crate::Model;
use crate::failure::Violation;

/// How long the host may be without a primary, and how often the clients try meanwhile.
const TAKEOVER: (Duration, Duration) = (Duration::from_secs(30), Duration::from_millis(250));
/// The same after a restore, whose wait takes up to 302 s.
const RECOVERY: (Duration, Duration) = (Duration::from_secs(400), Duration::from_secs(4));

impl<M: Model> Run<'_, M> {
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
        request: Option<M::Request>,
        successor: usize,
    ) -> Result<(), Stop> {
        let Some(request) = request else { return Ok(()) };
        self.is_served = false;
        self.pending.values_mut().for_each(|call| call.must_be_served = false);
        self.delays.handle_vacancy();
        self.forget_if_volatile();
        self.call(at, request, true)?;
        self.forget_if_volatile();
        self.find_primary(successor)
    }

    /// Call it when a process has ended, or when its state is another's now.
    pub(super) fn forget_if_volatile(&mut self) {
        if !self.guarantees.is_durable() {
            self.model.forget();
        }
    }

    fn find_primary(&mut self, preferred: usize) -> Result<(), Stop> {
        self.delays.handle_vacancy();
        let mut running =
            Vec::from_iter((0..self.processes.len()).filter(|it| self.processes[*it].is_some()));
        running.sort_by_key(|process| *process != preferred);
        let (timeout, delay) = if self.is_restored { RECOVERY } else { TAKEOVER };
        let end = self.now + timeout;
        while self.now < end {
            for &process in &running {
                if self.serves(process)? {
                    self.primary = process;
                    self.is_served = true;
                    self.is_restored = false;
                    self.delays.handle_promotion(self.now);
                    return Ok(());
                }
                if self.has_had_disk_error(process) {
                    return Err(Stop::unserved(process));
                }
            }
            if let Some(promotion) =
                self.model.promotion().filter(|_| self.guarantees.has_standby())
            {
                self.call(running[0], promotion, true)?;
            }
            self.wait_until(self.now + delay)?;
        }
        let expected = format!("a process to serve within {timeout:?}");
        Err(Violation::new(RESPONSE, expected, "`NotPrimary` from each").into())
    }

    fn serves(&mut self, process: usize) -> Result<bool, Stop> {
        let Some(ping) = self.model.ping() else {
            let is_known = !self.guarantees.has_standby() && !self.is_restored;
            assert!(is_known, "with a standby or a restore, `Model::probes` must return a request");
            return self.turn(process).map(|()| true);
        };
        Ok(!self.call(process, ping, false)?.as_ref().is_some_and(M::is_not_primary))
    }
}
