//! One member, with a line protocol for its clients. It has no authentication, so keep it on loopback.

use std::path::Path;
use std::process::ExitCode;
use std::sync::Arc;

use lessor::backend::RedbBackend;
use lessor::driver::{Driver, Handle, TokioRuntime};
use lessor::redb::Database;
use lessor::{Config, Ttl};
use openraft_kv::values::{self, Put};
use openraft_kv::{Error, Group, glue};
use tokio::io::{AsyncBufReadExt as _, AsyncWriteExt as _, BufReader};
use tokio::net::{TcpListener, TcpStream};

const USAGE: &str = "usage: openraft-kv ID DIRECTORY CLIENT-ADDRESS RAFT-ADDRESS...\n\
    The Raft addresses are those of the members 1, 2, and so on.";
const COMMANDS: &str = "use: grant SECONDS | renew LEASE | revoke LEASE | get KEY | put KEY VALUE [LEASE] | \
    create KEY VALUE [LEASE] | lock NAME LEASE | unlock NAME LEASE";

#[tokio::main(flavor = "current_thread")]
async fn main() -> ExitCode {
    let Err(error) = run(&Vec::from_iter(std::env::args().skip(1))).await else {
        return ExitCode::SUCCESS;
    };
    eprintln!("{error}");
    ExitCode::FAILURE
}

async fn run(arguments: &[String]) -> Result<(), Error> {
    let [id, directory, address, members @ ..] = arguments else { return Err(USAGE.into()) };
    let group = Group {
        id: id.parse().map_err(|_| USAGE)?,
        addresses: (1..).zip(members.to_vec()).collect(),
    };
    if !group.addresses.contains_key(&group.id) {
        return Err(USAGE.into());
    }
    let directory = Path::new(directory);
    std::fs::create_dir_all(directory)?;
    let store = values::attach(RedbBackend::open(directory.join("state.redb"))?);
    let log = glue::open(group, Database::create(directory.join("raft.redb"))?.into()).log;
    let database = store.database();
    let (leases, driver) =
        Driver::open(&Config::default(), TokioRuntime::new(), store, log).await?;
    let listener = TcpListener::bind(address).await;
    let listener = listener.map_err(|error| format!("cannot listen on {address}: {error}"))?;
    let mut engine = tokio::spawn(driver.run());
    loop {
        tokio::select! {
            ended = &mut engine => return Ok(ended??),
            accepted = listener.accept() => tokio::spawn(serve(accepted?.0, leases.clone(), database.clone())),
        };
    }
}

async fn serve(stream: TcpStream, leases: Handle, database: Arc<Database>) -> Result<(), Error> {
    let mut lines = BufReader::new(stream).lines();
    while let Some(line) = lines.next_line().await? {
        let response = match execute(&line, &leases, &database).await {
            Ok(result) => format!("ok {result}"),
            Err(error) => format!("error {error}"),
        };
        lines.get_mut().write_all(format!("{}\n", response.trim_end()).as_bytes()).await?;
    }
    Ok(())
}

async fn execute(line: &str, leases: &Handle, database: &Database) -> Result<String, Error> {
    let lock = |name| [format!("lock/{name}")];
    Ok(match Vec::from_iter(line.split_whitespace())[..] {
        ["grant", seconds] => {
            leases.grant(None, Ttl::from_secs(seconds.parse()?)).await?.id.to_string()
        }
        ["renew", lease] => leases.renew(lease.parse()?).await?.to_string(),
        ["revoke", lease] => leases.revoke(lease.parse()?).await.map(|_| String::new())?,
        // The index is a fencing token.
        ["lock", name, lease] => leases.claim(lease.parse()?, lock(name)).await?.0.to_string(),
        ["unlock", name, lease] => {
            leases.detach(lease.parse()?, lock(name)).await.map(|_| String::new())?
        }
        [verb @ ("put" | "create"), key, value, ref lease @ ..] if lease.len() < 2 => {
            let put = Put { key: key.into(), value: value.into(), if_absent: verb == "create" };
            let lease = lease.first().map(|it| it.parse()).transpose()?;
            let reply = leases.host(put.into_command(lease)).await?.reply;
            if reply != values::WRITTEN {
                return Err(String::from_utf8(reply)?.into());
            }
            String::new()
        }
        ["get", key] => {
            // `lease_of` returns after a ReadIndex round, so the read sees every write that was acknowledged before.
            leases.lease_of(key).await?;
            values::get(database, key)?.ok_or("not found")?
        }
        _ => return Err(COMMANDS.into()),
    })
}
