//! An operator's calls that must change nothing: invalid ones, repeated ones, and those in a wrong protocol.

use std::time::Duration;

use futures_util::future::{join, join_all};
use lessor::MemberId;
use lessor_raft::internal::{Platform as _, Stream};
use lessor_raft::{AdminError, GroupError, MemberState, Refusal, RefusalKind};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};

use super::operator::{GROUP, Operator};
use super::platform::SimPlatform;
use crate::judge::{AdminCall, Kind};

type CallResult = Result<(), Option<GroupError>>;

impl Operator {
    pub(super) async fn make_mistakes(&self, at: MemberId) {
        use AdminCall::{
            AddItself, AddZero, Flood, ReadRefusal, RegisterItself, RemoveItself, RemoveUnknown,
            WrongGroup, WrongMember, WrongProtocol,
        };
        let of_membership = [AddItself, RegisterItself, AddZero, RemoveItself, RemoveUnknown];
        let of_transport = [WrongGroup, ReadRefusal, WrongMember, WrongProtocol, Flood];
        self.report_roster(at).await;
        for call in of_membership.into_iter().chain(of_transport) {
            self.report(call, at).await;
        }
    }

    /// Leaves a removed member running until it can have learned of its removal, and then tries to add it again.
    pub(super) async fn verify_removal(&self, leader: MemberId, member: MemberId) {
        self.shared.time.sleep(GOSSIP_TIME).await;
        self.report(AdminCall::AskIfRemoved, member).await;
        self.report(AdminCall::AddRemoved(member), leader).await;
    }

    /// Requests the roster of whichever member listens at the address of `at`.
    async fn report_roster(&self, at: MemberId) {
        let sent = self.shared.now();
        let admin = self.admin_of(at, GROUP, MemberId(0));
        let Some(Ok(roster)) = self.unless_impaired(admin.roster()).await else { return };
        self.shared.update(|world| {
            let addresses = Vec::from_iter(world.members().map(|it| (it, world.address(it))));
            let roster = &roster;
            let addresses = &*addresses;
            world.check(Some(at), Kind::Roster { at, sent, roster, addresses });
        });
    }

    async fn report(&self, call: AdminCall, at: MemberId) {
        let sent = self.shared.now();
        let result = self.unless_impaired(self.call(call, at)).await.unwrap_or(Err(None));
        let returned = Kind::AdminReturned { call, at, sent, result };
        self.shared.update(|world| world.check(Some(at), returned));
    }

    async fn call(&self, call: AdminCall, at: MemberId) -> CallResult {
        let admin = self.admin(at);
        let change = match call {
            AdminCall::AddItself => admin.add(at).await,
            AdminCall::RegisterItself => admin.register(at, "192.0.2.1:1").await,
            AdminCall::AddZero => admin.add(MemberId(0)).await,
            AdminCall::AddRemoved(member) => admin.add(member).await,
            AdminCall::RemoveItself => admin.remove(at).await,
            AdminCall::RemoveUnknown => admin.remove(UNKNOWN).await,
            AdminCall::WrongGroup => return self.request_status(at, "other", at).await,
            AdminCall::ReadRefusal => {
                let error = self.admin_of(at, "other", at).status().await.err().ok_or(None)?;
                let names_group = |it: &Refusal| it.kind() == RefusalKind::OtherGroup;
                return Refusal::of(&error).is_some_and(names_group).then_some(()).ok_or(None);
            }
            AdminCall::WrongMember => return self.request_status(at, GROUP, UNKNOWN).await,
            AdminCall::WrongProtocol => return self.speak_wrong_protocol(at).await,
            AdminCall::Flood => return self.flood(at).await,
            AdminCall::AskIfRemoved => {
                let state = admin.status().await.ok().map(|status| status.state);
                return (state == Some(MemberState::Removed)).then_some(()).ok_or(None);
            }
        };
        change
            .map_err(|error| if let AdminError::Group(error) = error { Some(error) } else { None })
    }

    async fn request_status(&self, at: MemberId, group: &str, member: MemberId) -> CallResult {
        self.admin_of(at, group, member).status().await.map(drop).map_err(|_| None)
    }

    /// Succeeds if any of these handshakes gets the empty frame that accepts it.
    async fn speak_wrong_protocol(&self, at: MemberId) -> CallResult {
        let frame = |bytes: &[u8]| [&[bytes.len().to_le_bytes()[0], 0, 0, 0], bytes].concat();
        // An admin's hello: magic, protocol, group, sender 0, receiver, no address, and RPC.
        let to = at.0.to_le_bytes()[0];
        let hello =
            |protocol| [&b"lessor-raft\0"[..], &[protocol], b"\x06leases", &[0, to, 0, 1]].concat();
        let http = b"GET / HTTP/1.1\r\n\r\n".to_vec();
        for bytes in
            [http, frame(b"ping"), frame(&hello(3)), frame(&hello(99)), frame(&hello(4)[..15])]
        {
            let mut stream = self.connect(at).await.ok_or(None)?;
            if stream.write_all(&bytes).await.is_ok() && matches!(stream.read_u32_le().await, Ok(0))
            {
                return Ok(());
            }
        }
        Err(None)
    }

    /// Succeeds if the member takes calls during and after a flood of silent connections, and closes the oldest.
    async fn flood(&self, at: MemberId) -> CallResult {
        let mut oldest = self.connect(at).await.ok_or(None)?;
        let others = async {
            // Wait, so that the silent connections arrive between the call's connection and its handshake.
            self.shared.time.sleep(Duration::from_millis(1)).await;
            join_all((0..FLOOD_CONNECTIONS).map(|_| self.connect(at))).await
        };
        let (during, _others) = join(self.request_status(at, GROUP, at), others).await;
        during?;
        self.request_status(at, GROUP, at).await?;
        tokio::select! {
            biased;
            _closed = oldest.read_u8() => Ok(()),
            () = self.shared.time.sleep(Duration::from_millis(100)) => Err(None),
        }
    }

    async fn connect(&self, at: MemberId) -> Option<Stream> {
        let address = self.shared.world().address(at);
        SimPlatform::of_operator(&self.shared, at).connect(&address).await.ok()
    }
}

/// An ID that no member of any scenario has.
const UNKNOWN: MemberId = MemberId(1_000);
/// Twice the number of silent connections that a member keeps open.
const FLOOD_CONNECTIONS: usize = 256;
const GOSSIP_TIME: Duration = Duration::from_secs(1);
