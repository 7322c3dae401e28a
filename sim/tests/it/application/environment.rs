//! A client's environment besides its handle (stop requests, calls, clock, storage, streams), under one fault at a
//! time.

use std::convert::Infallible;
use std::io::ErrorKind;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::SystemTime;

use http_body_util::BodyExt as _;
use hyper::{Request, Response};
use hyper_util::rt::{TokioExecutor, TokioIo};
use lessor_sim::Simulation;
use test_support::printed::ran_with_warnings_captured;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::time::{sleep, timeout};

use super::{SECOND, replay};

/// Replays the faults, and requires this state at the end.
#[track_caller]
fn assert_log(
    simulation: Simulation<Vec<String>>,
    faults: &[(&str, &str)],
    expected: &'static str,
) {
    replay(simulation.finally(expected, move |log| log.join(", ") == expected), faults).unwrap();
}

#[test]
fn graceful_stop() {
    for (grace, expected) in
        [("3s", "start 0, stop 5, drained 7, start 8"), ("1s", "start 0, stop 5, start 7")]
    {
        let simulation = Simulation::new(Vec::new).client("a", async |client| {
            let log = |what| {
                client.state(|log| log.push(format!("{what} {}", client.elapsed().as_secs())));
            };
            log("start");
            client.stop_requested().await;
            log("stop");
            sleep(2 * SECOND).await;
            log("drained");
            Ok(())
        });
        assert_log(simulation, &[("5s", &format!("action = 'stop', lasts = '{grace}'"))], expected);
    }
}

#[test]
fn fallible_calls() {
    for (action, expected) in [
        ("fail-calls", "infallible, error, applied, ok"),
        ("lose-responses", "infallible, applied, error, applied, ok"),
        ("hang-calls", "infallible, timeout, applied, ok"),
    ] {
        let simulation = Simulation::new(Vec::new).client("a", async |client| {
            sleep(2 * SECOND).await;
            client.call("write", |log| log.push("infallible".to_owned())).await;
            for _ in 0..2 {
                let call = client.try_call("write", |log| log.push("applied".to_owned()));
                // A hung call outlasts its fault.
                let outcome = match timeout(5 * SECOND, call).await {
                    Ok(Ok(())) => "ok",
                    Ok(Err(_)) => "error",
                    Err(_) => "timeout",
                };
                client.state(|log| log.push(outcome.to_owned()));
                sleep(2 * SECOND).await;
            }
            Ok(())
        });
        assert_log(simulation, &[("1s", &format!("action = '{action}', lasts = '2s'"))], expected);
    }
}

#[test]
fn wall_clock_steps() {
    for (action, expected) in [("clock-forward", "0, 5, 0"), ("clock-back", "0, -5, 0")] {
        let simulation = Simulation::new(Vec::new).client("a", async |client| {
            for _ in 0..3 {
                #[expect(clippy::disallowed_methods, reason = "it is the reference")]
                let offset = match client.system_time().duration_since(SystemTime::now()) {
                    Ok(ahead) => (ahead + SECOND / 2).as_secs().cast_signed(),
                    Err(behind) => -(behind.duration() + SECOND / 2).as_secs().cast_signed(),
                };
                client.state(|log| log.push(offset.to_string()));
                sleep(4 * SECOND).await;
            }
            Ok(())
        });
        assert_log(simulation, &[("2s", &format!("action = '{action}', lasts = '5s'"))], expected);
    }
}

#[test]
fn storage_survives_restarts() {
    let simulation = Simulation::new(Vec::new).client("a", async |client| {
        let storage = client.storage();
        let starts = storage.get("starts").map_or(0, |value| value[0]);
        client.state(|log| log.push(starts.to_string()));
        storage.put("starts", [starts + 1]);
        match starts {
            // An exit loses nothing.
            0 => return Err("restart".into()),
            1 => {}
            _ => storage.remove("starts"),
        }
        storage.sync().await;
        std::future::pending().await
    });
    let kill = "action = 'kill', lasts = '1s'";
    assert_log(simulation, &[("5s", kill), ("10s", kill)], "0, 1, 2, 0, 1");
}

