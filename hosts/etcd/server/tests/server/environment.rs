//! A member on a machine whose disk, files or log output misbehave.
#![cfg(target_os = "linux")]

use std::fs;
use std::process::Stdio;
use std::time::Duration;

use lessor::MemberId;
use lessor_raft::{Admin, Security};
use test_support::ports::free_address;

use crate::cluster::{member, put};
use crate::process::{Server, command, eventually, on_small_disk, served, within};
use crate::recovery::file;

#[tokio::test]
async fn disk_fills_after_a_write() {
    let mut server = member(1, &[free_address()], "--heartbeat-interval 50");
    let Some(command) = on_small_disk(server.directory.path(), "true").await else { return };
    server.spawn_with(command).ready().await;
    let lease = served(async || server.client.grant(86_400).await).await.unwrap();
    put(&server, "a", &"x".repeat(100_000), 0).await;
    fs::write(format!("/proc/{}/cwd/filler", server.process_id()), vec![0; 256 << 20]).unwrap_err();
    // An idle member would checkpoint after 30 ticks.
    tokio::time::sleep(Duration::from_secs(3)).await;
    assert_eq!(server.times_logged("No space left"), 0);
    assert_eq!(server.client.count("a").await, 1);
    served(async || server.client.renew(lease).await).await.unwrap();
}

#[tokio::test]
async fn unreadable_marker_is_an_error() {
    let mut server = Server::start("--data-dir .").await;
    server.signal("TERM").await;
    std::os::unix::fs::symlink("joining", file(&server, "joining")).unwrap();
    assert!(server.spawn().logged("cannot look for").await.contains("joining"));
    assert_eq!(server.exit().await.code(), Some(1));
    fs::remove_file(file(&server, "joining")).unwrap();
    server.spawn().ready().await;
}

#[tokio::test]
async fn unread_log_is_dropped() {
    let peers = [free_address()];
    let server = member(1, &peers, "");
    let mut command = command(server.directory.path());
    let mut child = command.args(&server.arguments).stderr(Stdio::piped()).spawn().unwrap();
    let status = async |group: &str| {
        Admin::new(&Security::None, group, MemberId(1), &peers[0]).status().await
    };
    eventually(async || status("leases").await.is_ok()).await;
    let has_dropped_none = async || {
        server
            .http("GET /metrics", "")
            .await
            .1
            .contains("lessor_server_dropped_log_lines_total 0\n")
    };
    assert!(has_dropped_none().await);
    // Each refusal with a new reason is logged.
    let mut groups = 0..20_000;
    while has_dropped_none().await {
        assert!(!groups.is_empty(), "no line was dropped");
        for group in groups.by_ref().take(500) {
            status(&format!("{group:500}")).await.unwrap_err();
        }
    }
    assert_eq!(server.http("GET /livez", "").await.0, 200);
    put(&server, "a", "", 0).await;
    let id = child.id().unwrap().to_string();
    test_support::machine::signal("TERM", &id);
    assert!(within(child.wait()).await.unwrap().code().is_some());
}
