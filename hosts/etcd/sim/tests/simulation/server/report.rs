//! What a failure of the model shows.

use lessor_etcd::internal::store::command::Kind;
use lessor_etcd::proto::etcdserverpb::{PutRequest, RangeRequest};

use super::client::Client;
use super::connection::Connection;
use super::property::Property::Linearizable;
use super::*;

#[test]
fn evidence_has_results_and_revisions() {
    front::preload();
    let directory = tempfile::tempdir().unwrap();
    let scenario = "schema = 4\nmembers = 1\nduration = '9s'\nstore = 'application'\n[log]\nname = 'raft'\n\
                    [[step]]\nat = '0s'\nawait-leader = {}\n";
    std::fs::write(directory.path().join("quiet.toml"), scenario).unwrap();
    let failure = Simulation::new(State::new)
        .servers_with_state(with_tables, program::open)
        .clients(["idle-1", "idle-2"], async |_| Ok(()))
        .client("reader", async |it| {
            let client = Client::new(it);
            // Without faults, the servers inject no errors either.
            client.model(|model| model.is_calm = true);
            let connection = Connection::open(&client, client.member()).await;
            let command = PutRequest { key: "a".into(), ..PutRequest::default() };
            client.model(|model| model.permit(&model::Permit::of(&Kind::Put(command.clone()))));
            connection.api.put(command).await?;
            let range =
                connection.api.range(RangeRequest { key: "a".into(), ..Default::default() });
            let found = Some(range.await?.kvs.pop());
            client.check(|_| Linearizable.require(false, || format!("got {found:?}")));
            Ok(())
        })
        .property("Linearizable", |state| {
            lock(&state.model).broken.as_ref().map(Violation::to_note)
        })
        .seeds(0..0)
        .regressions(directory.path())
        .try_run();
    let text = failure.unwrap_err().to_string();
    for part in [
        "got (key \"a\", create_revision 2, mod_revision 2, version 1)",
        "etcd applies revision 2: put a",
        "reader: Put a at member-1: revision 2",
        "reader: Range a at member-1: a, revision 2",
    ] {
        assert!(text.contains(part), "{part}: {text}");
    }
    assert!(!text.contains("idle-"), "{text}");
}
