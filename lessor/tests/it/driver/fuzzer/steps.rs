//! The actions of a case.

use std::task::Waker;
use std::time::Duration;

use lessor::Request;
use lessor::driver::LogEvent;
use test_support::fuzz::{Offers, when};

use super::engine::{self, OpenFault};
use super::harness::Harness;
use super::host::Host;
use super::locks::User;
use super::log::{self, OTHER, THIS};
use super::recording::Recording;
use super::world::{Fault, World};
use super::{calls, network, opening, requests, sessions, store, subscribers, watches};

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Action {
    Change,
    Read,
    ChangeRole,
    Load,
    Claim,
    Watch,
    Subscribe,
    GrantShortLeases,
    ReadExpired,
    DropStream,
    KeepAlive,
    OpenSession,
    Lock,
    Campaign,
    Continue,
    Cancel,
    Sleep,
    Pause,
    SlowDown(Fault),
    Break(Fault),
    Repair(Fault),
    Release,
    DeliverEvent,
    DeliverLate,
    Elect,
    Failover,
    DisturbLog,
    Install,
    WantSnapshot,
    WriteRecording,
    OpenCopy,
    DamageStore,
    End,
    Restart,
}

pub(super) fn offer(world: &World, clients: usize, offers: &mut Offers<Action>) {
    let World { engine, log, store, .. } = world;
    let is_open = engine.is_running && engine.handle.is_some();
    let is_group = is_open && log.local.is_none();
    let follows = is_group && log.leader == Some(OTHER);
    let has_room = engine.handle.is_some() && clients < 14;
    let sessions = world.locks.open_sessions().len();
    let subscribers = engine.observer.subscribers.len();
    offers.add(when(has_room, 20), Action::Change);
    offers.add(when(has_room, 8), Action::Read);
    offers.add(when(has_room, if log.leader.is_none() { 30 } else { 1 }), Action::ChangeRole);
    offers.optional(when(has_room, 4), Action::Load);
    offers.add(when(has_room && world.has(Fault::LossyNetwork), 15), Action::Claim);
    offers.optional(when(has_room, 5), Action::Watch);
    offers.optional(when(has_room && subscribers < 2, 10), Action::Subscribe);
    offers.add(when(has_room && subscribers > 0, 3), Action::GrantShortLeases);
    offers.add(when(subscribers > 0, 6), Action::ReadExpired);
    offers.add(when(subscribers > 0, 1), Action::DropStream);
    offers.optional(when(has_room, 6), Action::KeepAlive);
    offers.add(when(has_room && sessions < world.locks.max_sessions, 30), Action::OpenSession);
    offers.add(when(has_room && sessions > 0, 10), Action::Lock);
    offers.add(when(has_room && sessions > 0, 10), Action::Campaign);
    offers.add(when(clients > 0, 15), Action::Continue);
    offers.add(when(clients > 0, if has_room { 4 } else { 20 }), Action::Cancel);
    offers.add(15, Action::Sleep);
    offers.optional(2, Action::Pause);
    for (fault, is_possible, action) in [
        (Fault::SlowJobs, true, Action::SlowDown as fn(_) -> _),
        (Fault::SlowLog, true, Action::SlowDown),
        (Fault::SlowNetwork, follows, Action::SlowDown),
        (Fault::LossyNetwork, follows, Action::Break),
        (Fault::ClaimQuota, sessions > 0, Action::Break),
        (Fault::WatchLimit, sessions > 0, Action::Break),
        (Fault::FailingDeleter, store.host == Host::Deleter, Action::Break),
        (Fault::FailingSnapshots, store.host == Host::Tables, Action::Break),
    ] {
        let weight = if fault == Fault::LossyNetwork { 30 } else { 4 };
        offers.optional(when(is_possible && !world.has(fault), weight), action(fault));
        let weight = if fault.disrupts_clients() { 5 } else { 1 };
        offers.add(when(world.has(fault), weight), Action::Repair(fault));
    }
    offers.add(when(!world.delayed.is_empty(), 80), Action::Release);
    let has_event = is_open && world.has(Fault::SlowLog) && !log.events.is_empty();
    offers.add(when(has_event, 50), Action::DeliverEvent);
    offers.add(when(follows && !world.network.late.is_empty(), 3), Action::DeliverLate);
    offers.add(when(is_group, if log.is_partitioned { 15 } else { 1 }), Action::Elect);
    offers.optional(when(is_group && world.has_background_calls, 4), Action::Failover);
    offers.optional(when(is_open && log.leads(), 1), Action::DisturbLog);
    offers.optional(when(follows, 8), Action::Install);
    offers.optional(when(is_open, 4), Action::WantSnapshot);
    offers.add(when(engine.observer.recording.is_some(), 3), Action::WriteRecording);
    offers.optional(when(store.damage.is_none(), 2), Action::OpenCopy);
    offers.optional(when(is_open && store.damage.is_none(), 1), Action::DamageStore);
    offers.optional(when(is_open, if engine.is_serving() { 2 } else { 10 }), Action::End);
    offers.add(when(!engine.is_running && world.jobs == 0, 150), Action::Restart);
}

