//! Runs two services and a router against the given URLs, and ends the leader to show a failover.

use std::collections::BTreeSet;

use discovery::{Error, discover, options, serve};
use etcd_client::Client;
use tokio::sync::watch;

#[tokio::main(flavor = "current_thread")]
async fn main() -> Result<(), Error> {
    let urls = Vec::from_iter(std::env::args().skip(1));
    if urls.is_empty() {
        return Err("usage: discovery URL…, such as http://127.0.0.1:2379".into());
    }
    let etcd = Client::connect(urls, Some(options())).await?;
    let (routes, mut routed) = watch::channel(BTreeSet::new());
    let (leader, mut led) = watch::channel("");
    tokio::spawn(discover(etcd.clone(), move |services| {
        drop(routes.send_replace(services.clone()))
    }));
    let start = |name: &'static str| {
        let leader = leader.clone();
        tokio::spawn(serve(etcd.clone(), name, move |_, _| _ = leader.send_replace(name)))
    };

    let first = start("a");
    led.wait_for(|name| *name == "a").await?;
    start("b");
    println!("a leads; routes: {:?}", *routed.wait_for(|routes| routes.len() == 2).await?);
    first.abort();
    led.wait_for(|name| *name == "b").await?;
    println!("b leads; routes: {:?}", *routed.wait_for(|routes| routes.len() == 1).await?);
    Ok(())
}
