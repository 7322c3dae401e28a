//! A client's own sockets and name lookups.
#![expect(
    clippy::disallowed_methods,
    reason = "applications use what the simulator's own code must not"
)]

use std::collections::BTreeMap;
use std::io::ErrorKind;
use std::time::Duration;

use lessor::concurrency::{Mutex, Session};
use lessor_sim::{Client, ClientError, Simulation};
use test_support::printed::ran_with_warnings_captured;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::{TcpListener, TcpStream, UdpSocket, UnixStream};
use tokio::time::{sleep, timeout};

use super::{SECOND, failure_of, replay};

async fn echo<S>(_: Client<S>) -> Result<(), ClientError> {
    let listener = TcpListener::bind("0.0.0.0:80").await?;
    loop {
        let (mut stream, peer) = listener.accept().await?;
        assert_eq!(stream.peer_addr()?, peer);
        tokio::spawn(async move {
            let (mut reader, mut writer) = stream.split();
            tokio::io::copy(&mut reader, &mut writer).await
        });
    }
}

#[test]
fn echo_survives_faults() {
    if ran_with_warnings_captured() {
        return;
    }
    let caller = async |client: Client<BTreeMap<String, Duration>>| loop {
        // The payload is larger than a socket's buffers.
        let sent = Vec::from_iter((0..300_000).map(|it: u32| it.to_le_bytes()[1]));
        let exchange = async {
            let mut stream = TcpStream::connect("Server:80").await?;
            stream.set_nodelay(true)?;
            let (mut reader, mut writer) = stream.split();
            let mut received = Vec::new();
            let write = async { writer.write_all(&sent).await.and(writer.shutdown().await) };
            tokio::try_join!(write, reader.read_to_end(&mut received)).map(|_| received)
        };
        let received = timeout(3 * SECOND, exchange).await??;
        assert!(sent.starts_with(&received));
        if received == sent {
            client.state(|echoed| echoed.insert(client.name().to_owned(), client.elapsed()));
        }
        sleep(SECOND).await;
    };
    let directory = tempfile::tempdir().unwrap();
    Simulation::new(BTreeMap::new)
        .client("server", echo)
        .clients(["a", "b"], caller)
        .finally_with("both are served", |echoed, run| {
            echoed.values().filter(|at| **at > run.faults_end()).count() == 2
        })
        .duration(21 * SECOND)
        .seeds(0..17)
        .regressions(directory.path())
        .run();
}

#[test]
fn sockets_meet_the_seam() {
    let caller = async |client: Client<u8>| {
        sleep(SECOND).await;
        let mut listener = client.listen(81)?;
        let mut own = TcpStream::connect("localhost:81").await?;
        own.write_u8(7).await?;
        let mut stream = client.connect("server", 80).await?;
        stream.write_u8(listener.accept().await?.read_u8().await?).await?;
        let byte = stream.read_u8().await?;
        client.state(|echoed| *echoed = byte);
        Ok(())
    };
    let simulation = Simulation::new(|| 0).client("server", echo).client("a", caller);
    replay(simulation.finally("is echoed", |byte| *byte == 7), &[]).unwrap();
}

#[test]
fn ports_follow_their_listener() {
    let main = async |client: Client<bool>| {
        let kind = |error: std::io::Error| error.kind();
        let listener = std::net::TcpListener::bind("127.0.0.1:0")?;
        let address = listener.local_addr()?;
        let copy = listener.try_clone()?;
        drop(listener);
        assert_eq!(
            TcpListener::bind(address).await.map_err(kind).unwrap_err(),
            ErrorKind::AddrInUse
        );
        let mut unaccepted = TcpStream::connect(address).await?;
        drop(copy);
        assert_eq!(unaccepted.read(&mut [0]).await.map_err(kind), Err(ErrorKind::ConnectionReset));
        let refused = TcpStream::connect(address).await.map_err(kind).unwrap_err();
        assert_eq!(refused, ErrorKind::ConnectionRefused);
        TcpListener::bind(address).await?;
        client.state(|is_done| *is_done = true);
        Ok(())
    };
    replay(Simulation::new(|| false).client("a", main).finally("is done", |it| *it), &[]).unwrap();
}

#[test]
fn real_machine_is_out_of_reach() {
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("socket");
    let tcp = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let unix = std::os::unix::net::UnixListener::bind(&path).unwrap();
    let address = tcp.local_addr().unwrap();
    let text = failure_of(async move |client| {
        TcpStream::connect(address).await.unwrap_err();
        std::net::TcpStream::connect(address).unwrap_err();
        tokio::task::spawn_blocking(move || std::net::TcpStream::connect(address))
            .await?
            .unwrap_err();
        UnixStream::connect(&path).await.unwrap_err();
        UdpSocket::bind("127.0.0.1:0").await.unwrap_err();
        assert!(tokio::net::lookup_host("etcd.invalid:2379").await.is_err());
        client.state(|count| *count = 1_000);
        Ok(())
    });
    for line in [
        "small",
        "it does not listen",
        "a blocking socket",
        "a Unix socket",
        "a UDP",
        "the hosts are a, member-1",
    ] {
        assert!(text.contains(line), "{line}: {text}");
    }
    tcp.set_nonblocking(true).and(unix.set_nonblocking(true)).unwrap();
    assert_eq!(
        [tcp.accept().unwrap_err().kind(), unix.accept().unwrap_err().kind()],
        [ErrorKind::WouldBlock; 2]
    );
    // Outside a client, the same call is real.
    std::net::TcpStream::connect(address).unwrap();
}

