//! Host commands: they change the host's tables in the same transaction as the leases, and return a reply.

use std::time::Duration;

use lessor::backend::{Backend, HostTables, RedbBackend};
use lessor::driver::Handle;
use lessor::{
    Config, Error, HostCommand, Instant, LeaseId, LogIndex, Member, Output, RangeDelete, StateAt,
};
use redb::{
    Database, ReadTransaction, ReadableDatabase, ReadableTable, TableDefinition, WriteTransaction,
};

use super::redb_backend::Store;

const TEXTS: TableDefinition<&[u8], &[u8]> = TableDefinition::new("texts");

/// A host that appends to the text under a key, and replies with the previous text.
pub(crate) struct Texts;

impl HostTables for Texts {
    fn apply(
        &mut self,
        write: &WriteTransaction,
        _: LogIndex,
        command: &HostCommand,
    ) -> Result<Vec<u8>, redb::Error> {
        let mut texts = write.open_table(TEXTS)?;
        let mut reply = Vec::new();
        for item in &command.items {
            let text = texts.get(item.key())?.map_or(Vec::new(), |text| text.value().to_vec());
            texts.insert(item.key(), &*[&*text, &*command.payload].concat())?;
            reply = text;
        }
        Ok(reply)
    }

    fn save(&mut self, read: &ReadTransaction) -> Result<Vec<u8>, redb::Error> {
        Ok(serde_json::to_vec(&rows(read)).unwrap())
    }

    fn restore(&mut self, write: &WriteTransaction, saved: &[u8]) -> Result<(), redb::Error> {
        write.delete_table(TEXTS)?;
        let mut texts = write.open_table(TEXTS)?;
        let saved: Vec<(String, String)> = serde_json::from_slice(saved).unwrap_or_default();
        for (key, text) in saved {
            texts.insert(key.as_bytes(), text.as_bytes())?;
        }
        Ok(())
    }
}

fn rows(read: &ReadTransaction) -> Vec<(String, String)> {
    let Ok(texts) = read.open_table(TEXTS) else { return Vec::new() };
    let text = |bytes: &[u8]| String::from_utf8(bytes.to_vec()).unwrap();
    let rows = texts.iter().unwrap().map(Result::unwrap);
    rows.map(|(key, value)| (text(key.value()), text(value.value()))).collect()
}

fn texts(database: &Database) -> Vec<(String, String)> {
    rows(&database.begin_read().unwrap())
}

fn delete(write: &WriteTransaction, delete: &RangeDelete) -> Result<(), String> {
    let mut texts = write.open_table(TEXTS).map_err(|error| error.to_string())?;
    for item in &delete.items {
        texts.remove(item.key()).map_err(|error| error.to_string())?;
    }
    Ok(())
}

fn command(lease: Option<LeaseId>, key: &str, payload: &str) -> HostCommand {
    HostCommand { lease, items: vec![key.into()], payload: payload.into() }
}

async fn run(store: RedbBackend) -> Handle {
    lessor::open_store(store, Config::default()).await.unwrap()
}

#[tokio::test]
async fn atomic_put_with_lease() {
    let store = Store::new();
    let backend = store.open().host_tables(Texts).range_deleter(delete);
    let database = backend.database();
    let leases = run(backend).await;
    let ttl = Duration::from_secs(86_400);
    let [one, other] =
        [leases.grant(None, ttl).await.unwrap(), leases.grant(None, ttl).await.unwrap()];

    let put = leases.host(command(Some(one.id), "web", "a")).await.unwrap();
    assert!(put.index > other.index && put.reply.is_empty());
    let put = leases.host(command(Some(other.id), "web", "b")).await.unwrap();
    assert_eq!(put.reply, b"a", "the reply to this command, and not to the one before");
    assert_eq!(leases.lease_of("web").await, Ok(Some(other.id)), "it has moved");
    leases.host(command(None, "free", "c")).await.unwrap();
    assert_eq!(leases.lease_of("free").await, Ok(None));

    leases.revoke(one.id).await.unwrap();
    let refused = leases.host(command(Some(one.id), "web", "d")).await.unwrap_err();
    assert_eq!(refused.refusal(), Some(Error::LeaseNotFound));
    let row = |key: &str, text: &str| (key.to_owned(), text.to_owned());
    assert_eq!(texts(&database), [row("free", "c"), row("web", "ab")], "refused as a whole");
    leases.revoke(other.id).await.unwrap();
    assert_eq!(texts(&database), [row("free", "c")]);
    leases.stop().await.unwrap();
}

#[tokio::test]
async fn snapshot_includes_host_state() {
    let ahead = Store::new();
    let behind = Store::new();
    let leases = run(ahead.open().host_tables(Texts).range_deleter(delete)).await;
    let id = leases.grant(None, Duration::from_secs(86_400)).await.unwrap().id;
    leases.host(command(Some(id), "web", "a")).await.unwrap();
    leases.stop().await.unwrap();
    let state = ahead.open().host_tables(Texts).whole_state().unwrap();

    let mut store = behind.open().host_tables(Texts).range_deleter(delete);
    let mut member = Member::new(&Config::default(), &StateAt::default()).unwrap();
    let mut install = |state: &StateAt, store: &mut RedbBackend| {
        member.handle_installed(Instant::ZERO, state).unwrap();
        let Some(Output::Commit(transaction)) = member.poll_output() else { panic!("it commits") };
        member.handle_persisted(Instant::ZERO, transaction.applied);
        store.commit(transaction).unwrap();
        assert_eq!(store.whole_state().unwrap(), *state);
    };
    install(&state, &mut store);
    assert_eq!(texts(&store.database()), [("web".to_owned(), "a".to_owned())]);
    // The snapshot of a host that has since deleted everything.
    let host = b"[]".to_vec();
    install(&StateAt { applied: state.applied.next(), host, ..StateAt::default() }, &mut store);
}

#[tokio::test]
async fn store_without_tables_reports_error() {
    let store = Store::new();
    let leases = run(store.open()).await;
    let failed = leases.host(command(None, "web", "a")).await.unwrap_err().to_string();
    assert!(failed.contains("open the store with `RedbBackend::host_tables`"), "{failed}");
}

/// Otherwise a command could see a key on this member that all others have deleted.
#[tokio::test]
async fn failed_table_delete_stops_engine() {
    let refuse = |_: &WriteTransaction, _: &RangeDelete| Err("it is refused".to_owned());
    let store = Store::new();
    let leases = run(store.open().host_tables(Texts).range_deleter(refuse)).await;
    let id = leases.grant(None, Duration::from_secs(86_400)).await.unwrap().id;
    leases.host(command(Some(id), "web", "a")).await.unwrap();
    let failed = leases.revoke(id).await.unwrap_err().to_string();
    assert!(failed.contains("the keys of a lease cannot be deleted: it is refused"), "{failed}");
}
