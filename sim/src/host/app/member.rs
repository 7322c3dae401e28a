//! Runs a custom host in a tokio runtime and an operating system of its own, as a client's process has them.

use std::future::poll_fn;
use std::pin::Pin;
use std::sync::Arc;
use std::task::Poll;

use lessor::MemberId;

use super::event_loop::{EventLoop, TaskOrder};
use super::system::MemberSystem;
use crate::host::Shared;
use crate::host::time::WakerSlot;
use crate::world::World;

/// Runs `host` in its own tokio runtime, whose tasks and sockets end when `host` returns or is dropped.
pub(in crate::host) async fn on_tokio<F: Future>(
    shared: Shared,
    member: MemberId,
    host: F,
) -> F::Output {
    let driver = Arc::<WakerSlot>::default();
    let clock = move |world: &World| world.clock(member);
    let system = MemberSystem::new(&shared, member, &driver);
    let seed = madsim::rand::random();
    let order = TaskOrder::of_seed(seed);
    let tokio = EventLoop::new(shared.clone(), clock, seed, order, driver.clone(), |builder| {
        system.configure(builder);
    });
    let mut process = HostProcess { host: Some(Box::pin(host)), tokio, system };
    let turns = poll_fn(|cx| {
        let HostProcess { host, tokio, system } = &mut process;
        let host = host.as_mut().expect("only the destructor takes it");
        driver.register(cx.waker());
        if shared.check_cancelled() {
            return Poll::Pending;
        }
        let output = system.within(|| tokio.turn(TASKS_PER_TURN, || host.as_mut().poll(cx)));
        system.finish_turn();
        tokio.tasks().resume_panic();
        output
    });
    // A change of the clock causes a turn, which rearms the timer.
    let follow_clock = async {
        loop {
            shared.clock_changed.notified().await;
        }
    };
    tokio::select! {
        biased;
        output = turns => output,
        never = follow_clock => never,
    }
}

struct HostProcess<F> {
    host: Option<Pin<Box<F>>>,
    tokio: EventLoop,
    system: MemberSystem,
}

/// Destructors may spawn tasks and close sockets.
impl<F> Drop for HostProcess<F> {
    fn drop(&mut self) {
        self.system.within(|| {
            let runtime = self.tokio.enter();
            self.host = None;
            drop(runtime);
            self.tokio.shut_down();
        });
        self.system.end();
    }
}

const TASKS_PER_TURN: usize = 16;
