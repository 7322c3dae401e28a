//! TCP faults, as clients see them.

use std::time::Duration;

use lessor_sim::Simulation;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::time::sleep;

use super::{SECOND, replay};

/// Injects a fault at 5 s. Checks whether a remote client's write of 4 KB at 5.5 s succeeds, and how long it takes.
#[track_caller]
fn assert_write(members: u8, fault: &str, holds: fn(bool, Duration) -> bool) {
    let directory = tempfile::tempdir().unwrap();
    let text = format!(
        "schema = 2\nmembers = {members}\nduration = '15s'\nforwards = true\n[log]\nname = 'raft'\n\
         [[step]]\nat = '5s'\ninject = {{ member = 1, {fault} }}"
    );
    std::fs::write(directory.path().join("fault.toml"), text).unwrap();
    Simulation::new(|| None)
        .client("a", async |client| {
            let lease = client.handle().grant(None, lessor::Ttl::from_secs(60)).await?.id;
            sleep(11 * SECOND / 2 - client.elapsed()).await;
            let start = client.elapsed();
            let key = "k".repeat(4_000);
            let is_ok = client.handle().attach(lease, [key.as_str()]).await.is_ok();
            client.state(|write| *write = Some((is_ok, client.elapsed() - start)));
            Ok(())
        })
        .finally(fault, move |write| write.is_some_and(|(is_ok, took)| holds(is_ok, took)))
        .seeds(0..0)
        .regressions(directory.path())
        .run();
}

#[test]
fn throttle_slows_remote_client() {
    assert_write(1, "fault = 'throttle', bytes_per_second = 1000000", |is_ok, took| {
        is_ok && took < SECOND / 4
    });
    assert_write(1, "fault = 'throttle', bytes_per_second = 4000", |is_ok, took| {
        is_ok && took > SECOND
    });
}

#[test]
fn cut_off_from_only_member() {
    let fault = "fault = 'client', action = 'cut-off', from = 1, lasts = '1s'";
    assert_write(1, fault, |is_ok, took| is_ok && took > SECOND / 4);
}

#[test]
fn close_fails_blocked_writer() {
    let simulation = Simulation::new(|| None)
        .client("server", async |client| {
            let mut stream = client.listen(7)?.accept().await?;
            stream.read_u8().await?;
            sleep(3 * SECOND).await;
            Ok(())
        })
        .client("client", async |client| {
            sleep(SECOND).await;
            let mut stream = client.connect("server", 7).await?;
            stream.write_all(&vec![0; 1 << 20]).await.unwrap_err();
            client.state(|failed_at| *failed_at = Some(client.elapsed().as_secs()));
            Ok(())
        });
    replay(simulation.finally("fails at the close", |at| *at == Some(4)), &[]).unwrap();
}

#[test]
fn response_follows_shutdown() {
    let simulation = Simulation::new(|| 0)
        .client("server", async |client| {
            let mut stream = client.listen(7)?.accept().await?;
            let mut request = Vec::new();
            stream.read_to_end(&mut request).await?;
            Ok(stream.write_all(&request).await?)
        })
        .client("client", async |client| {
            sleep(SECOND).await;
            let mut stream = client.connect("server", 7).await?;
            stream.write_all(&vec![0; 1 << 20]).await?;
            stream.shutdown().await?;
            let count = stream.read_to_end(&mut Vec::new()).await?;
            client.state(|echoed| *echoed = count);
            Ok(())
        });
    replay(simulation.finally("all is echoed", |count| *count == 1 << 20), &[]).unwrap();
}

#[test]
fn delay_holds_the_response_of_one_call() {
    let simulation = Simulation::new(Vec::new).client("a", async |client| {
        sleep(5 * SECOND).await;
        let lease = client.handle().grant(None, lessor::Ttl::from_secs(60)).await?.id;
        client.state(|ends| ends.push(client.elapsed().as_secs()));
        client.handle().renew(lease).await?;
        client.state(|ends| ends.push(client.elapsed().as_secs()));
        Ok(())
    });
    let fault = "action = 'delay', lasts = '1200ms', on = 'response', call = 'renew'";
    replay(simulation.finally("only the renew is late", |ends| *ends == [5, 6]), &[("1s", fault)])
        .unwrap();
}
