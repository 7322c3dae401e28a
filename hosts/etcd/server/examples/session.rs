//! Holds a session until it is lost, for `just consumers sessions`: `session TTL_SECONDS NATIVE_ADDRESS…`.

use std::error::Error;
use std::time::Duration;

use lessor::concurrency::Session;

#[tokio::main(flavor = "current_thread")]
async fn main() -> Result<(), Box<dyn Error>> {
    let mut args = std::env::args().skip(1);
    let seconds = args.next().ok_or("usage: session TTL_SECONDS NATIVE_ADDRESS…")?;
    let ttl = Duration::from_secs(seconds.parse()?);
    let leases = lessor_raft::connect(args).await?;
    let session = Session::new(&leases, ttl).await?;
    while session.is_valid() {
        // The lines are a TTL apart, so each after the first proves a renew.
        println!("valid");
        tokio::time::timeout(ttl, session.lost()).await.ok();
    }
    println!("lost: {}", session.lost().await);
    Ok(())
}
