//! The member list, and the calls that change the cluster. They reach the leader as `lessor-raft` does.

use std::time::Duration;

use lessor::MemberId;
use lessor_etcd::Error;
use lessor_etcd::proto::etcdserverpb::{
    Member, MemberAddRequest, MemberAddResponse, MemberListRequest, MemberListResponse,
    MemberRemoveRequest, MemberRemoveResponse, MoveLeaderRequest, MoveLeaderResponse,
};
use lessor_raft::{Admin, AdminError, GroupError, Roster, RosterEntry};
use tokio::time::{sleep, timeout};
use tonic::Status;
use tracing::info;

use super::handler::Context;
use crate::status::status;
use crate::url::Url;

const RETRY_DELAY: Duration = Duration::from_millis(50);
/// The timeout for asking a new member whether it is already running.
const ASK_TIMEOUT: Duration = Duration::from_secs(1);

impl Context {
    /// Lists the members. The roster says who they are, and the key space has the names and URLs that they have
    /// published.
    pub(super) async fn member_list(
        &self,
        request: MemberListRequest,
    ) -> Result<MemberListResponse, Status> {
        let mut list = self.engine.node.member_list(request).await.map_err(status)?;
        let scheme = if self.service.config.has_peer_tls { "https" } else { "http" };
        let member = |entry: RosterEntry| {
            let id = entry.member.0;
            let is_learner = !entry.votes;
            let known = list.members.iter().find(|member| member.id == id);
            let mut member = Member { id, is_learner, ..known.cloned().unwrap_or_default() };
            if member.peer_ur_ls.is_empty() {
                member
                    .peer_ur_ls
                    .extend(entry.address.map(|address| format!("{scheme}://{address}")));
            }
            member
        };
        list.members = self.roster().await?.members.into_iter().map(member).collect();
        Ok(list)
    }

    pub(super) async fn member_add(
        &self,
        request: MemberAddRequest,
    ) -> Result<MemberAddResponse, Status> {
        self.require_admin()?;
        if request.is_learner {
            return Err(Status::unimplemented(
                "lessor-server has no permanent learners; add it as a voter, which it becomes only when it has caught up",
            ));
        }
        let has_tls = self.service.config.has_peer_tls;
        let url = match &request.peer_ur_ls[..] {
            [url] => {
                url.parse::<Url>().ok().filter(|url| url.is_tls == has_tls && !url.is_wildcard())
            }
            _ => None,
        };
        let url = url
            .ok_or_else(|| Status::invalid_argument("etcdserver: given member URLs are invalid"))?;
        let listed = self.member_list(MemberListRequest { linearizable: true }).await?.members;
        let roster = self.roster().await?;
        let address = url.address.clone();
        if roster.at(&address).is_some()
            || listed.iter().any(|it| it.peer_ur_ls.contains(&url.to_string()))
        {
            return Err(Status::failed_precondition("etcdserver: Peer URLs already exists"));
        }
        let admin = self.service.config.admin(MemberId(0), &address);
        let id = match admin.within(ASK_TIMEOUT, admin.roster()).await {
            Ok(waiting) if waiting.members.is_empty() => waiting.member,
            _ => roster.replacement_id(&address),
        };
        let register = |leader: Admin| {
            let address = &address;
            async move { leader.register(id, address).await }
        };
        self.change(register, |roster| roster.get(id).is_some_and(|it| it.address.is_some()))
            .await?;
        info!(id = id.0, address, "a client has added a member");
        let MemberListResponse { header, members } =
            self.member_list(MemberListRequest::default()).await?;
        Ok(MemberAddResponse {
            header,
            member: members.iter().find(|it| it.id == id.0).cloned(),
            members,
        })
    }

