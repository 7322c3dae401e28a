//! Members as real processes, behind proxies and on disks that fail.
//!
//! `LESSOR_RAFT_RELEASED` names a member built from an earlier release; `just upgrade` builds one.

#![expect(clippy::disallowed_methods, reason = "real processes in real time")]

mod cluster;
mod member;
mod network;
mod torture;
mod trials;
mod upgrade;
mod workload;

/// Not a test but the entry point of a member: it does nothing unless a cluster has started it.
#[tokio::test(flavor = "multi_thread")]
async fn member_process() {
    member::run().await;
}

fn number(variable: &str) -> Option<u64> {
    std::env::var(variable).ok().map(|text| text.parse().unwrap())
}
