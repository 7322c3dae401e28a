//! Clients write new keys and read all of them. They check each response against what was acknowledged before the call,
//! at any member, so a second cluster shows as a missing key or a falling revision.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use lessor::Ttl;
use lessor::internal::simulation::ExecutorPlatform as _;
use lessor_etcd::proto::etcdserverpb::{PutRequest, RangeRequest};
use lessor_server::internal::embedded::Started;
use lessor_sim::internal::server::{KeyRange, Note, NoteKind};
use tokio::time::{sleep, timeout};

use super::machine::{Machine, Process};
use super::run::{Rule, lock};

/// Lua's JSON library keeps 14 digits.
const MAX_REVISION: i64 = 100_000_000_000_000;
const MARKER: &str = "key#";

pub(crate) type Keys = BTreeSet<u32>;

#[derive(Default)]
pub(crate) struct History {
    /// The acknowledged keys, less those that the operator has knowingly given up.
    pub(crate) keys: Keys,
    pub(crate) is_paused: bool,
    written: u32,
    revision: i64,
    token: u64,
}

/// Spawns a client that runs as long as the machine's current process.
pub(crate) fn spawn(machine: &Arc<Machine>) {
    let process = machine.process();
    let machine = machine.clone();
    tokio::spawn(async move {
        // Clients use their process's random numbers, so that their timing does not affect the operator's choices.
        let pause = || sleep(Duration::from_millis(process.platform.random() % 1_500));
        while process.run(pause()).await.is_some() {
            if !lock(&machine.run.history).is_paused {
                write_and_read(&machine).await;
            }
        }
    });
}

/// Writes a key and reads all keys. Returns `None` if the member does not serve.
pub(crate) async fn write_and_read(machine: &Arc<Machine>) -> Option<()> {
    let process = machine.process();
    let server = process.server()?;
    call(&process, async {
        if process.platform.random().is_multiple_of(2) {
            grant(machine, &server).await?;
        }
        put(machine, &server).await?;
        let expected = lock(&machine.run.history).keys.clone();
        let mut found = read(machine, &expected).await?;
        lock(&machine.run.history).keys.extend(&found);
        lock(&machine.served).append(&mut found);
        Some(())
    })
    .await
}

pub(crate) async fn read(machine: &Arc<Machine>, expected: &Keys) -> Option<Keys> {
    let process = machine.process();
    let node = process.server()?.node;
    let all = RangeRequest {
        key: vec![0],
        range_end: vec![0],
        keys_only: true,
        ..RangeRequest::default()
    };
    let response = call(&process, async { node.range(all).await.ok() }).await?;
    let found =
        Keys::from_iter(response.kvs.iter().filter_map(|pair| number(&pair.key[MARKER.len()..])));
    if let Some(first) = expected.difference(&found).next() {
        let lost = expected.difference(&found).count();
        let all = expected.len();
        let what = format!(
            "{machine} serves without {lost} of {all} acknowledged keys, first {MARKER}{first}"
        );
        return machine.run.fail_with(Rule::Complete, about(*first, NoteKind::Error, what)).await;
    }
    Some(found)
}

/// The keys whose writes are in these bytes of a file.
pub(crate) fn keys_in(bytes: &[u8]) -> Keys {
    String::from_utf8_lossy(bytes)
        .split(MARKER)
        .filter_map(|rest| number(rest.as_bytes()))
        .collect()
}

fn number(bytes: &[u8]) -> Option<u32> {
    str::from_utf8(bytes.get(..5)?).ok()?.parse().ok()
}

fn key(number: u32) -> String {
    format!("{MARKER}{number:05}")
}

/// A note about one key.
fn about(number: u32, kind: NoteKind, text: String) -> Note {
    Note { keys: vec![KeyRange::new(key(number).as_bytes(), b"")], ..Note::new(kind, text) }
}

async fn put(machine: &Machine, server: &Started) -> Option<()> {
    let (number, before) = {
        let mut history = lock(&machine.run.history);
        history.written += 1;
        (history.written, history.revision)
    };
    // The key is also the value, so that `keys_in` finds it even if a sector boundary splits one copy.
    let key = key(number);
    let put = PutRequest { key: key.clone().into(), value: key.into(), ..PutRequest::default() };
    let revision = server.node.put(put).await.ok()?.header?.revision;
    if !(before + 1..MAX_REVISION).contains(&revision) {
        let what = format!(
            "a put at {machine} gets revision {revision}; expected one above {before}, and below 10^14"
        );
        return machine.run.fail(Rule::Rising, what).await;
    }
    let what = format!("acknowledges {MARKER}{number} at revision {revision}");
    machine.note_write(&about(number, NoteKind::Write, what));
    let mut history = lock(&machine.run.history);
    history.revision = history.revision.max(revision);
    history.keys.insert(number);
    Some(())
}

async fn grant(machine: &Machine, server: &Started) -> Option<()> {
    let before = lock(&machine.run.history).token;
    let token = server.handle.grant(None, Ttl::from_secs(3_600)).await.ok()?.index.0;
    if token <= before {
        let what = format!("a grant at {machine} gets the fencing token {token}, after {before}");
        return machine.run.fail(Rule::Rising, what).await;
    }
    let mut history = lock(&machine.run.history);
    history.token = history.token.max(token);
    Some(())
}

async fn call<T>(process: &Process, work: impl Future<Output = Option<T>>) -> Option<T> {
    timeout(Duration::from_secs(3), process.run(work)).await.ok()??
}
