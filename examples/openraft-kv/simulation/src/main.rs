//! The simulator, with the service's store and its log on openraft.

use std::process::ExitCode;

use lessor::backend::RedbBackend;
use lessor::redb::Database;
use lessor_sim::host::{Testbed, member_name};
use openraft_kv::{Group, glue, values};

fn main() -> ExitCode {
    let testbed = Testbed::new()
        .on_tokio()
        .backend("values", |disk| RedbBackend::with_storage(disk).map(values::attach))
        .log("openraft", |seat| {
            let addresses = seat.members().map(|it| (it.0, format!("{}:7000", member_name(it))));
            let group = Group { id: seat.member().0, addresses: addresses.collect() };
            let database = Database::builder().create_with_backend(seat.file("raft.redb"))?;
            Ok(glue::open(group, database.into()).log)
        });
    lessor_sim::main(testbed)
}
