//! Faults of clients, and the windows that they wait for.

use std::time::Duration;

use lessor::Request;

use super::client::Process;
use crate::generate::Calibration;
use crate::judge::RecipeEvent;
use crate::judge::Topic;
use crate::model::text::name_of_request;
use crate::scenario::LONGEST;
use crate::scenario::client_fault::{ClientAction, ClientFault, ClientWindow, Exposure};
use crate::world::parts::agenda::ClientDue;
use crate::world::{ClientTask, Endpoint, World};

pub(super) struct Latent {
    step: usize,
    client: usize,
    exposure: Exposure,
    until: Duration,
}

impl World {
    /// Gives an effect to the faults of these machines that hit what they now use.
    pub(in crate::world) fn expose(&mut self, ends: &[Endpoint], exposure: Exposure) {
        let now = self.now();
        let is_hit = |it: &mut Latent| {
            it.exposure == exposure && now < it.until && ends.contains(&Endpoint::Client(it.client))
        };
        for Latent { step, .. } in self.clients.latent.extract_if(.., is_hit) {
            self.faults.outcomes.record_effect(step);
        }
    }

    pub(crate) fn client_reaches(&mut self, client: usize, window: ClientWindow) {
        self.client_reaches_in(client, window, None);
    }

    /// Records that a client has reached a window, optionally within a named call, and injects any fault that waits for
    /// it.
    pub(crate) fn client_reaches_in(
        &mut self,
        client: usize,
        window: ClientWindow,
        call: Option<&str>,
    ) {
        let now = self.now();
        let name = self.clients.name(client);
        self.clients.calibration(|calibration| calibration.record(now, name, window, call));
        if let Some((step, fault)) = self.clients.trigger(client, window, call) {
            self.inject_client_fault(step, client, &fault);
        }
    }

    /// A client sends a request of lessor's own protocol.
    pub(crate) fn client_requests(&mut self, client: usize, request: &Request) {
        if let Request::Grant { ttl, .. } | Request::GrantOnce { ttl, .. } = request {
            self.client_asks_for_lease(ttl.as_duration());
        }
        if let Request::Revoke { id } = request {
            self.clients.revoked.insert(*id);
        }
        self.client_reaches_in(client, ClientWindow::of(request), Some(name_of_request(request)));
    }

    pub(crate) fn client_asks_for_lease(&mut self, ttl: Duration) {
        self.clients.calibration(|calibration| calibration.record_ttl(self.now(), ttl));
    }

    /// A client has a handler for a graceful stop.
    pub(crate) fn client_awaits_stop(&mut self, client: usize) {
        self.clients[client].await_stop();
        self.clients.calibration(Calibration::record_stop_handler);
    }

    /// Handles a task that is about to continue from an `await`. Returns the time until which it is stalled.
    pub(crate) fn client_wakes(&mut self, client: usize) -> Duration {
        self.client_reaches(client, ClientWindow::Await);
        self.clients[client].take_stall()
    }

    /// Returns whether a server's quota refuses this request before the engine sees it.
    pub(crate) fn quota_refuses(&mut self, client: usize, request: &Request) -> bool {
        use Request::{Attach, Claim, Grant, GrantOnce};
        let needs_room =
            matches!(request, Grant { .. } | GrantOnce { .. } | Attach { .. } | Claim { .. });
        let is_refused = needs_room && self.clients[client].is_over_quota(self.now());
        if is_refused {
            self.expose(&[Endpoint::Client(client)], Exposure::Quota);
            self.client_note(client, "operation", &format!("{request}: refused by the quota"));
            self.recipe_event(client, &RecipeEvent::OverQuota(request));
        }
        is_refused
    }

    /// Injects a client fault, or arms it if it waits for a window. Returns whether its target client exists.
    pub(in crate::world) fn inject_at_clients(&mut self, step: usize, fault: ClientFault) -> bool {
        self.clients.prepare_recipes(&self.scenario);
        let Some(client) = self.clients.target_of(&fault) else {
            self.faults.outcomes.explain(
                step,
                "there is no such client; only those of recipes and applications have faults",
            );
            return false;
        };
        if fault.on.is_some() {
            self.faults.outcomes.explain(step, "no client reached its window");
            self.clients.armed.push((step, fault));
        } else {
            self.inject_client_fault(step, client, &fault);
        }
        true
    }

