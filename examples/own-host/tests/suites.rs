//! The log and the store under lessor's suites, and the program itself.

use std::collections::BTreeMap;
use std::fs::File;
use std::process::Command;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use lessor::backend::BackendError;
use lessor::driver::{Log, LogError, Runtime as _, TokioRuntime};
use lessor::testing::{BackendSuite, LogGroup, group_suite};
use lessor::{Confirmation, LogEvent, LogIndex, MemberId, Proposal, Role, StateAt};
use own_host::{Consensus, Journal, Record, Store, Task};
use tokio::sync::mpsc::{UnboundedReceiver, UnboundedSender, unbounded_channel};

const MEMBERS: [MemberId; 3] = [MemberId(1), MemberId(2), MemberId(3)];

#[tokio::test(start_paused = true)]
async fn log_keeps_its_contract() {
    for seed in 0..10 {
        assert_eq!(warnings(EarlyRounds::Served, seed).await, [""; 0]);
    }
}

#[tokio::test(start_paused = true)]
async fn suite_warns_of_a_lost_first_round() {
    // The suite's warning bypasses the test harness, so a child process provokes it.
    if std::env::var_os("CHILD").is_none() {
        let mut child = Command::new(std::env::current_exe().unwrap());
        let output = child.arg("suite_warns_of").env("CHILD", "1").output().unwrap();
        let errors = String::from_utf8_lossy(&output.stderr);
        return assert!(output.status.success() && errors.contains("warning: "), "{output:?}");
    }
    assert!(warnings(EarlyRounds::Dropped, 0).await[0].contains("rule `confirm`"));
    assert_eq!(warnings(EarlyRounds::Queued, 0).await, [""; 0]);
}

async fn warnings(early_rounds: EarlyRounds, seed: u64) -> Vec<String> {
    let group = Group(Arc::new(Mutex::new(Machines { early_rounds, ..Machines::default() })));
    let result = group_suite(&TokioRuntime::new(), group, Duration::from_millis(50), seed).await;
    result.unwrap_or_else(|violation| panic!("seed {seed}: {violation}")).warnings().to_vec()
}

#[test]
fn only_the_last_record_may_be_damaged() {
    let file = tempfile::NamedTempFile::new().unwrap();
    let open = || Journal::open::<String>(file.reopen().unwrap());
    let read = || std::fs::read(&file).unwrap();
    for _ in 0..3 {
        open().unwrap().0.append(&"a record").unwrap();
    }
    let intact = read();
    let last = intact.len() / 3 * 2;
    for bit in 0..8 * intact.len() {
        let mut damaged = intact.clone();
        damaged[bit / 8] ^= 1 << (bit % 8);
        std::fs::write(&file, &damaged).unwrap();
        let records = open().ok().map(|(_, records)| records.len());
        let expected =
            if bit / 8 < last { (None, damaged) } else { (Some(2), intact[..last].to_vec()) };
        assert_eq!((records, read()), expected, "bit {bit}");
    }
}

#[test]
fn inherited_file_does_not_keep_the_lock() {
    let file = tempfile::NamedTempFile::new().unwrap();
    let open = |file: File| Journal::open::<String>(file);
    let inherited = file.reopen().unwrap();
    let journal = open(inherited.try_clone().unwrap()).unwrap();
    for _ in 0..2 {
        assert!(open(file.reopen().unwrap()).is_err());
    }
    drop(journal);
    open(file.reopen().unwrap()).unwrap();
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
#[derive(Clone)]
struct Group(Arc<Mutex<Machines>>);

#[derive(Default)]
struct Machines {
    disks: BTreeMap<MemberId, Vec<Record>>,
    inboxes: BTreeMap<MemberId, UnboundedSender<Vec<u8>>>,
    isolated: Option<MemberId>,
    early_rounds: EarlyRounds,
}

/// What becomes of a ReadIndex round before the first entry of its term is delivered. The last two imitate other hosts.
#[derive(Clone, Copy, Default)]
enum EarlyRounds {
    #[default]
    Served,
    Queued,
    Dropped,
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
        Ok(Adapter {
            member,
            group: self.clone(),
            clock: TokioRuntime::new(),
            inbox,
            consensus,
            queued: None,
        })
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
    /// Set from an election until its first entry.
    queued: Option<Vec<Confirmation>>,
}

impl Log for Adapter {
    fn start(&mut self, applied: LogIndex) -> Result<(), LogError> {
        let mut machines = self.group.0.lock().unwrap();
        let records = machines.disks.entry(self.member).or_default();
        self.consensus = Consensus::open(self.member, &MEMBERS, records, applied)?;
        self.consensus.compact_eagerly();
        Ok(())
    }

    fn propose(&mut self, proposal: Proposal) {
        self.consensus.propose(&proposal);
    }

    fn confirm(&mut self, confirmation: Confirmation) {
        match (&mut self.queued, self.group.0.lock().unwrap().early_rounds) {
            (None, _) | (_, EarlyRounds::Served) => self.consensus.confirm(confirmation),
            (Some(queued), EarlyRounds::Queued) => queued.push(confirmation),
            (Some(_), EarlyRounds::Dropped) => {}
        }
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
                    Task::Report(event) => {
                        if let LogEvent::Role(Role::Leader { .. }) = event {
                            self.queued = Some(Vec::new());
                        } else if let LogEvent::Committed(_) = event {
                            self.queued
                                .take()
                                .into_iter()
                                .flatten()
                                .for_each(|it| self.consensus.confirm(it));
                        }
                        return Ok(event);
                    }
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
