//! The log and the store under lessor's suites, and the program itself.

use std::collections::BTreeMap;
use std::fs::File;
use std::process::Command;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use lessor::backend::BackendError;
use lessor::driver::{Log, LogError, Runtime as _, TokioRuntime};
use lessor::testing::{BackendSuite, LogGroup, group_suite};
use lessor::{Confirmation, LogEvent, LogIndex, MemberId, Proposal, StateAt};
use own_host::{Consensus, Record, Store, Task};
use tokio::sync::mpsc::{UnboundedReceiver, UnboundedSender, unbounded_channel};

const MEMBERS: [MemberId; 3] = [MemberId(1), MemberId(2), MemberId(3)];

#[tokio::test(start_paused = true)]
async fn log_keeps_its_contract() {
    for seed in 0..10 {
        let pace = Duration::from_millis(50);
        if let Err(violation) =
            group_suite(&TokioRuntime::new(), Group::default(), pace, seed).await
        {
            panic!("seed {seed}: {violation}");
        }
    }
}

#[test]
fn store_keeps_its_contract() {
    let file = tempfile::NamedTempFile::new().unwrap();
    let open = || File::options().read(true).write(true).open(&file).map_err(BackendError::other);
    BackendSuite::new(|| Store::open(open()?)).run(1).unwrap();
}

#[test]
fn program_fails_over() {
    let output = Command::new(env!("CARGO_BIN_EXE_own-host")).output().unwrap();
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    assert!(String::from_utf8_lossy(&output.stdout).contains("still holds the lock"));
}

/// The disks and the network of all members.
#[derive(Clone, Default)]
struct Group(Arc<Mutex<Machines>>);

#[derive(Default)]
struct Machines {
    disks: BTreeMap<MemberId, Vec<Record>>,
    inboxes: BTreeMap<MemberId, UnboundedSender<Vec<u8>>>,
    isolated: Option<MemberId>,
}

impl LogGroup for Group {
    type Log = Adapter;

    fn members(&self) -> Vec<MemberId> {
        MEMBERS.into()
    }

    async fn open(&mut self, member: MemberId) -> Result<Adapter, LogError> {
        let (sender, inbox) = unbounded_channel();
        self.0.lock().unwrap().inboxes.insert(member, sender);
        // `start` replaces this, once it knows the applied index.
        let consensus = Consensus::open(member, &MEMBERS, &[], LogIndex(0))?;
        Ok(Adapter { member, group: self.clone(), clock: TokioRuntime::new(), inbox, consensus })
    }

    fn isolate(&mut self, member: Option<MemberId>) {
        self.0.lock().unwrap().isolated = member;
    }
}

struct Adapter {
    member: MemberId,
    group: Group,
    clock: TokioRuntime,
    inbox: UnboundedReceiver<Vec<u8>>,
    consensus: Consensus,
}

impl Log for Adapter {
    fn start(&mut self, applied: LogIndex) -> Result<(), LogError> {
        let mut machines = self.group.0.lock().unwrap();
        let records = machines.disks.entry(self.member).or_default();
        self.consensus = Consensus::open(self.member, &MEMBERS, records, applied)?;
        Ok(())
    }

    fn propose(&mut self, proposal: Proposal) {
        self.consensus.propose(&proposal);
    }

    fn confirm(&mut self, confirmation: Confirmation) {
        self.consensus.confirm(confirmation);
    }

    fn applied(&mut self, applied: LogIndex) {
        self.consensus.applied(applied);
    }

    fn campaign(&mut self) {
        self.consensus.campaign();
    }

    fn resign(&mut self) {
        self.consensus.resign();
    }

    fn state(&mut self, state: StateAt) {
        self.consensus.state(&state);
    }

    async fn next(&mut self) -> Result<LogEvent, LogError> {
        loop {
            self.consensus.handle_timeout(self.clock.now());
            while let Some(task) = self.consensus.poll_task()? {
                let mut machines = self.group.0.lock().unwrap();
                match task {
                    Task::Report(event) => return Ok(event),
                    Task::Save(record) => {
                        machines.disks.entry(self.member).or_default().push(record);
                        self.consensus.handle_saved();
                    }
                    Task::Send(to, _)
                        if [Some(to), Some(self.member)].contains(&machines.isolated) => {}
                    Task::Send(to, bytes) => _ = machines.inboxes[&to].send(bytes),
                }
            }
            tokio::select! {
                biased;
                Some(bytes) = self.inbox.recv() => self.consensus.handle_message(&bytes),
                () = self.clock.sleep_until(self.consensus.poll_timeout()) => {}
            }
        }
    }
}
