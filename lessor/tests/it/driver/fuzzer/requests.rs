//! Requests: how to draw one, how to make it, and its right response in a state.

use std::time::Duration;

use lessor::driver::{CallError, Granted, Handle, Replied};
use lessor::{
    Command, Error, HostCommand, Item, Lease, LeaseId, LeaseOrder, LeaseStatus, Request,
    RequestError, RequestId, Response, TimeToLive, Ttl,
};

use super::history::State;
use super::host::{self, Host};
use super::world::World;

pub(super) type Answer = Result<Response, RequestError>;

/// The driver has a separate index of the keys under `lessor.queue/`.
pub(super) const KEYS: [&str; 6] = ["a", "a/1", "a/2", "b", "lessor.queue/a", "lessor.queue/b"];

/// A third and a tenth of each TTL are whole milliseconds, which is the resolution of tokio's timers.
pub(super) fn draw_ttl(world: &mut World) -> Ttl {
    Ttl::from_millis(world.pick(&[300, 3_000, 9_000]))
}

pub(super) fn draw_lease(world: &mut World) -> LeaseId {
    let mut ids = Vec::from_iter(world.history.latest().snapshot.leases.iter().map(|it| it.id));
    ids.extend(LeaseId::new(world.pick(&[-1, 1, 2])));
    world.pick(&ids)
}

pub(super) fn draw_change(world: &mut World) -> Request {
    let id = draw_lease(world);
    let ttl = draw_ttl(world);
    let items = Vec::from_iter((0..=world.index(3)).map(|_| Item::from(world.pick(&KEYS))));
    if world.history.latest().lease(id).is_none() && !world.one_in(5) {
        return Request::Grant { id: Some(id), ttl };
    }
    match world.index(12) {
        0 => Request::Grant { id: LeaseId::new(world.pick(&[0, 1])), ttl },
        1 => Request::GrantOnce { request: RequestId(1), ttl },
        2 | 3 => Request::Revoke { id },
        4 => Request::Detach { id, items },
        5 => Request::Claim { id, items },
        6..9 if world.store.host == Host::Tables => {
            let lease = world.pick(&[Some(id), Some(id), None]);
            Request::Host(HostCommand { lease, items, payload: Vec::new() })
        }
        _ => Request::Attach { id, items },
    }
}

pub(super) fn draw_read(world: &mut World) -> Request {
    let id = draw_lease(world);
    let item = Item::from(world.pick(&KEYS));
    match world.index(8) {
        0 => Request::Lookup { id },
        1 => Request::TimeToLive { id },
        2 => Request::Items { id, after: world.one_in(2).then_some(item), limit: 2 },
        3 => Request::Leases { order: LeaseOrder::Id, after: None, limit: 3 },
        4 => Request::LeaseOf { item },
        _ => Request::Renew { id },
    }
}

/// The command of a change. A grant without an ID gets `picked`.
pub(super) fn command(request: &Request, picked: LeaseId) -> Option<Command> {
    Some(match request.clone() {
        Request::Grant { id, ttl } => Command::Grant { id: id.unwrap_or(picked), ttl },
        Request::GrantOnce { request, ttl } => Command::Grant { id: request.lease(), ttl },
        Request::Revoke { id } => Command::Revoke { id },
        Request::Attach { id, items } => Command::Attach { id, items },
        Request::Detach { id, items } => Command::Detach { id, items },
        Request::Claim { id, items } => Command::Claim { id, items },
        Request::Host(command) => Command::Host(command.into()),
        Request::Renew { .. }
        | Request::Lookup { .. }
        | Request::TimeToLive { .. }
        | Request::Items { .. }
        | Request::Leases { .. }
        | Request::LeaseOf { .. }
        | Request::Promote
        | Request::Demote => return None,
    })
}

/// All right responses in a state. A grant of an ID that is in use needs no log entry.
pub(super) fn answers(request: &Request, state: &State) -> impl Iterator<Item = Answer> {
    let exists =
        matches!(request, Request::Grant { id: Some(id), .. } if state.lease(*id).is_some());
    exists.then_some(Err(Error::LeaseExists.into())).into_iter().chain(answer(request, state))
}

