//! The requests of lessor's own clients, which share the leases and the quota with etcd's.

use lessor::driver::{Rejection, RejectionKind};
use lessor::{Request, RequestError, Response};

use super::Node;
use crate::key_space::{KeySpace, READ_INDEX};

impl Node {
    /// Executes a native client's request, or rejects it with a reason. Only for `lessor-server`; not a stable API.
    #[doc(hidden)]
    pub async fn native_request(
        &self,
        mut request: Request,
    ) -> Result<Result<Response, RequestError>, Rejection> {
        let hidden = READ_INDEX.lease();
        let quota = self.0.settings.quota;
        if request.lease() == Some(hidden) {
            let why = format!("lease {hidden} is the server's own; use another ID");
            return Err(Rejection::new(RejectionKind::Forbidden, why));
        }
        let has_room = match &request {
            Request::Host(_) => {
                let why = "the server takes no host commands; use an etcd client for keys";
                return Err(Rejection::new(RejectionKind::Forbidden, why));
            }
            Request::Grant { .. } | Request::GrantOnce { .. } => {
                let exists = |space: &KeySpace| {
                    request.lease().is_some_and(|id| space.leases().contains(&id.get()))
                };
                self.read(|_, space| exists(space) || space.has_room_for_lease(quota)).await
            }
            Request::Attach { items, .. } | Request::Claim { items, .. } => {
                self.read(|_, space| space.has_room_for_items(items, quota)).await
            }
            Request::Revoke { .. }
            | Request::Renew { .. }
            | Request::Detach { .. }
            | Request::Lookup { .. }
            | Request::TimeToLive { .. }
            | Request::Items { .. }
            | Request::Leases { .. }
            | Request::LeaseOf { .. }
            | Request::Promote
            | Request::Demote => Ok(true),
        };
        match has_room {
            Ok(true) => {}
            Ok(false) => {
                let why = format!(
                    "the quota of {quota} bytes is used up; free some, or raise --quota-backend-bytes"
                );
                return Err(Rejection::new(RejectionKind::Quota, why));
            }
            Err(_) => return Ok(Err(RequestError::NotPrimary { leader: None })),
        }
        // A short page ends a listing, so request one extra lease to make up for the hidden one.
        let mut page = None;
        if let Request::Leases { limit, .. } = &mut request {
            page = Some(std::mem::replace(limit, limit.saturating_add(1)));
        }
        let mut response = self.0.handle.request(request).await.map_err(RequestError::from);
        if let (Ok(Response::Leases(leases)), Some(limit)) = (&mut response, page) {
            leases.retain(|lease| lease.record.id != hidden);
            leases.truncate(limit);
        }
        Ok(response)
    }
}