/// The closure of a call stands for another machine, and runs outside the client.
#[test]
fn only_the_closure_of_a_call_reaches_the_real_machine() {
    let listener = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let address = listener.local_addr().unwrap();
    let connect =
        move |reached: &mut Vec<bool>| reached.push(std::net::TcpStream::connect(address).is_ok());
    let simulation = Simulation::new(Vec::new).client("a", async move |client| {
        client.state(connect);
        client.call("connect", connect).await;
        Ok(())
    });
    replay(simulation.finally("only the second", |reached| *reached == [false, true]), &[])
        .unwrap();
}

#[test]
fn call_to_another_client_needs_a_timeout() {
    if ran_with_warnings_captured() {
        return;
    }
    let directory = tempfile::tempdir().unwrap();
    let run = |limit: Duration| {
        let caller = async move |client: Client<Duration>| {
            let mut stream = TcpStream::connect("server:80").await?;
            loop {
                stream.write_u8(1).await?;
                timeout(limit, stream.read_u8()).await??;
                client.state(|served| *served = client.elapsed());
                sleep(SECOND).await;
            }
        };
        Simulation::new(Duration::default)
            .client("server", echo)
            .client("a", caller)
            .finally_with("is served", |served, run| *served > run.faults_end())
            .members(1)
            .duration(21 * SECOND)
            .seeds(0..20)
            .regressions(directory.path())
            .try_run()
    };
    let text = run(Duration::MAX).unwrap_err().to_string();
    assert!(text.contains("its connections go silent"), "{text}");
    run(2 * SECOND).unwrap();
}

/// The test reruns itself in a process with a low limit on file descriptors.
#[test]
fn many_seeds_share_few_descriptors() {
    const NAME: &str = "application::sockets::many_seeds_share_few_descriptors";
    if !test_support::machine::has_open_files(1_024) {
        return;
    }
    if std::env::var_os("LESSOR_SIM_THREADS").is_none_or(|threads| threads != "64") {
        let output = std::process::Command::new("sh")
            .args(["-c", r#"ulimit -n 1024 && exec "$0" --exact "$1""#])
            .args([std::env::current_exe().unwrap(), NAME.into()])
            .env("LESSOR_SIM_THREADS", "64")
            .output()
            .unwrap();
        let text = String::from_utf8_lossy(&output.stdout);
        return assert!(text.contains(" 1 passed"), "{text}");
    }
    let main = async |_| {
        let listener = TcpListener::bind("0.0.0.0:80").await?;
        sleep(SECOND).await;
        let mut streams = Vec::new();
        for peer in ["a", "b", "c", "d", "e"] {
            streams.push(TcpStream::connect((peer, 80)).await?);
        }
        loop {
            streams.push(listener.accept().await?.0);
        }
    };
    let directory = tempfile::tempdir().unwrap();
    let simulation = Simulation::new(|| ()).clients(["a", "b", "c", "d", "e"], main).members(1);
    simulation.duration(30 * SECOND).seeds(0..128).regressions(directory.path()).run();
}

#[test]
fn own_connect_reaches_the_members() {
    let main = async |client: Client<(Vec<u64>, Duration)>| {
        let leases = lessor_raft::connect(client.member_addresses()).await?;
        let session = Session::new(&leases, lessor::Ttl::from_secs(3)).await?;
        loop {
            let guard = Mutex::new(&session, "ledger")?.lock().await?;
            let token = guard.token().0;
            client.state(|(tokens, last)| (tokens.push(token), *last = client.elapsed()));
            sleep(SECOND).await;
            guard.unlock().await?;
        }
    };
    let directory = tempfile::tempdir().unwrap();
    let simulation = || {
        Simulation::new(Default::default)
            .clients(["a", "b"], main)
            .finally_with("progress", |(_, last), run| *last > run.faults_end())
            .duration(45 * SECOND)
            .seeds(0..4)
            .regressions(directory.path())
    };
    simulation().on_raft().run();
    let text = simulation().try_run().unwrap_err().to_string();
    assert!(text.contains("add `.on_raft()`"), "{text}");
}

#[test]
fn tls_to_a_member_names_the_remedy() {
    let main = async |client: Client<()>| {
        let mut stream = TcpStream::connect(&client.member_addresses()[0]).await?;
        stream.write_all(&[22, 3, 1, 0, 0]).await?;
        sleep(SECOND).await;
        Ok(())
    };
    let directory = tempfile::tempdir().unwrap();
    let simulation =
        Simulation::new(|| ()).client("a", main).on_raft().regressions(directory.path());
    let text = simulation.try_run().unwrap_err().to_string();
    assert!(text.contains("client \"a\" starts TLS") && text.contains("Turn TLS off"), "{text}");
}

/// The client of `lessor_raft::connect` reads the boot clock through rustix, which by default bypasses libc.
#[test]
fn own_connect_reads_no_real_clock() {
    if ran_with_warnings_captured() {
        return;
    }
    let main = async |client: Client<Option<Duration>>| {
        let leases = lessor_raft::connect(client.member_addresses()).await?;
        let start = leases.executor().now();
        std::thread::sleep(Duration::from_millis(300));
        client.state(|passed| *passed = Some(leases.executor().now().saturating_since(start)));
        Ok(())
    };
    let directory = tempfile::tempdir().unwrap();
    let simulation = Simulation::new(|| None).client("a", main).on_raft().duration(9 * SECOND);
    let simulation = simulation.finally("no time passes", |passed| *passed == Some(Duration::ZERO));
    simulation.seeds(0..1).regressions(directory.path()).run();
}
