//! The Lease service.

use std::sync::Arc;
use std::time::Duration;

use lessor::driver::Handle;
use lessor::{LeaseId, Request, Response, Ttl};

use super::Node;
use crate::Error;
use crate::key_space::READ_INDEX;
use crate::proto::etcdserverpb::{
    LeaseGrantRequest, LeaseGrantResponse, LeaseKeepAliveRequest, LeaseKeepAliveResponse,
    LeaseLeasesRequest, LeaseLeasesResponse, LeaseRevokeRequest, LeaseRevokeResponse, LeaseStatus,
    LeaseTimeToLiveRequest, LeaseTimeToLiveResponse,
};

impl Node {
    /// Grants a lease. A TTL below the engine's minimum is raised to it.
    pub async fn grant(&self, request: LeaseGrantRequest) -> Result<LeaseGrantResponse, Error> {
        if request.id == READ_INDEX.lease().get() {
            return Err(Error::LeaseExists);
        }
        if !self.read(|_, space| space.has_room_for_lease(self.0.settings.quota)).await? {
            return Err(Error::NoSpace);
        }
        let id = LeaseId::new(request.id);
        let ttl = Ttl::from_secs(request.ttl.try_into().unwrap_or(0));
        let granted = self.retry_write(|handle| async move { handle.grant(id, ttl).await }).await?;
        let id = granted.id.get();
        let ttl = seconds(granted.ttl.into());
        Ok(LeaseGrantResponse { header: self.header(), id, ttl, error: String::new() })
    }

    /// Ends a lease, and deletes its keys in one revision.
    pub async fn revoke(&self, request: LeaseRevokeRequest) -> Result<LeaseRevokeResponse, Error> {
        let id = visible(request.id).ok_or(Error::LeaseNotFound)?;
        let index = self.retry_write(|handle| async move { handle.revoke(id).await }).await?;
        // Only the replica knows the revision. If it lags, the revoke has still succeeded.
        if self.0.replica.applied() < index {
            let _ =
                self.0.handle.executor().timeout(self.limits().apply_timeout, self.sync()).await;
        }
        let ended =
            self.0.replica.ended_at(request.id).filter(|_| self.0.replica.applied() >= index);
        Ok(LeaseRevokeResponse {
            header: ended.map_or_else(|| self.header(), |revision| self.header_at(revision)),
        })
    }

    /// Renews a lease. The TTL is 0 only if the leader has confirmed that the lease is gone. Otherwise it
    /// is at most a quarter of a second more than the lease has left.
    pub async fn keep_alive(
        &self,
        request: LeaseKeepAliveRequest,
    ) -> Result<LeaseKeepAliveResponse, Error> {
        // The header is taken before the renew, so that a watch from its revision sees the deletions if the lease then
        // ends.
        let header = self.header();
        let renewed = match visible(request.id) {
            Some(id) => self.renew(id).await,
            None => Err(Error::LeaseNotFound),
        };
        let ttl = if renewed == Err(Error::LeaseNotFound) { 0 } else { renewed? };
        Ok(LeaseKeepAliveResponse { header, id: request.id, ttl })
    }

    /// Renews a lease, and returns the seconds that it has left. The response can be delayed on its way back, or behind
    /// a client that reads slowly. The renew is then repeated, and if that is slow too, its age is deducted.
    async fn renew(&self, id: LeaseId) -> Result<i64, Error> {
        let executor = self.0.handle.executor();
        let attempt = |handle: Arc<Handle>| async move {
            let sent = executor.now();
            let ttl = Duration::from(handle.renew(id).await?);
            let age = executor.now().saturating_since(sent);
            Ok((ttl, Some(age).filter(|age| *age > self.limits().renew_age)))
        };
        let (ttl, age) = match self.retry_read(attempt).await? {
            (ttl, None) => (ttl, None),
            _ => self.retry_read(attempt).await?,
        };
        // A client takes a TTL of 0 to mean that its lease has ended.
        let left = seconds(ttl.saturating_sub(age.unwrap_or_default()));
        if left == 0 && age.is_some() { Err(Error::Timeout) } else { Ok(left) }
    }

    /// Reads a lease. Its TTL is -1 if it does not exist.
    pub async fn time_to_live(
        &self,
        request: LeaseTimeToLiveRequest,
    ) -> Result<LeaseTimeToLiveResponse, Error> {
        let mut response =
            LeaseTimeToLiveResponse { id: request.id, ttl: -1, ..Default::default() };
        if let Some(id) = visible(request.id) {
            // The keys come first: a lease that still exists afterwards has not lost them.
            let mut keys = Vec::new();
            if request.keys {
                self.sync().await?;
                keys = self
                    .read_large(move |view, _| {
                        view.history.attached(id.get()).map(|key| key.to_vec()).collect()
                    })
                    .await?;
            }
            let found = self
                .retry_read(
                    |handle| async move { handle.request(Request::TimeToLive { id }).await },
                )
                .await?;
            if let Response::TimeToLive(Some(found)) = found {
                response.ttl = seconds(found.remaining);
                response.granted_ttl = seconds(found.record.ttl.into());
                response.keys = keys;
            }
        }
        Ok(LeaseTimeToLiveResponse { header: self.header(), ..response })
    }

    /// Lists all leases, in the order of their IDs.
    pub async fn leases(&self, _: LeaseLeasesRequest) -> Result<LeaseLeasesResponse, Error> {
        self.sync().await?;
        let leases = self.read_large(|_, space| {
            space
                .leases()
                .iter()
                .filter_map(|id| visible(*id))
                .map(|id| LeaseStatus { id: id.get() })
                .collect()
        });
        Ok(LeaseLeasesResponse { leases: leases.await?, header: self.header() })
    }
}

fn visible(id: i64) -> Option<LeaseId> {
    LeaseId::new(id).filter(|id| *id != READ_INDEX.lease())
}

/// Converts to whole seconds. It rounds down, so that no client is told that it has more time than it does.
fn seconds(time: Duration) -> i64 {
    time.as_secs().try_into().unwrap_or(i64::MAX)
}