#[test]
fn stream_faults() {
    // The seconds at which the client has an echo or an error. The server's fault lasts from 3 s to 7 s.
    for (action, expected) in [
        ("cut-off", "2, 4, 6, 8"),
        ("pause", "2, 7, 9, 11"),
        ("partition", "2, 7, 9, 11"),
        ("kill", "2, closed, ConnectionRefused, 8"),
        ("disconnect", "2, closed, NetworkUnreachable, 8"),
    ] {
        let simulation = Simulation::new(Vec::new)
            .client("server", async |client| {
                let mut listener = client.listen(7)?;
                assert_eq!(client.listen(7).unwrap_err().kind(), ErrorKind::AddrInUse);
                loop {
                    let (mut source, mut sink) = tokio::io::split(listener.accept().await?);
                    tokio::spawn(async move { tokio::io::copy(&mut source, &mut sink).await });
                }
            })
            .client("client", async |client| {
                assert_eq!(
                    client.connect("typo", 7).await.unwrap_err().kind(),
                    ErrorKind::NotFound
                );
                let mut open = None;
                for round in 0..4 {
                    sleep(2 * SECOND).await;
                    let connected = match open.take() {
                        Some(stream) => Ok(stream),
                        None => client.connect("server", 7).await,
                    };
                    let outcome = match connected {
                        Err(error) => format!("{:?}", error.kind()),
                        Ok(mut stream) => {
                            let _ = stream.write_u8(round).await;
                            if stream.read_u8().await.ok() == Some(round) {
                                open = Some(stream);
                                client.elapsed().as_secs().to_string()
                            } else {
                                "closed".to_owned()
                            }
                        }
                    };
                    client.state(|log| log.push(outcome));
                }
                Ok(())
            });
        let fault = format!("client = 'server', action = '{action}', lasts = '4s'");
        assert_log(simulation, &[("3s", &fault)], expected);
    }
}

#[test]
fn hyper_over_streams() {
    if ran_with_warnings_captured() {
        return;
    }
    let directory = tempfile::tempdir().unwrap();
    Simulation::new(Default::default)
        .client("server", async |client| {
            let mut listener = client.listen(80)?;
            loop {
                let echo =
                    hyper::service::service_fn(async |request: Request<hyper::body::Incoming>| {
                        Ok::<_, Infallible>(Response::new(request.into_body()))
                    });
                let server = hyper::server::conn::http2::Builder::new(TokioExecutor::new());
                tokio::spawn(server.serve_connection(TokioIo::new(listener.accept().await?), echo));
            }
        })
        .client("client", async |client| {
            let stream = TokioIo::new(client.connect("server", 80).await?);
            let (mut sender, connection) =
                hyper::client::conn::http2::handshake(TokioExecutor::new(), stream).await?;
            tokio::spawn(connection);
            // The body is larger than a stream's buffers.
            let body = "0123456789".repeat(30_000);
            loop {
                let request = Request::post("http://server/").body(body.clone())?;
                let exchange =
                    async { sender.send_request(request).await?.into_body().collect().await };
                let echo = tokio::time::timeout(2 * SECOND, exchange).await??;
                assert!(echo.to_bytes() == body);
                client.state(|last| *last = client.elapsed());
                sleep(2 * SECOND).await;
            }
        })
        .finally_with("progress after the faults", |last: &std::time::Duration, run| {
            *last > run.faults_end()
        })
        .duration(21 * SECOND)
        .seeds(0..10)
        .regressions(directory.path())
        .run();
}

/// A saved scenario runs twice. In the second run its tasks have different IDs, by which tokio orders its shutdown.
#[test]
fn kill_closes_streams_deterministically() {
    let simulation = Simulation::new(Vec::new)
        .client("server", async |client| {
            let mut listener = client.listen(7)?;
            loop {
                let mut stream = listener.accept().await?;
                let client = client.clone();
                tokio::spawn(async move {
                    let number = stream.read_u8().await.ok();
                    let _ = stream.read_u8().await;
                    client.state(|closed| closed.push(number));
                });
            }
        })
        .client("client", async |client| {
            // Consumes task IDs, as a runtime on another thread would.
            static RUNS: AtomicUsize = AtomicUsize::new(0);
            (0..RUNS.fetch_add(1, Ordering::Relaxed))
                .for_each(|_| drop(tokio::task::LocalSet::new().spawn_local(async {})));
            for number in 0..7 {
                let mut stream = client.connect("server", 7).await?;
                stream.write_u8(number).await?;
                tokio::spawn(async move { stream.read_u8().await });
            }
            std::future::pending().await
        });
    let kill = "client = 'client', action = 'kill', lasts = '1s'";
    let simulation = simulation.finally("all are closed", |closed| closed.len() == 3 * 7);
    replay(simulation, &["3s", "6s", "9s"].map(|at| (at, kill))).unwrap();
}