    #[cfg_attr(
        not(all(tokio_unstable, target_os = "linux")),
        allow(dead_code, reason = "signals are simulated only on Linux, with tokio")
    )]
    pub(crate) fn catch_sigterm(&mut self) {
        self.clients.catch_sigterm = true;
        self.clients.calibration(Calibration::record_stop_handler);
    }

    fn inject_client_fault(&mut self, step: usize, client: usize, fault: &ClientFault) {
        let is_signal = fault.action == ClientAction::Stop && self.clients.catch_sigterm;
        let targets = if is_signal { 0..self.clients.all.len() } else { client..client + 1 };
        for client in targets {
            if is_signal {
                self.clients[client].await_stop();
            }
            match (self.inject_at_client(client, fault), fault.action.exposure()) {
                (Err(why), _) => self.faults.outcomes.explain(step, why),
                (Ok(_), None) => self.faults.outcomes.fire(self.run.now(), step),
                (Ok(until), Some(exposure)) => {
                    // A connection stays half-open for good.
                    let until =
                        if exposure == Exposure::OldConnection { Duration::MAX } else { until };
                    self.clients.latent.push(Latent { step, client, exposure, until });
                    self.faults.outcomes.restart(self.run.now(), step);
                    self.faults.outcomes.require_because(
                        step,
                        &self.steps.no_effect(step),
                        exposure.lack(),
                    );
                }
            }
        }
    }

    /// Returns when the fault ends, or why it has missed the client.
    pub(super) fn inject_at_client(
        &mut self,
        client: usize,
        fault: &ClientFault,
    ) -> Result<Duration, &'static str> {
        let healed = self.scenario.ending.as_ref().map_or(Duration::MAX, |ending| ending.at);
        let lasts = fault.lasts.0.min(healed.saturating_sub(self.now()));
        let state = &self.clients[client];
        if lasts.is_zero() {
            return Err("it lasts no time before the ending");
        }
        if !state.is_up() {
            return Err("the client was down");
        }
        // Without a handler a stop would be a kill, which the seeds inject anyway.
        if fault.action == ClientAction::Stop && state.process() != Process::Stoppable {
            return Err("the client does not await `stop_requested`; use `kill`");
        }
        let until = self.now().saturating_add(lasts);
        self.clients[client].inject(self.run.now(), fault, lasts);
        #[expect(clippy::wildcard_enum_match_arm, reason = "the others leave the process alone")]
        match fault.action {
            ClientAction::Kill => self.end_client(client, true, Some(lasts)),
            ClientAction::Stop => {
                self.push_task(ClientTask::Stop(client));
                if self.clients.catch_sigterm {
                    self.push_task(ClientTask::Sigterm(client));
                }
                self.plan_client(lasts, ClientDue::Kill(client, self.clients[client].starts()));
            }
            ClientAction::Pause if self.clients.are_of_user() => {
                self.push_task(ClientTask::Pause(client));
                self.plan_client(lasts, ClientDue::Resume(client));
            }
            ClientAction::Disconnect => self.push_task(ClientTask::Disconnect(client)),
            _ => {}
        }
        let mut text = describe(fault, lasts);
        if let (Some(ClientWindow::Response), Some(call)) = (fault.on, &fault.call) {
            text += &format!(", with a response to {call} in flight");
        }
        self.note_until(client, ("fault", Topic::Fault.into()), &text, Some(until));
        Ok(until)
    }
}

fn describe(fault: &ClientFault, lasts: Duration) -> String {
    let is_endless = lasts >= LONGEST && fault.action.exposure() != Some(Exposure::WallClock);
    let lasts = if is_endless { "the rest of the run".to_owned() } else { format!("{lasts:.1?}") };
    let what = match fault.action {
        ClientAction::Pause => "paused for",
        ClientAction::Kill => "killed, down for",
        ClientAction::CutOff => match fault.from {
            Some(member) => return format!("cut off from member {member} for {lasts}"),
            None => "cut off for",
        },
        ClientAction::Delay => "next message delayed for",
        ClientAction::Overtake => "next call held back, cut off for",
        ClientAction::Stall => "one task stalled for",
        ClientAction::Stop => "asked to stop within",
        ClientAction::Disconnect => "disconnected for",
        ClientAction::HalfOpen => return "its connections go silent".to_owned(),
        ClientAction::Partition => "partitioned from the other clients for",
        ClientAction::Quota => "over its quota for",
        ClientAction::FailCalls => "calls fail before they apply, for",
        ClientAction::LoseResponses => "calls fail after they apply, for",
        ClientAction::HangCalls => "new calls hang, for",
        ClientAction::ClockForward => "wall clock steps forward by",
        ClientAction::ClockBack => "wall clock steps back by",
    };
    format!("{what} {lasts}")
}
