//! The machines of a cluster, and the commands that an operator has for them. Any command may be interrupted, and is then
//! repeated.

use std::sync::Arc;
use std::time::Duration;

use lessor::{LogIndex, MemberId};
use lessor_raft::internal::{Advice, Platform as _, Recovery};
use lessor_raft::{Admin, OpenError, Roster, Security};
use tokio::time::sleep;

use super::client::{self, Keys};
use super::damage::{FORCED, STORE};
use super::etcdctl::save_snapshot;
use super::grpc::{CLIENT_PORT, NATIVE_PORT};
use super::machine::Machine;
use super::run::{Rule, Run, lock};

const BACKUP: &str = "/backup/lessor.redb";
const BACKUP_JOURNAL: &str = "/backup/lessor.redb.journal";

pub(crate) struct Cluster {
    pub(crate) run: Arc<Run>,
    pub(crate) members: Vec<Arc<Machine>>,
    pub(crate) backups: Vec<Backup>,
    pub(crate) requires_all_founders: bool,
    pub(crate) lock_ttl: Duration,
    token: &'static str,
    /// A bystander cluster has no clients, because all clients check the same history.
    pub(crate) is_bystander: bool,
    /// Where the operator's commands run.
    pub(crate) console: Arc<Machine>,
}

/// A backup, or the files of a stopped member.
#[derive(Clone)]
pub(crate) struct Backup {
    pub(crate) name: String,
    pub(crate) store: Option<Vec<u8>>,
    pub(crate) journal: Option<Vec<u8>>,
    /// The keys that the backup must contain.
    pub(crate) keys: Keys,
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Start {
    Usual,
    WithoutToken,
    Existing,
    Alone,
    AloneWithoutToken,
    Forced,
    Salvaged,
}

impl Cluster {
    pub(crate) fn new(run: &Arc<Run>) -> Self {
        let machine = |name: &&str| Machine::new(run, name, format!("{name}:2380"));
        let size = match ["five-members", "three-members"].map(|name| run.setting(name)) {
            [Some(_), _] => 5,
            [_, Some(_)] => 3,
            _ => 1,
        };
        let members = ["a", "b", "c", "d", "e"][..size].iter().map(machine).collect();
        let requires_all_founders = run.one_in(2);
        let token = run.pick(&["leases", "west"]);
        let console = machine(&"console");
        console.new_process();
        Self {
            run: run.clone(),
            members,
            backups: Vec::new(),
            requires_all_founders,
            lock_ttl: Duration::from_secs(run.setting("recoveries-wait").map_or(0, |_| 3)),
            token,
            is_bystander: false,
            console,
        }
    }

    /// A bystander with the same names and token, on machines of its own.
    pub(crate) fn namesake(&self, prefix: &str) -> Self {
        let machine = |it: &Arc<Machine>| {
            Machine::new(&self.run, &it.name, format!("{prefix}-{}", it.address))
        };
        Self {
            run: self.run.clone(),
            members: self.members.iter().map(machine).collect(),
            backups: Vec::new(),
            is_bystander: true,
            console: self.console.clone(),
            ..*self
        }
    }

    pub(crate) fn others(&self, machine: &Machine) -> Vec<Arc<Machine>> {
        self.run.shuffled(&self.members).into_iter().filter(|it| it.name != machine.name).collect()
    }

    /// Starts a server, and a client of it.
    pub(crate) fn spawn(&self, machine: &Arc<Machine>, start: Start) {
        machine.start_server(self.flags(machine, start));
        if !self.is_bystander {
            client::spawn(machine);
        }
    }

    /// Starts a server. Returns when it has opened its store, or with its error if it refuses to start.
    pub(crate) async fn start(
        &self,
        machine: &Arc<Machine>,
        mut start: Start,
    ) -> Result<(), String> {
        // If the marker already exists, a refusal of a repeated `--force-new-cluster` does not mean that this start has
        // forced the cluster.
        let was_forced = lock(&machine.disk).get(FORCED).is_some();
        loop {
            self.spawn(machine, start);
            let process = machine.process();
            // A forced start rewrites the store in its first steps, so those get further faults.
            if matches!(start, Start::Forced | Start::Salvaged)
                && self.run.setting("interrupted-forces").is_some()
                && self.run.one_in(2)
            {
                machine.arm(10);
            } else if self.run.interrupts() {
                machine.arm(40);
            }
            let is_decided =
                async || (process.has_ended() || process.server().is_some()).then_some(());
            self.run
                .eventually(Rule::Recoverable, format!("{machine} to start or exit"), is_decided)
                .await;
            self.run.wait_up_to(200).await;
            match process.error() {
                _ if process.disarm() => {}
                _ if process.advises(&Advice::StopForcing) && !was_forced => {
                    start = Start::Alone;
                }
                _ if process.advises(&Advice::Delete(FORCED.into())) => {
                    lock(&machine.disk).put(FORCED, None);
                }
                error => return error.map_or(Ok(()), Err),
            }
        }
    }

