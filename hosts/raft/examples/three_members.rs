//! Three members on this machine, one of which dies: the leases stay.
//!
//! ```sh
//! cargo run --package lessor-raft --example three_members
//! ```
//!
//! Each member is a process of its own, started by this one as
//! `three_members MEMBER DIRECTORY ADDRESS ADDRESS ADDRESS`. It reads requests from its standard input, a line each:
//! `grant SECONDS`, `renew LEASE`.

#![expect(clippy::disallowed_methods, reason = "says how long it takes in real time")]

use std::error::Error;
use std::net::TcpListener;
use std::path::Path;
use std::process::Stdio;
use std::time::Duration;

use lessor::driver::{CallError, Handle};
use lessor::{LeaseId, MemberId, RequestError};
use lessor_raft::{Config, open};
use tokio::io::{AsyncBufReadExt, AsyncWriteExt, BufReader, Lines};
use tokio::process::{Child, ChildStdin, ChildStdout, Command};
use tokio::time::{Instant, sleep};

type Result<T, E = Box<dyn Error>> = std::result::Result<T, E>;

#[tokio::main]
async fn main() -> Result<()> {
    let arguments: Vec<String> = std::env::args().skip(1).collect();
    match &arguments[..] {
        [] => story().await,
        [member, folder, addresses @ ..] => serve(member.parse()?, folder, addresses).await,
        [_] => Err("name a member, a folder and the addresses of all members, or nothing".into()),
    }
}

/// Runs one member until its standard input ends.
async fn serve(member: MemberId, folder: &str, addresses: &[String]) -> Result<()> {
    let store = Path::new(folder).join(format!("{member}.redb"));
    let members = (1..).map(MemberId).zip(addresses.iter().cloned());
    let mut config = Config::new(member, store, members);
    config.forwards = false; // This shows who leads. By default each member serves.
    let leases = open(config).await?;
    let mut requests = BufReader::new(tokio::io::stdin()).lines();
    while let Some(request) = requests.next_line().await? {
        match answer(&leases, &request).await {
            Ok(text) => println!("{text}"),
            Err(CallError::Request(RequestError::NotPrimary { .. })) => println!("another leads"),
            Err(error) => println!("{error}"),
        }
    }
    Ok(leases.stop().await?)
}

async fn answer(leases: &Handle, request: &str) -> Result<String, CallError> {
    let (what, number) = request.split_once(' ').unwrap_or((request, ""));
    let number: u32 = number.parse().unwrap_or_default();
    match LeaseId::new(number.into()) {
        Some(id) if what == "renew" => {
            Ok(format!("lease {id} has another {}", leases.renew(id).await?))
        }
        _ => {
            let id = LeaseId::new(7);
            let granted = leases.grant(id, Duration::from_secs(number.into())).await?;
            Ok(format!("lease {} for {}", granted.id, granted.ttl))
        }
    }
}

/// Grants a lease, kills the leader, and finds the lease at another member.
async fn story() -> Result<()> {
    let folder = tempfile::tempdir()?;
    // The listeners are held at the same time, so that their ports differ. The loop frees them.
    let ports = [(); 3].map(|()| TcpListener::bind("127.0.0.1:0"));
    let mut addresses = Vec::new();
    for port in ports {
        addresses.push(port?.local_addr()?.to_string());
    }
    let mut members = Vec::new();
    for number in 1..=3 {
        members.push(Member::start(number, folder.path(), &addresses)?);
    }
    println!("three members at {}", addresses.join(", "));

    let (leader, text) = ask(&mut members, "grant 60").await?;
    println!("member {leader} leads and grants {text}");
    members.retain_mut(|member| member.number != leader || member.process.start_kill().is_err());
    println!("member {leader} is killed");

    let killed = Instant::now();
    let (next, text) = ask(&mut members, "renew 7").await?;
    println!("member {next} leads after {} ms: {text}", killed.elapsed().as_millis());

    members.push(Member::start(leader, folder.path(), &addresses)?);
    println!("member {leader} is back");
    let (_, text) = ask(&mut members, "renew 7").await?;
    println!("{text}");
    Ok(())
}

/// Asks one member after another until one serves.
async fn ask(members: &mut [Member], request: &str) -> Result<(u64, String)> {
    let begun = Instant::now();
    while begun.elapsed() < Duration::from_secs(30) {
        for member in &mut *members {
            let text = member.ask(request).await?;
            if text.starts_with("lease") {
                return Ok((member.number, text));
            }
        }
        sleep(Duration::from_millis(20)).await;
    }
    Err("nobody serves".into())
}

/// A member in a child process, which is killed when this value is dropped.
struct Member {
    number: u64,
    process: Child,
    requests: ChildStdin,
    answers: Lines<BufReader<ChildStdout>>,
}

impl Member {
    fn start(number: u64, folder: &Path, addresses: &[String]) -> Result<Self> {
        let mut process = Command::new(std::env::current_exe()?)
            .arg(number.to_string())
            .arg(folder)
            .args(addresses)
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .kill_on_drop(true)
            .spawn()?;
        let requests = process.stdin.take().ok_or("no standard input")?;
        let answers = process.stdout.take().ok_or("no standard output")?;
        Ok(Self { number, process, requests, answers: BufReader::new(answers).lines() })
    }

    async fn ask(&mut self, request: &str) -> Result<String> {
        self.requests.write_all(format!("{request}\n").as_bytes()).await?;
        let answer = self.answers.next_line().await?;
        answer.ok_or_else(|| format!("member {} has ended", self.number).into())
    }
}