/// The response if the request takes effect in this state, without its times. `None` if it cannot take effect here.
pub(super) fn answer(request: &Request, state: &State) -> Option<Answer> {
    let index = state.entry.index;
    let holders = &state.snapshot.items;
    let items = |id| holders.iter().filter(move |it| it.1 == id).map(|it| it.0.clone());
    let found = request.lease().and_then(|id| state.lease(id));
    let remaining = Duration::ZERO;
    let picked = match state.command() {
        Some(Command::Grant { id, .. }) => *id,
        _ => RequestId(0).lease(),
    };
    let result = (state.command() == command(request, picked).as_ref()).then_some(state.result);
    let answer = match request {
        Request::Grant { ttl, .. } => {
            result?.map(|()| Response::Granted { id: picked, ttl: *ttl, index })
        }
        Request::GrantOnce { request, .. } if state.retired.contains(&request.lease()) => {
            Err(Error::LeaseExists)
        }
        Request::GrantOnce { .. } => {
            Ok(Response::Granted { id: found?.id, ttl: found?.ttl, index })
        }
        Request::Revoke { .. }
        | Request::Attach { .. }
        | Request::Detach { .. }
        | Request::Claim { .. } => result?.map(|()| Response::Applied { index }),
        Request::Host(_) => result?.map(|()| Response::Host { index, reply: host::reply(index) }),
        Request::Renew { .. } => {
            let renewable = found.filter(|it| !state.retired.contains(&it.id));
            renewable.map(|it| Response::Renewed { ttl: it.ttl }).ok_or(Error::LeaseNotFound)
        }
        Request::Lookup { id } => {
            let status = |record| LeaseStatus { record, remaining, items: items(*id).collect() };
            Ok(Response::Lookup(found.map(status)))
        }
        Request::TimeToLive { id } => {
            let status = |record| TimeToLive { record, remaining, items: items(*id).count() };
            Ok(Response::TimeToLive(found.map(status)))
        }
        Request::Items { id, after, limit } => {
            let page = items(*id).filter(|item| Some(item) > after.as_ref()).take(*limit);
            Ok(Response::Items(found.map(|_| page.collect())))
        }
        Request::Leases { limit, .. } => {
            let page = state.leases.iter().take(*limit);
            let page =
                page.map(|it| Lease { record: *it, expiry: None, items: items(it.id).count() });
            Ok(Response::Leases(page.collect()))
        }
        Request::LeaseOf { item } => {
            Ok(Response::LeaseOf(holders.iter().find(|it| it.0 == *item).map(|it| it.1)))
        }
        Request::Promote | Request::Demote => Ok(Response::Done),
    };
    Some(answer.map_err(Into::into))
}

/// Makes a request through its own method, and removes the times from the response.
pub(super) async fn make(handle: &Handle, request: Request) -> Result<Response, CallError> {
    let granted = |Granted { id, ttl, index, .. }| Response::Granted { id, ttl, index };
    let applied = |index| Response::Applied { index };
    let remaining = Duration::ZERO;
    Ok(match request {
        Request::Grant { id, ttl } => granted(handle.grant(id, ttl).await?),
        Request::GrantOnce { request, ttl } => granted(handle.grant_once(request, ttl).await?),
        Request::Revoke { id } => applied(handle.revoke(id).await?),
        Request::Attach { id, items } => applied(handle.attach(id, items).await?),
        Request::Detach { id, items } => applied(handle.detach(id, items).await?),
        Request::Claim { id, items } => applied(handle.claim(id, items).await?),
        Request::Host(command) => {
            let Replied { index, reply, .. } = handle.host(command).await?;
            Response::Host { index, reply }
        }
        Request::Renew { id } => Response::Renewed { ttl: handle.renew(id).await? },
        Request::Lookup { id } => {
            Response::Lookup(handle.lookup(id).await?.map(|it| LeaseStatus { remaining, ..it }))
        }
        Request::TimeToLive { .. } => {
            let mut response = handle.request(request).await?;
            if let Response::TimeToLive(Some(found)) = &mut response {
                found.remaining = remaining;
            }
            response
        }
        Request::Items { id, after, limit } => {
            Response::Items(handle.items(id, after, limit).await?)
        }
        Request::Leases { order, after, limit } => {
            let page = handle.leases(order, after, limit).await?;
            Response::Leases(page.into_iter().map(|it| Lease { expiry: None, ..it }).collect())
        }
        Request::LeaseOf { item } => Response::LeaseOf(handle.lease_of(item).await?),
        Request::Promote => handle.promote().await.map(|()| Response::Done)?,
        Request::Demote => handle.demote().await.map(|()| Response::Done)?,
    })
}
