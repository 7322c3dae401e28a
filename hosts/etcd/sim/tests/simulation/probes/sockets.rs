//! TCP between two machines: how connections are refused, closed, reset and timed out.

use std::io;
use std::time::Duration;

use lessor_etcd_sim::Simulation;
use socket2::{SockFilter, SockRef, TcpKeepalive};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::{TcpListener, TcpStream, UdpSocket, lookup_host};
use tokio::time::{Instant, sleep, timeout};

use super::{Probe, SECOND, Transcript, replay};

const SERVED: u16 = 24_790;
/// The server listens on this port only at 127.0.0.1.
const PRIVATE: u16 = 24_791;
const CLOSED: u16 = 24_792;
/// At this second the open connections go silent.
const SILENCE: u32 = 8;
const MOMENT: Duration = Duration::from_millis(300);

/// The first byte of a connection says what the server does with it.
const CLOSE: u8 = 0;
const ECHO: u8 = 1;
const ABORT: u8 = 2;

/// Runs the server. `silence` is called on each connection that is open at the second `SILENCE`.
async fn serve(probe: &Probe, host: &str, silence: fn(&TcpStream)) -> io::Result<()> {
    let listener = TcpListener::bind((host, SERVED)).await?;
    let _private = TcpListener::bind(("127.0.0.1", PRIVATE)).await?;
    loop {
        let (mut stream, _) = listener.accept().await?;
        let probe = probe.clone();
        tokio::spawn(async move {
            let action = stream.read_u8().await?;
            if action != ECHO {
                SockRef::from(&stream).set_linger((action == ABORT).then_some(Duration::ZERO))?;
                sleep(MOMENT).await;
                return Ok(());
            }
            let mut is_due = probe.start.elapsed() < SILENCE * SECOND;
            loop {
                tokio::select! {
                    biased;
                    () = probe.at(SILENCE), if is_due => {
                        is_due = false;
                        silence(&stream);
                    }
                    byte = stream.read_u8() => stream.write_u8(byte?).await?,
                }
            }
            #[expect(unreachable_code, reason = "it names the type of the result")]
            io::Result::Ok(())
        });
    }
}

async fn call(probe: &Probe, server: &str, own_name: &str) -> io::Result<()> {
    probe.at(1).await;
    probe.note("host name is its own", hostname::get()? == own_name);
    probe.note("host name of uname is its own", uname::uname()?.nodename == own_name);
    addresses(probe, server).await?;
    closes(probe, server).await?;
    options(probe, server).await?;
    silences(probe, server).await
}

async fn addresses(probe: &Probe, server: &str) -> io::Result<()> {
    probe.note("connect to a closed port", outcome(TcpStream::connect((server, CLOSED)).await));
    probe.note(
        "connect to the loopback listener of another machine",
        outcome(TcpStream::connect((server, PRIVATE)).await),
    );
    let listener = TcpListener::bind("127.0.0.1:0").await?;
    let own = listener.local_addr()?;
    probe.note("bind a port twice", outcome(TcpListener::bind(own).await));
    let wildcard = TcpListener::bind(("0.0.0.0", own.port())).await;
    probe.note("bind a port on all addresses too", outcome(wildcard));
    let second = TcpListener::bind(("127.0.0.3", own.port())).await?;
    let _stream = TcpStream::connect(second.local_addr()?).await?;
    probe.note("accept at a port's second address", second.accept().await?.0.local_addr()?.ip());
    let third = TcpStream::connect(("127.0.0.4", own.port())).await;
    probe.note("connect to a port's third address", outcome(third));
    let mut unaccepted = TcpStream::connect(own).await?;
    drop(listener);
    probe.note("read after the listener has closed", read(&mut unaccepted).await);

    let address = lookup_host((server, SERVED)).await?.next().ok_or(io::ErrorKind::NotFound)?;
    probe.note("std's connect", outcome(std::net::TcpStream::connect(address)));
    probe.note(
        "std's connect_timeout",
        outcome(std::net::TcpStream::connect_timeout(&address, SECOND)),
    );
    probe.note("bind a UDP socket", UdpSocket::bind("127.0.0.1:0").await.is_ok());
    Ok(())
}

async fn closes(probe: &Probe, server: &str) -> io::Result<()> {
    for (case, bytes) in [
        ("closes", &[CLOSE][..]),
        ("closes with unread bytes", &[CLOSE, 0]),
        ("closes without lingering", &[ABORT]),
    ] {
        let mut stream = TcpStream::connect((server, SERVED)).await?;
        stream.write_all(bytes).await?;
        let mut steps = vec![read(&mut stream).await, read(&mut stream).await];
        for _ in 0..2 {
            steps.push(outcome(stream.write_u8(0).await));
            sleep(MOMENT).await;
        }
        probe.note(&format!("two reads and two writes after the peer {case}"), steps.join(", "));
    }
    let mut stream = TcpStream::connect((server, SERVED)).await?;
    stream.write_all(&[ECHO, 7]).await?;
    stream.shutdown().await?;
    probe.note(
        "two reads after a shutdown",
        [read(&mut stream).await, read(&mut stream).await].join(", "),
    );
    Ok(())
}