    pub(super) async fn member_remove(
        &self,
        request: MemberRemoveRequest,
    ) -> Result<MemberRemoveResponse, Status> {
        self.require_admin()?;
        self.engine.node.sync().await.map_err(status)?;
        let id = MemberId(request.id);
        let roster = self.roster().await?;
        if roster.get(id).is_none() {
            return Err(Status::not_found("etcdserver: member not found"));
        }
        if roster.members.iter().all(|other| other.member == id || !other.votes) {
            return Err(Status::failed_precondition(
                "etcdserver: re-configuration failed due to not enough started members",
            ));
        }
        let remove = |leader: Admin| async move {
            let removed = leader.remove(id).await;
            if let Err(AdminError::Group(GroupError::Leads)) = removed {
                // Without a successor, stepping down would only cause an outage.
                let members = leader.status().await?.members;
                if !members.iter().any(|it| it.member != id && it.votes && it.is_heard) {
                    return Err(GroupError::NoMajority(id).into());
                }
                leader.demote().await?;
            }
            removed
        };
        // A member may never learn of its own removal from the log.
        self.change(remove, |roster| roster.member == id || roster.get(id).is_none()).await?;
        info!(id = id.0, "a client has removed a member");
        let MemberListResponse { header, mut members } =
            self.member_list(MemberListRequest::default()).await?;
        members.retain(|member| member.id != id.0);
        Ok(MemberRemoveResponse { header, members })
    }

    pub(super) async fn move_leader(
        &self,
        request: MoveLeaderRequest,
    ) -> Result<MoveLeaderResponse, Status> {
        self.require_admin()?;
        let target = MemberId(request.target_id);
        let roster = self.roster().await?;
        let members = self.engine.group.members().await;
        let members = members.map_err(|_| Status::failed_precondition("etcdserver: not leader"))?;
        let is_able = members.iter().any(|it| it.member == target && it.votes && it.is_heard);
        let successor = self.admin(&roster, target).filter(|_| is_able);
        let successor = successor
            .ok_or_else(|| Status::failed_precondition("etcdserver: bad leader transferee"))?;
        let transfer = async {
            if target != roster.member {
                successor
                    .promote()
                    .await
                    .map_err(|error| Status::unavailable(error.to_string()))?;
            }
            while self.service.status().leader != Some(target) {
                sleep(RETRY_DELAY).await;
            }
            Ok(MoveLeaderResponse { header: self.engine.node.header() })
        };
        self.in_time(transfer).await
    }

    pub(super) fn require_admin(&self) -> Result<(), Status> {
        let why = "clients may not administer this cluster; use `lessor-raft`, or start the member with --enable-admin-api";
        if self.service.config.serves_admin { Ok(()) } else { Err(Status::permission_denied(why)) }
    }

    pub(super) async fn roster(&self) -> Result<Roster, Status> {
        self.engine.group.roster().await.map_err(|_| status(Error::Stopped))
    }

    /// A client of a member's peer port.
    pub(super) fn admin(&self, roster: &Roster, member: MemberId) -> Option<Admin> {
        let config = &self.service.config;
        let raft = &self.service.config.raft;
        // Behind NAT a member may not reach its own advertised address, so it uses its listen address. With TLS it
        // cannot, because only the advertised address is in its certificate.
        let own = raft.listen.as_ref().filter(|_| member == raft.member && !config.has_peer_tls);
        let address = own.or(roster.get(member)?.address.as_ref()).or(raft.members.get(&member))?;
        Some(config.admin(member, address))
    }

    /// Repeats an idempotent change until a leader has made it, and then waits until this member knows of it.
    async fn change<F: Future<Output = Result<(), AdminError>>>(
        &self,
        change: impl Fn(Admin) -> F,
        is_known: impl Fn(&Roster) -> bool,
    ) -> Result<(), Status> {
        self.in_time(async {
            loop {
                let roster = self.roster().await?;
                if let Some(leader) = roster.leader.and_then(|leader| self.admin(&roster, leader)) {
                    match change(leader).await {
                        Ok(()) => break,
                        Err(AdminError::Group(GroupError::NoMajority(_))) => {
                            return Err(Status::unavailable("etcdserver: unhealthy cluster"));
                        }
                        Err(AdminError::Group(error @ GroupError::Removed(_))) => {
                            return Err(Status::failed_precondition(error.to_string()));
                        }
                        Err(_) => {}
                    }
                }
                sleep(RETRY_DELAY).await;
            }
            while !is_known(&self.roster().await?) {
                sleep(RETRY_DELAY).await;
            }
            Ok(())
        })
        .await
    }

    async fn in_time<T>(&self, work: impl Future<Output = Result<T, Status>>) -> Result<T, Status> {
        let limit = 2 * self.service.config.node.limits.request_timeout;
        timeout(limit, work).await.unwrap_or_else(|_| Err(status(Error::Timeout)))
    }
}
