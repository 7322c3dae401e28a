//! The servers through which remote clients reach a member of `lessor-raft`.

use std::time::Duration;

use lessor::{MemberId, Request, RequestError, Response};

use super::is_shown;
use crate::judge::Kind;
use crate::world::parts::calls::Caller;
use crate::world::{ClientTask, World};

impl World {
    pub(in crate::world) fn start_server(&mut self, member: MemberId) {
        if self.has_streams() && (self.clients.are_of_user() || self.scenario.has_recipes()) {
            self.push_task(ClientTask::Serve(member, self.process_number(member)));
        }
    }

    /// The members that a client is configured with, including those that have yet to join.
    pub(crate) fn servers(&self) -> Vec<MemberId> {
        self.machines.ids().collect()
    }

    pub(crate) fn remaining_servers(&self) -> Vec<MemberId> {
        self.members().filter(|member| !self.deployment.is_leaving(*member)).collect()
    }

    /// Checks the application's final conditions now, and then ends the run.
    pub(crate) fn finish_early(&mut self) {
        self.scenario.duration = self.scenario.duration.min(self.now() + Duration::from_millis(2));
        self.push_task(ClientTask::Finish);
    }

    /// Sends a server's request to its member, through the world so that the checkers see it. Returns the request ID,
    /// which the response carries.
    pub(crate) fn server_sends(
        &mut self,
        member: MemberId,
        client: Option<usize>,
        request: Request,
    ) -> u64 {
        let id = self.clients.next_request();
        if client.is_some() {
            self.check(Some(member), Kind::Relayed(&request));
        }
        self.send_request(Caller::Server(client, id), Some(member), request, false);
        id
    }

    pub(in crate::world) fn server_answered(
        &mut self,
        client: Option<usize>,
        id: u64,
        request: &Request,
        answer: Result<Response, RequestError>,
    ) {
        if let Some(client) =
            client.filter(|client| self.clients[*client].is_up() && is_shown(request))
        {
            self.note_write(client, request, &answer);
        }
        self.push_task(ClientTask::Respond(id, answer));
    }
}