async fn options(probe: &Probe, server: &str) -> io::Result<()> {
    let stream = TcpStream::connect((server, SERVED)).await?;
    let socket = SockRef::from(&stream);
    let values = || {
        let keep_alive = (
            socket.keepalive()?,
            socket.tcp_keepalive_time()?,
            socket.tcp_keepalive_interval()?,
            socket.tcp_keepalive_retries()?,
        );
        io::Result::Ok(format!(
            "{keep_alive:?} {:?} {}",
            socket.tcp_user_timeout()?,
            socket.tcp_nodelay()?
        ))
    };
    probe.note("options by default", values()?);
    socket.set_tcp_keepalive(&keep_alive(3))?;
    socket.set_tcp_user_timeout(Some(SECOND))?;
    socket.set_tcp_nodelay(true)?;
    probe.note("options that are set", values()?);
    probe.note("options out of range", outcome(socket.set_tcp_keepalive(&keep_alive(0))));
    Ok(())
}

/// Each connection is last used a second before the silence, and the healthy one a second after it.
async fn silences(probe: &Probe, server: &str) -> io::Result<()> {
    let run = async |case, start, probes: Option<u32>, user_timeout: Option<u32>, writes| {
        probe.at(start).await;
        let mut stream = TcpStream::connect((server, SERVED)).await?;
        probes
            .into_iter()
            .try_for_each(|count| SockRef::from(&stream).set_tcp_keepalive(&keep_alive(count)))?;
        SockRef::from(&stream)
            .set_tcp_user_timeout(user_timeout.map(|seconds| seconds * SECOND))?;
        stream.write_all(&[ECHO, 0]).await?;
        stream.read_u8().await?;
        if writes {
            sleep(2 * SECOND).await;
            stream.write_u8(0).await?;
        }
        let since = Instant::now();
        let result = timeout(10 * SECOND, read(&mut stream)).await;
        // The kernel's timers are late by up to half a second.
        let after =
            |outcome| format!("{outcome} after {} s", (since.elapsed() + MOMENT / 3).as_secs());
        probe.note(case, result.map_or("waits".to_owned(), after));
        io::Result::Ok(())
    };
    let before = SILENCE - 1;
    let after = SILENCE + 1;
    tokio::try_join!(
        run("silent", before, None, None, false),
        run("silent, after a write", before, None, None, true),
        run("silent, with keep-alive", before, Some(2), None, false),
        run("silent, with keep-alive, after a write", before, Some(2), None, true),
        run("silent, with a user timeout", before, None, Some(3), false),
        run("silent, with a user timeout, after a write", before, None, Some(3), true),
        run("silent, with both", before, Some(9), Some(3), false),
        run("idle, with both", after, Some(2), Some(3), false),
    )?;
    Ok(())
}

fn keep_alive(probes: u32) -> TcpKeepalive {
    TcpKeepalive::new().with_time(2 * SECOND).with_interval(2 * SECOND).with_retries(probes)
}

async fn read(stream: &mut TcpStream) -> String {
    match stream.read(&mut [0; 8]).await {
        Ok(count) => format!("{count} bytes"),
        Err(error) => format!("{:?}", error.kind()),
    }
}

fn outcome<T>(result: io::Result<T>) -> String {
    result.map_or_else(|error| format!("{:?}", error.kind()), |_| "ok".to_owned())
}

#[test]
fn simulated_sockets_agree_with_linux() {
    let transcript = Transcript::default();
    let [of_server, of_caller] = [(); 2].map(|()| transcript.clone());
    let simulation = Simulation::new(|| ())
        .client("server", async move |client| {
            Ok(serve(&Probe::simulated(&client, &of_server), "server", |_| {}).await?)
        })
        .client("caller", async move |client| {
            Ok(call(&Probe::simulated(&client, &of_caller), "server", "caller").await?)
        });
    let scenario = format!(
        "schema = 3\nmembers = 1\nduration = '22s'\n[[step]]\nat = '{SILENCE}s'\n\
         client = {{ client = 'caller', action = 'half-open', lasts = '1s' }}"
    );
    replay(simulation, &scenario);
    transcript.assert_differs_as_listed("linux.txt", "sockets.txt");
}

/// Two loopback addresses stand for the two machines.
#[tokio::test]
#[ignore = "it depends on real time; run `just consumers probes`"]
async fn real_sockets() {
    const RETURN: u16 = 6;
    let drop_packets = |stream: &TcpStream| {
        SockRef::from(stream).attach_filter(&[SockFilter::new(RETURN, 0, 0, 0)]).unwrap();
    };
    let name = std::fs::read_to_string("/proc/sys/kernel/hostname").unwrap();
    let probe = Probe::real();
    tokio::select! {
        biased;
        served = serve(&probe, "127.0.0.2", drop_packets) => served.unwrap(),
        called = call(&probe, "127.0.0.2", name.trim()) => called.unwrap(),
    }
    probe.transcript.assert_is_recorded("linux.txt");
}