    pub(crate) async fn must_start(&self, machine: &Arc<Machine>, start: Start) {
        if let Err(error) = self.start(machine, start).await {
            self.run
                .fail::<()>(Rule::Recoverable, format!("{machine} refuses to start: {error}"))
                .await;
        }
    }

    pub(crate) async fn crash(&self, machine: &Arc<Machine>) {
        match self.run.below(7) {
            0 => machine.terminate().await,
            1..4 => machine.process().kill(),
            _ => machine.process().cut_power(),
        }
    }

    pub(crate) async fn serves(&self, machine: &Arc<Machine>) -> Option<()> {
        if self.is_bystander {
            client::read(machine, &Keys::new()).await.map(drop)
        } else {
            client::write_and_read(machine).await
        }
    }

    pub(crate) async fn must_exit(&self, machine: &Arc<Machine>, advice: &Advice) {
        let has_exited = async || machine.process().advises(advice).then_some(());
        self.run
            .eventually(Rule::Single, format!("{machine} to exit with {advice:?}"), has_exited)
            .await;
    }

    pub(crate) async fn must_serve(&self, machine: &Arc<Machine>) {
        let serves = async || self.serves(machine).await;
        self.run.eventually(Rule::Recoverable, format!("{machine} to serve"), serves).await;
    }

    /// The roster of the leader.
    pub(crate) async fn roster(&self) -> Roster {
        self.at_leader("a leader", async |leader| leader.roster().await.ok()).await
    }

    /// Adds a running member whose data directory was empty.
    pub(crate) async fn add(&self, machine: &Machine) {
        let add = async |leader: Admin| {
            leader.add(self.admin(machine).roster().await.ok()?.member).await.ok()
        };
        self.at_leader(&format!("`member add` of {machine} to succeed"), add).await;
        machine.note("is added");
    }

    pub(crate) async fn remove(&self, machine: &Machine, id: MemberId) {
        let remove = async |leader: Admin| leader.remove(id).await.ok();
        self.at_leader(&format!("`member remove` of {machine} to succeed"), remove).await;
        machine.note("is removed");
    }

    /// Takes a backup as `lessor-raft` or `etcdctl` does, and restores it on a spare machine.
    pub(crate) async fn back_up(&mut self, machine: &Arc<Machine>) -> Result<(), String> {
        let keys = lock(&machine.served).clone();
        let process = machine.process();
        let name = format!("backup {}", self.backups.len() + 1);
        let (at, saved) = match process.server().filter(|_| self.run.one_in(2)) {
            Some(_) if self.run.one_in(2) => {
                let file = save_snapshot(machine).await.map_err(|status| status.message().into());
                let write = |file: Vec<u8>| {
                    lock(&machine.disk).put(BACKUP, Some(&file));
                };
                (machine, file.map(write))
            }
            Some(server) => {
                let saved = process
                    .run(server.backups.expect("it has opened its store").save(BACKUP.into()))
                    .await;
                (machine, saved.unwrap_or(Err("it has ended".into())).map(drop))
            }
            None => (
                &self.console,
                self.admin(machine).backup(BACKUP).await.map(drop).map_err(Into::into),
            ),
        };
        self.console.process().cut_power();
        self.console.new_process();
        let store = lock(&at.disk).get(BACKUP);
        lock(&at.disk).put(BACKUP, None);
        saved
            .map_err(|error| error.to_string())
            .inspect_err(|error| machine.note(format_args!("refuses a backup: {error}")))?;
        // Logging the CRC makes a replay compare the stored bytes too.
        let mut crc = flate2::Crc::new();
        crc.update(store.as_deref().unwrap_or_default());
        machine.note(format_args!(
            "gives {name} (CRC {:08x}), which must have {} keys",
            crc.sum(),
            keys.len()
        ));
        let mut backup = Backup { name, store, journal: None, keys };
        backup.keys = self.verify(&backup).await;
        self.backups.push(backup);
        Ok(())
    }

    /// `lessor-raft restore`, into an empty data directory.
    pub(crate) fn restore(&self, backup: &Backup, machine: &Arc<Machine>) -> Result<(), String> {
        self.run_tool(machine, &format!("restore of {}", backup.name), |recovery| {
            lock(&machine.disk).clear();
            lock(&machine.served).clear();
            lock(&machine.disk).put(BACKUP, backup.store.as_deref());
            lock(&machine.disk).put(BACKUP_JOURNAL, backup.journal.as_deref());
            recovery.restore(BACKUP.as_ref(), STORE.as_ref(), |store| store).map(drop)
        })?;
        lock(&machine.disk).put(BACKUP, None);
        Ok(())
    }

    pub(crate) async fn must_restore(&self, backup: &Backup, machine: &Arc<Machine>) {
        if let Err(error) = self.restore(backup, machine) {
            self.run
                .fail::<()>(
                    Rule::Recoverable,
                    format!("{} cannot be restored: {error}", backup.name),
                )
                .await;
        }
        // The next command reads a later time, unless a script runs them all at once.
        sleep(Duration::from_millis(self.run.pick(&[0, 1, 900]))).await;
    }