pub(super) async fn take(harness: &mut Harness<'_>, action: Action) {
    let shared = harness.shared.clone();
    let world = || shared.lock();
    match action {
        Action::Change | Action::Read => {
            let draw =
                if action == Action::Read { requests::draw_read } else { requests::draw_change };
            let request = draw(&mut world());
            harness.call(request);
        }
        Action::ChangeRole => {
            world().disrupt();
            harness.call(harness.case.pick(&[Request::Promote, Request::Promote, Request::Demote]));
        }
        Action::Load => match harness.case.below(10) {
            0 => harness.start(calls::oversized),
            1 => harness.start(calls::forbidden),
            2 | 3 => harness.start(calls::steady_load),
            4 | 5 => harness.start(calls::flood),
            _ => harness.start(calls::burst),
        },
        Action::Claim => harness.start(calls::claims),
        Action::Watch => harness.start(watches::watch),
        // The model of a stream is exact only if no batch is in flight.
        Action::Subscribe => {
            harness.check().await;
            world().say("a client subscribes to expired batches");
            harness.start(|client| subscribers::subscribe(client.shared, client.handle));
            harness.settle().await;
        }
        Action::GrantShortLeases => harness.start(calls::short_leases),
        Action::ReadExpired => {
            harness.check().await;
            subscribers::read(&mut world());
            harness.settle().await;
        }
        Action::DropStream => drop_stream(harness).await,
        Action::KeepAlive => harness.start(sessions::keep_alive),
        Action::OpenSession => harness.start(sessions::session),
        Action::Lock if harness.case.one_in(6) => harness.start(|it| User::new(it).race()),
        Action::Lock => harness.start(|it| User::new(it).lock()),
        Action::Campaign if harness.case.one_in(3) => harness.start(|it| User::new(it).observe()),
        Action::Campaign => harness.start(|it| User::new(it).campaign()),
        Action::Continue => {
            harness.clients[harness.case.index(harness.clients.len())].1.notify_one();
        }
        Action::Cancel => {
            let (name, _, task) = harness.clients.remove(harness.case.index(harness.clients.len()));
            world().say(format_args!("{name} is dropped"));
            task.abort();
        }
        Action::Sleep => harness.sleep(draw_time(harness)).await,
        Action::Pause => {
            let time = draw_time(harness);
            world().say(format_args!("the process is paused for {time:?}"));
            world().disrupt();
            let end = world().now() + time;
            world().stalled_at = end;
            tokio::time::advance(time).await;
        }
        Action::SlowDown(fault) | Action::Break(fault) => start_fault(&mut world(), fault),
        Action::Repair(fault) => end_fault(&mut world(), fault),
        Action::Release => {
            let position = harness.case.index(world().delayed.len());
            let (_, event, _) = world().delayed.remove(position);
            world().say(event);
        }
        Action::DeliverEvent => {
            world().say("the log delivers its next event");
            world().log.release(1);
        }
        Action::DeliverLate => network::deliver_late(&mut world()),
        Action::Elect => {
            world().say("the group starts a new term");
            log::elect(&mut world(), harness.case.pick(&[Some(THIS), Some(OTHER), None]));
        }
        Action::Failover => failover(harness).await,
        Action::DisturbLog => disturb_log(&mut world()),
        Action::Install => {
            let request = requests::draw_change(&mut world());
            drop(network::serve(&mut world(), &request));
            log::install(&mut world());
        }
        Action::WantSnapshot => {
            world().say("the log wants a snapshot");
            world().log.push(Ok(LogEvent::StateWanted));
        }
        Action::WriteRecording => write_recording(harness).await,
        Action::OpenCopy => opening::open_copy(&mut world()),
        Action::DamageStore => store::damage(&mut world()),
        Action::End => end(harness).await,
        Action::Restart => {
            let faults = [OpenFault::Config, OpenFault::Load, OpenFault::Digest, OpenFault::Log];
            let fault = harness.case.one_in(6).then(|| harness.case.pick(&faults));
            harness.restart(fault).await;
        }
    }
    // Some steps meet a driver that is still busy with the last one.
    if harness.case.one_in(3) {
        for _ in 0..harness.case.below(6) {
            tokio::task::yield_now().await;
        }
    } else {
        harness.check().await;
    }
}

