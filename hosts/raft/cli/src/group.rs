//! The members named on the command line, and calls that follow the leader among them.

use std::cell::{Cell, OnceCell};
use std::time::Duration;

use futures_util::future::join_all;
use lessor::MemberId;
use lessor_raft::{Admin, AdminError, GroupError, Roster, Security, Tls};
use tokio::time::{sleep, timeout};

use crate::Failure;
use crate::args::GroupArgs;
use crate::names::Names;
use crate::report::{self, Found};

const STATUS_TIMEOUT: Duration = Duration::from_secs(3);
/// How long `takes_part` waits. This outlasts the time for which a leader counts a stopped member as responsive.
const CONTACT_TIMEOUT: Duration = Duration::from_secs(3);
const RETRY_DELAY: Duration = Duration::from_millis(100);

pub(crate) struct Group {
    members: Vec<(MemberId, String, Admin)>,
    /// The addresses at which a member of another group responds.
    foreign: Vec<String>,
    pub(crate) names: Names,
}

impl Group {
    pub(crate) async fn new(args: GroupArgs) -> Result<Self, Failure> {
        let security = match (args.authorities, args.certificate, args.key) {
            (Some(authorities), Some(certificate), Some(key)) => {
                Security::Tls(Tls::load(authorities, certificate, key).map_err(Failure::input)?)
            }
            _ => Security::None,
        };
        let ask = async |(_, address): &(String, String)| {
            let admin = Admin::new(&security, &args.group, MemberId(0), address);
            admin.within(STATUS_TIMEOUT, admin.roster()).await.ok()
        };
        let mut rosters = join_all(args.members.iter().map(ask)).await;
        let prevailing = Roster::prevailing(rosters.iter().flatten()).cloned();
        let mut foreign = Vec::new();
        for (roster, (_, address)) in rosters.iter_mut().zip(&args.members) {
            if roster
                .take_if(|it| prevailing.as_ref().is_some_and(|own| own.is_other_group(it)))
                .is_some()
            {
                foreign.push(address.clone());
            }
        }
        let names = Names::new(&args.members, &rosters);
        let member = |(id, (_, address)): (MemberId, (String, String))| {
            let admin = Admin::new(&security, &args.group, id, &address);
            (id, address, admin)
        };
        Ok(Self { members: names.listed().zip(args.members).map(member).collect(), foreign, names })
    }

    pub(crate) fn member(&self, id: MemberId) -> Result<&Admin, Failure> {
        let found = self
            .members
            .iter()
            .find(|(member, address, _)| *member == id && !self.foreign.contains(address))
            .map(|(.., admin)| admin);
        found.ok_or_else(|| {
            Failure::input(format!("the address of member {id} is needed; add {id}=ADDRESS"))
        })
    }

    pub(crate) async fn statuses(&self) -> Vec<Found> {
        let mut found = Vec::new();
        for (id, address, admin) in &self.members {
            let status = match admin.within(STATUS_TIMEOUT, admin.status()).await {
                _ if self.foreign.contains(address) => {
                    Err("a member of another group responds here".to_owned())
                }
                status => status.map_err(|error| error.to_string()),
            };
            found.push((*id, address.clone(), status));
        }
        found
    }

    /// Waits for a leader. Fails immediately if no member responds, which is usually a wrong address or certificate.
    pub(crate) async fn leader(&self) -> Result<MemberId, Failure> {
        loop {
            let found = self.statuses().await;
            if let Some(leader) = report::leader(&found) {
                return Ok(leader);
            }
            if found.iter().all(|(.., status)| status.is_err()) {
                return Err(Failure::group(format!(
                    "no member responds\n{}",
                    report::as_table(&found).trim_end()
                )));
            }
            sleep(RETRY_DELAY).await;
        }
    }