    /// `lessor-raft leave`.
    pub(crate) fn leave(&self, machine: &Arc<Machine>, salvages: bool) -> Result<(), String> {
        self.run_tool(machine, if salvages { "leave --salvage" } else { "leave" }, |recovery| {
            Recovery { salvages, ..recovery }.leave(STORE.as_ref(), |store| store).map(drop)
        })
    }

    /// `lessor-raft resume`.
    pub(crate) fn resume(&self, machine: &Arc<Machine>, was_rehearsal: bool) -> Result<(), String> {
        let name = if was_rehearsal { "resume --after-rehearsal" } else { "resume" };
        self.run_tool(machine, name, |it| it.resume(STORE.as_ref(), was_rehearsal).map(drop))
    }

    pub(crate) fn run_tool<T>(
        &self,
        machine: &Arc<Machine>,
        name: &str,
        tool: impl Fn(Recovery) -> Result<T, OpenError>,
    ) -> Result<T, String> {
        loop {
            machine.note(format_args!("runs lessor-raft {name}"));
            let process = machine.new_process();
            if self.run.interrupts() {
                machine.arm(20);
            }
            let min_index = LogIndex(process.platform.unix_micros());
            let result =
                tool(Recovery { files: process.platform.files(), min_index, salvages: false });
            if process.disarm() && (result.is_err() || process.has_ended()) {
                continue;
            }
            if self.run.one_in(3) {
                process.cut_power();
            } else {
                process.end();
            }
            return result
                .map_err(|error| error.to_string())
                .inspect_err(|error| machine.note(format_args!("is told: {error}")));
        }
    }

    async fn verify(&self, backup: &Backup) -> Keys {
        let spare = Machine::new(&self.run, "spare", "spare:2380".into());
        self.must_restore(backup, &spare).await;
        // The other machines wait for the spare, so it has a short heartbeat interval, and no holders to wait for.
        let flags = self.flags_with(&spare, Start::AloneWithoutToken, Duration::ZERO);
        let process = spare.start_server(flags + " --heartbeat-interval 10");
        let read = async || client::read(&spare, &backup.keys).await;
        let keys =
            self.run.eventually(Rule::Recoverable, "the restored backup to serve", read).await;
        let status = async || self.admin(&spare).status().await.ok();
        self.run
            .eventually(Rule::Recoverable, "the restored backup to have its token", status)
            .await;
        process.end();
        keys
    }

    pub(crate) fn flags(&self, machine: &Arc<Machine>, start: Start) -> String {
        self.flags_with(machine, start, self.lock_ttl)
    }

    fn flags_with(&self, machine: &Arc<Machine>, start: Start, lock_ttl: Duration) -> String {
        let alone = std::slice::from_ref(machine);
        let (how, members, extra) = match start {
            Start::Usual => ("", &self.members[..], ""),
            Start::WithoutToken => (" without its token", &self.members[..], ""),
            Start::Existing => ("", &self.members[..], " --initial-cluster-state existing"),
            Start::Alone => (" alone", alone, ""),
            Start::AloneWithoutToken => (" alone, without its token", alone, ""),
            Start::Forced => (" alone", alone, " --force-new-cluster=true"),
            Start::Salvaged => (" alone", alone, " --force-new-cluster=true --salvage=true"),
        };
        machine.note(format_args!("starts{how}{extra}"));
        let members = members.iter().map(|it| if it.name == machine.name { machine } else { it });
        let list = Vec::from_iter(members.map(|it| format!("{}=http://{}", it.name, it.address)))
            .join(",");
        let token = (!matches!(start, Start::WithoutToken | Start::AloneWithoutToken))
            .then(|| format!("--initial-cluster-token {}", self.token));
        format!(
            "--name {} --data-dir /data --allow-insecure=true --enable-admin-api=true \
            --listen-client-urls http://{machine}:{CLIENT_PORT} --listen-native-url http://{machine}:{NATIVE_PORT} \
            --initial-cluster {list} --lock-ttl {}s {} {}{extra}",
            machine.name,
            lock_ttl.as_secs(),
            if self.requires_all_founders { "" } else { "--require-all-founders=false" },
            token.unwrap_or_default()
        )
    }

    async fn at_leader<T>(&self, what: &str, call: impl AsyncFn(Admin) -> Option<T>) -> T {
        let attempt = async || {
            let machine = self.run.pick(&self.members);
            let admin = self.admin(&machine);
            admin.status().await.ok().filter(|status| status.leader == Some(status.member))?;
            call(admin).await
        };
        self.run.eventually(Rule::Recoverable, what, attempt).await
    }

    fn admin(&self, machine: &Machine) -> Admin {
        Admin::new(&Security::None, self.token, MemberId(0), &machine.address)
            .with_platform(Arc::new(self.console.process().platform.clone()))
    }
}

impl Drop for Cluster {
    /// A bystander must not outlive its episode.
    fn drop(&mut self) {
        self.members.iter().for_each(|machine| machine.process().end());
    }
}
