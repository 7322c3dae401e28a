//! A server process, and the requests that most tests make.

use std::path::Path;
use std::process::{ExitStatus, Stdio};
use std::sync::{Arc, Mutex};

use lessor_etcd::proto::etcdserverpb::{
    LeaseGrantRequest, LeaseGrantResponse, LeaseKeepAliveRequest, LeaseKeepAliveResponse,
    RangeRequest, RangeResponse, StatusRequest, StatusResponse,
};
use serde_json::Value;
use tempfile::TempDir;
use test_support::machine;
use test_support::ports::free_address;
use test_support::timing;
use tokio::io::{
    AsyncBufReadExt as _, AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _, BufReader,
};
use tokio::net::TcpStream;
use tokio::process::{Child, Command};
use tokio::sync::oneshot;
use tonic::{Code, Status};

use crate::client::Client;

const PROGRAM: &str = env!("CARGO_BIN_EXE_lessor-server");

pub(crate) struct Server {
    pub(crate) address: String,
    pub(crate) client: Client,
    pub(crate) arguments: Vec<String>,
    pub(crate) directory: TempDir,
    pub(crate) variables: Vec<(String, String)>,
    pub(crate) program: String,
    /// A script that runs before each start, in a mount namespace of the server's own.
    pub(crate) mounts: Option<&'static str>,
    /// The log output of the latest process.
    log: Arc<Mutex<String>>,
    child: Option<Child>,
    ready: Option<oneshot::Receiver<()>>,
}

pub(crate) fn command(directory: &Path) -> Command {
    let mut command = Command::new(PROGRAM);
    command.current_dir(directory).env_clear().kill_on_drop(true);
    command
}

/// Returns a command that runs the server in a mount namespace of its own, after the shell has run `script` there.
fn in_namespace(directory: &Path, script: &str, program: &str) -> Command {
    let mut command = Command::new("unshare");
    command.args(["-rm", "sh", "-c", &format!("{script} && exec \"$0\" \"$@\""), program]);
    command.current_dir(directory).env_clear().kill_on_drop(true);
    command
}

/// Whether this user can run `script` in a mount namespace. Reports a skip if not.
pub(crate) async fn can_mount(directory: &Path, script: &str) -> bool {
    let status = in_namespace(directory, script, "true").status().await;
    let has_run = status.is_ok_and(|status| status.success());
    if !has_run {
        machine::skip("this user cannot mount a file system");
    }
    has_run
}

/// Returns a command that runs the server on a tmpfs of 256 MiB, after the shell has run `prepare` there. Returns
/// `None` if this user cannot mount a tmpfs.
#[cfg(target_os = "linux")]
pub(crate) async fn on_small_disk(directory: &Path, prepare: &str) -> Option<Command> {
    let script =
        format!("mkdir -p disk && mount -t tmpfs -o size=256m none disk && cd disk && {prepare}");
    can_mount(directory, &script).await.then(|| in_namespace(directory, &script, PROGRAM))
}

impl Server {
    pub(crate) async fn start(arguments: &str) -> Self {
        let mut server =
            Self::new("http", &format!("--listen-peer-urls http://{} {arguments}", free_address()));
        server.spawn().ready().await;
        server
    }

    pub(crate) fn new(scheme: &str, arguments: &str) -> Self {
        let address = free_address();
        let arguments = format!("--listen-client-urls {scheme}://{address} {arguments}");
        let client = Client::new(&format!("http://{address}"));
        let directory = tempfile::tempdir().unwrap();
        let arguments = arguments.split_whitespace().map(Into::into).collect();
        // Only the tests of the wait after a recovery sit through it.
        let variables = vec![("LESSOR_LOCK_TTL".to_owned(), "0".to_owned())];
        let log = Arc::default();
        Self {
            address,
            client,
            arguments,
            directory,
            variables,
            program: PROGRAM.to_owned(),
            mounts: None,
            log,
            child: None,
            ready: None,
        }
    }

    pub(crate) fn spawn(&mut self) -> &mut Self {
        let directory = self.directory.path();
        self.spawn_with(match self.mounts {
            Some(script) => in_namespace(directory, script, &self.program),
            None => command(directory),
        })
    }

    pub(crate) fn spawn_with(&mut self, mut command: Command) -> &mut Self {
        let mut child = command
            .args(&self.arguments)
            .envs(self.variables.clone())
            .stderr(Stdio::piped())
            .spawn()
            .unwrap();
        let mut lines = BufReader::new(child.stderr.take().unwrap()).lines();
        let (sender, ready) = oneshot::channel();
        self.log = Arc::default();
        let log = self.log.clone();
        tokio::spawn(async move {
            let mut sender = Some(sender);
            while let Ok(Some(line)) = lines.next_line().await {
                eprintln!("{line}");
                *log.lock().unwrap() += &format!("{line}\n");
                sender.take_if(|_| line.contains("ready to serve")).map(|sender| sender.send(()));
            }
        });
        self.child = Some(child);
        self.ready = Some(ready);
        self.client = Client::new(&format!("http://{}", self.address));
        self
    }

