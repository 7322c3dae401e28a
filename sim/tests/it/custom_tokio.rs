//! A custom host on tokio: its tasks, its sockets and its files.
#![expect(clippy::disallowed_methods, reason = "hosts use what the simulator's own code must not")]

use std::sync::{Arc, Mutex};
use std::time::Duration;

use lessor::MemberId;
use lessor::driver::Driver;
use lessor_sim::host::{Host, HostError, Seat, StorageBackend as _, Testbed, member_name};
use lessor_sim::record::report::Verdict;
use lessor_sim::scenario::Script;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::{TcpListener, TcpStream};
use tokio::time::sleep;

/// Beside its engine, member 1 counts its starts in two files, and fsyncs only one. It sends the counts to member 2.
#[derive(Clone, Default)]
struct Counter(Arc<Mutex<Vec<[u8; 2]>>>);

impl Host for Counter {
    async fn run(&self, mut seat: Seat) -> Result<(), HostError> {
        if seat.member() == MemberId(1) {
            let counts = [count(&seat, "synced", true)?, count(&seat, "unsynced", false)?];
            tokio::spawn(async move {
                sleep(Duration::from_secs(1)).await;
                let counts = tokio::task::spawn_blocking(move || counts).await.unwrap();
                let mut peer = TcpStream::connect((member_name(MemberId(2)), 7)).await.unwrap();
                peer.write_all(&counts).await.unwrap();
            });
        } else {
            let listener = TcpListener::bind("0.0.0.0:7").await?;
            let received = self.0.clone();
            tokio::spawn(async move {
                while let Ok((mut peer, _)) = listener.accept().await {
                    let counts = peer.read_u16().await.unwrap().to_be_bytes();
                    received.lock().unwrap().push(counts);
                }
            });
        }
        let backend = seat.open_backend().await?;
        let (handle, driver) =
            Driver::open(&seat.config(), seat.runtime(), backend, seat.log()?).await?;
        seat.serve(handle);
        Ok(driver.observe(seat.tap()).run().await?)
    }
}

fn count(seat: &Seat, name: &str, syncs: bool) -> std::io::Result<u8> {
    let file = seat.file(name);
    let lives = file.len()? + 1;
    file.set_len(lives)?;
    if syncs {
        file.sync_data()?;
    }
    Ok(lives.try_into().unwrap())
}

/// The member's first restart happens while its clock stands still.
#[test]
fn host_has_tasks_sockets_and_files() {
    let text = "schema = 2\nmembers = 3\nduration = '20s'\nhost = 'own'\nmay_miss = true\n\
        [[step]]\nat = '3s'\nkill = { member = 1 }\n\
        [[step]]\nat = '3500ms'\ndrift = { member = 1, ppm = -1000000, for = '1s' }\n\
        [[step]]\nat = '4s'\nrestart = { member = 1 }\n\
        [[step]]\nat = '8s'\ncrash = { member = 1, unsynced = 'drop' }\n\
        [[step]]\nat = '9s'\nrestart = { member = 1 }\n";
    let host = Counter::default();
    let scenario = Script::from_toml("lives.toml", text).unwrap();
    let testbed = Testbed::new().on_tokio().host("own", host.clone());
    let report = testbed.replay(&scenario);
    assert_eq!(report.verdict(), Verdict::Clean, "{report:#?}");
    assert_eq!(*host.0.lock().unwrap(), [[1, 1], [2, 2], [3, 1]]);
    assert_eq!(testbed.replay(&scenario).trace.hash(), report.trace.hash());
}