pub(super) fn start_fault(world: &mut World, fault: Fault) {
    world.say(format_args!("a fault starts: {}", fault.words()));
    world.faults.insert(fault);
    if fault.disrupts_clients() {
        world.disrupt();
    }
}

pub(super) fn end_fault(world: &mut World, fault: Fault) {
    world.say(format_args!("a fault ends: {}", fault.words()));
    world.faults.remove(&fault);
    world.delayed.retain(|(cause, ..)| *cause != fault);
    world.log.release(0);
}

pub(super) fn stop(harness: &mut Harness<'_>) {
    harness.shared.lock().say("a client stops the engine");
    harness.start(|client| engine::stop(client.shared, client.handle));
}

/// Drops a subscriber's stream at an idle driver, or at any point of a change.
async fn drop_stream(harness: &mut Harness<'_>) {
    harness.check().await;
    if harness.shared.lock().engine.handle.is_some() && !harness.case.one_in(3) {
        let request = requests::draw_change(&mut harness.shared.lock());
        harness.call(request);
        for _ in 0..harness.case.below(6) {
            tokio::task::yield_now().await;
        }
    }
    subscribers::drop_stream(&mut harness.shared.lock());
    harness.settle().await;
}

fn draw_time(harness: &Harness<'_>) -> Duration {
    let millis = harness.case.pick(&[2, 40, 100, 200, 600, 1_000, 2_000, 4_000]);
    Duration::from_millis(if harness.case.one_in(40) { 32_000 } else { millis })
}

/// An outage that clients can outlast, and then time for their retries. Separate steps seldom line up like that.
async fn failover(harness: &Harness<'_>) {
    let last = harness.case.pick(&[THIS, OTHER]);
    for leader in [None, Some(last)] {
        harness.shared.lock().say("the group starts a new term");
        log::elect(&mut harness.shared.lock(), leader);
        harness.sleep(Duration::from_millis(harness.case.pick(&[100, 1_000, 3_000]))).await;
    }
}

fn disturb_log(world: &mut World) {
    if world.log.local.is_none() && world.one_in(2) {
        world.say("this member is cut off from its group");
        world.log.is_partitioned = true;
        world.disrupt();
    } else {
        world.say("the next ReadIndex round will fail");
        world.log.fails_next_round = true;
    }
}

/// Does what the recorder's thread does: it writes, and wakes the engine to get the rest.
async fn write_recording(harness: &Harness<'_>) {
    let world = || harness.shared.lock();
    harness.check().await;
    world().say("the flight recorder writes");
    if let Some(recording) = &mut world().engine.observer.recording {
        recording.write();
        recording.waker.iter().for_each(Waker::wake_by_ref);
    }
    harness.settle().await;
    let engine = &mut world().engine;
    if engine.is_serving() && harness.case.one_in(2) {
        engine.observer.recording.iter_mut().for_each(Recording::write);
        engine.observer.recording.iter().for_each(Recording::check);
    }
}

async fn end(harness: &mut Harness<'_>) {
    let shared = harness.shared.clone();
    match harness.case.below(7) {
        0 => {
            let world = &mut *shared.lock();
            world.say("a client aborts the engine");
            world.engine.is_aborted = true;
            world.engine.handle.as_ref().unwrap().abort();
        }
        1 => {
            shared.lock().say("the driver's task is dropped");
            shared.lock().engine.is_aborted = true;
            harness.driver.abort();
        }
        2 => {
            shared.lock().say("the log fails");
            shared.lock().log.push(Err("the log has failed".into()));
        }
        3 => {
            shared.lock().say("all clients and handles are dropped");
            shared.lock().engine.handle = None;
            harness.cancel_clients().await;
        }
        _ => stop(harness),
    }
}