    /// Repeats an idempotent call until a leader completes or refuses it.
    async fn at_leader(
        &self,
        call: impl AsyncFn(&Admin) -> Result<(), AdminError>,
    ) -> Result<(), Failure> {
        let mut reported = String::new();
        loop {
            let leader = self.leader().await?;
            let admin = self.member(leader)?;
            match call(admin).await {
                Err(AdminError::Group(GroupError::NotLeader { .. } | GroupError::Stopped)) => {}
                Err(AdminError::Group(GroupError::Leads)) => self.hand_over(leader).await?,
                Err(error @ AdminError::Group(GroupError::Removed(_))) => {
                    return Err(Failure::group(format!(
                        "{error}. A lessor-server takes a new ID by itself: start it first, then repeat this"
                    )));
                }
                Err(AdminError::Connection(error)) => {
                    if std::mem::replace(&mut reported, error.to_string()) != reported {
                        eprintln!("lessor-raft: member {leader}: {error}; retrying");
                    }
                }
                result => return result.map_err(Failure::group),
            }
            sleep(RETRY_DELAY).await;
        }
    }

    /// Adds a member. The leader is told the new member's address, since that member may know the others only by
    /// retired IDs.
    pub(crate) async fn add(&self, id: MemberId) -> Result<(), Failure> {
        let listed = self.members.iter().find(|(member, ..)| *member == id);
        let was_voter = OnceCell::new();
        let add = async |admin: &Admin| {
            let members = admin.status().await?.members;
            if !members.is_empty() {
                was_voter.get_or_init(|| members.iter().any(|of| of.member == id && of.votes));
            }
            if let Some((_, address, _)) = listed {
                admin.register(id, address).await?;
            }
            admin.add(id).await
        };
        eprintln!("lessor-raft: waiting until member {id} runs and has caught up");
        self.at_leader(add).await?;
        if was_voter.get() == Some(&true) && !self.takes_part(id).await {
            return Err(Failure::group(format!(
                "member {id} is a voter already, but does not take part. If it is only stopped, start it. If it has lost \
                its store, run `lessor-raft member remove` first, then start it and repeat this"
            )));
        }
        Ok(())
    }

    /// Whether a member follows a leader within some seconds. If it cannot be asked, the leader must hear from it by then.
    async fn takes_part(&self, id: MemberId) -> bool {
        let follows = async {
            loop {
                if let Ok(admin) = self.member(id)
                    && admin.status().await.is_ok_and(|status| status.leader.is_some())
                {
                    return;
                }
                sleep(RETRY_DELAY).await;
            }
        };
        if timeout(CONTACT_TIMEOUT, follows).await.is_ok() {
            return true;
        }
        let statuses = self.statuses().await.into_iter().filter_map(|(.., status)| status.ok());
        statuses.flat_map(|status| status.members).any(|of| of.member == id && of.is_heard)
    }

    /// Removes a member, and returns whether it was in the group.
    pub(crate) async fn remove(&self, id: MemberId) -> Result<bool, Failure> {
        let was_member = Cell::new(false);
        let remove = async |admin: &Admin| {
            let members = admin.status().await?.members;
            was_member.set(was_member.get() || members.iter().any(|of| of.member == id));
            admin.remove(id).await
        };
        self.at_leader(remove).await.map(|()| was_member.get())
    }

    /// Returns the new leader.
    pub(crate) async fn transfer(&self, to: Option<MemberId>) -> Result<MemberId, Failure> {
        let first = self.leader().await?;
        let mut leader = first;
        while to.map_or(leader == first, |to| leader != to) {
            match to {
                Some(to) => {
                    let admin = self.member(to)?;
                    if !self.successors(leader).await?.contains(&to) {
                        return Err(Failure::group(format!(
                            "member {to} is not a voter that responds; see `lessor-raft status`"
                        )));
                    }
                    admin.promote().await.map_err(Failure::group)?;
                }
                None => self.hand_over(leader).await?,
            }
            leader = self.leader().await?;
        }
        Ok(leader)
    }

    /// Demotes the leader. Fails if there is no successor, because stepping down would only cause an outage.
    async fn hand_over(&self, leader: MemberId) -> Result<(), Failure> {
        if self.successors(leader).await?.is_empty() {
            return Err(Failure::group(format!(
                "no voter can take over from member {leader}; add or start one first"
            )));
        }
        self.member(leader)?.demote().await.map_err(Failure::group)
    }

    async fn successors(&self, leader: MemberId) -> Result<Vec<MemberId>, Failure> {
        let members = self.member(leader)?.status().await.map_err(Failure::group)?.members;
        let able = members.iter().filter(|of| of.votes && of.is_heard && of.member != leader);
        Ok(able.map(|of| of.member).collect())
    }
}
