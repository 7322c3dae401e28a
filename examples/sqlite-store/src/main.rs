//! Runs an engine on the store. It puts leased values and revokes every other lease, and prints what is acknowledged.

use std::convert::Infallible;
use std::path::PathBuf;
use std::process::ExitCode;

use lessor::driver::{Driver, LocalLog, TokioRuntime};
use lessor::{Config, HostCommand, Ttl};
use sqlite_store::SqliteStore;

#[tokio::main(flavor = "current_thread")]
async fn main() -> ExitCode {
    let Err(error) = run().await;
    eprintln!("{error}");
    ExitCode::FAILURE
}

async fn run() -> Result<Infallible, Box<dyn std::error::Error>> {
    let path = PathBuf::from(std::env::args_os().nth(1).ok_or("usage: sqlite-store FILE")?);
    let store = SqliteStore::open(&path)?;
    let (leases, driver) =
        Driver::open(&Config::default(), TokioRuntime::new(), store, LocalLog::new()).await?;
    tokio::spawn(driver.run());
    loop {
        for is_kept in [true, false] {
            let id = leases.grant(None, Ttl::from_secs(86_400)).await?.id;
            let items = vec![id.to_string().into()];
            leases.host(HostCommand { lease: Some(id), items, payload: b"value".to_vec() }).await?;
            if is_kept {
                println!("kept {id}");
            } else {
                leases.revoke(id).await?;
                println!("revoked {id}");
            }
        }
    }
}