    pub(crate) async fn ready(&mut self) {
        within(self.ready.take().unwrap()).await.expect("the server has exited");
    }

    /// Waits for a line of the log with this text, and returns it.
    pub(crate) async fn logged(&self, text: &str) -> String {
        let find =
            || self.log.lock().unwrap().lines().find(|line| line.contains(text)).map(Into::into);
        timing::eventually(text, async || find()).await
    }

    pub(crate) fn times_logged(&self, text: &str) -> usize {
        self.log.lock().unwrap().matches(text).count()
    }

    /// Starts again with other flags, apart from the client URL.
    pub(crate) fn respawn(&mut self, flags: &str) -> &mut Self {
        self.arguments.splice(2.., flags.split_whitespace().map(Into::into));
        self.spawn()
    }

    pub(crate) async fn signal(&mut self, name: &str) -> ExitStatus {
        self.send(name).await;
        self.exit().await
    }

    pub(crate) fn process_id(&self) -> u32 {
        self.child.as_ref().unwrap().id().unwrap()
    }

    pub(crate) async fn send(&self, name: &str) {
        let id = self.process_id().to_string();
        machine::signal(name, &id);
    }

    pub(crate) async fn exit(&mut self) -> ExitStatus {
        within(self.child.take().unwrap().wait()).await.unwrap()
    }

    pub(crate) async fn post(&self, path: &str, body: &str) -> (u16, Value) {
        let (status, body) = self.http(&format!("POST /v3/{path}"), body).await;
        (status, serde_json::from_str(&body).expect(&body))
    }

    pub(crate) async fn http(&self, request: &str, body: &str) -> (u16, String) {
        http(TcpStream::connect(&self.address).await.unwrap(), request, body).await.unwrap()
    }
}

/// Sends a request in HTTP/1.0, whose response simply ends with the connection.
pub(crate) async fn http(
    mut stream: impl AsyncRead + AsyncWrite + Unpin,
    request: &str,
    body: &str,
) -> Option<(u16, String)> {
    // The server may respond and close before it has read everything.
    let _ = stream
        .write_all(
            format!("{request} HTTP/1.0\r\ncontent-length: {}\r\n\r\n{body}", body.len())
                .as_bytes(),
        )
        .await;
    let mut response = Vec::new();
    let _ = within(stream.read_to_end(&mut response)).await;
    let (head, body) = str::from_utf8(&response).ok()?.split_once("\r\n\r\n")?;
    Some((head.split(' ').nth(1)?.parse().ok()?, body.to_owned()))
}

/// Whether the TTL that a keep-alive reports matches `ttl`. A slow keep-alive reports less, as it deducts its own age.
pub(crate) fn is_renewed(reported: i64, ttl: i64) -> bool {
    (ttl - 60..=ttl).contains(&reported)
}

/// Turns a hang into a failure.
pub(crate) async fn within<T>(work: impl Future<Output = T>) -> T {
    timing::within("a step", work).await
}

pub(crate) async fn eventually(holds: impl AsyncFn() -> bool) {
    timing::eventually("a condition", async || holds().await.then_some(())).await;
}

/// Retries an idempotent call through timeouts and elections.
pub(crate) async fn served<T>(call: impl AsyncFn() -> Result<T, Status>) -> Result<T, Status> {
    let is_final = |result: &Result<T, Status>| !result.as_ref().is_err_and(is_transient);
    timing::eventually("a response", async || Some(call().await).filter(is_final)).await
}

fn is_transient(status: &Status) -> bool {
    status.code() == Code::Unavailable
}

impl Client {
    pub(crate) async fn grant(&self, ttl: i64) -> Result<i64, Status> {
        let granted = self.call::<_, LeaseGrantResponse>(
            "etcdserverpb.Lease/LeaseGrant",
            LeaseGrantRequest { ttl, id: 0 },
        );
        Ok(granted.await?.id)
    }

    pub(crate) async fn renew(&self, id: i64) -> Result<i64, Status> {
        let renewed = self.call::<_, LeaseKeepAliveResponse>(
            "etcdserverpb.Lease/LeaseKeepAlive",
            LeaseKeepAliveRequest { id },
        );
        Ok(renewed.await?.ttl)
    }

    /// The number of keys with a prefix.
    pub(crate) async fn count(&self, prefix: &str) -> i64 {
        let request = RangeRequest {
            key: prefix.into(),
            range_end: format!("{prefix}~").into(),
            count_only: true,
            ..Default::default()
        };
        let range =
            async || self.call::<_, RangeResponse>("etcdserverpb.KV/Range", request.clone()).await;
        served(range).await.unwrap().count
    }

    pub(crate) async fn status(&self) -> StatusResponse {
        served(async || self.call("etcdserverpb.Maintenance/Status", StatusRequest {}).await)
            .await
            .unwrap()
    }
}
