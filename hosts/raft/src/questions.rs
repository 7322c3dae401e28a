//! What members ask each other, over connections of their own: the requests that one takes to the member that leads,
//! and how somebody stands. Each question has a number, so that answers come in the order in which they are ready.

use std::collections::BTreeMap;
use std::convert::identity;
use std::io;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError};
use std::time::Duration;

use lessor::driver::{Forward, Forwarded, Handle, WeakHandle};
use lessor::{MemberId, Request, RequestError, Response};
use serde::{Deserialize, Serialize};
use tokio::io::{AsyncWriteExt, split};
use tokio::sync::{mpsc, oneshot};
use tokio::task::{AbortHandle, JoinError, JoinSet};
use tokio::time::timeout;

use crate::tcp::{Connection, Hello, Line, QUEUE, listen, next_frame, write};
use crate::{Group, Security, Status};

#[derive(Serialize, Deserialize)]
pub(crate) enum Question {
    Request(Request),
    Status,
    /// Nobody waits any more for the answer to the request of this number.
    GivenUp,
}

#[derive(Serialize, Deserialize)]
pub(crate) enum Reply {
    Answer(Answer),
    /// Nothing, if the member is about to stop.
    Status(Option<Status>),
}

type Answer = Result<Response, RequestError>;

/// What a connection is to say.
enum Asked {
    Request(u64, Request, oneshot::Sender<Answer>),
    GivenUp(u64),
}

/// The way for questions between the members of a group. A clone is the same one.
#[derive(Clone)]
pub(crate) struct Questions(Arc<Shared>);

struct Shared {
    own: Hello,
    /// Who answers at this member, once it is open.
    engine: OnceLock<Engine>,
    /// The number of the next request.
    next: AtomicU64,
    /// How the others are reached.
    lines: Mutex<BTreeMap<MemberId, Line>>,
    /// To whom there is a connection.
    connected: Mutex<BTreeMap<MemberId, mpsc::Sender<Asked>>>,
}

#[derive(Clone)]
struct Engine {
    handle: WeakHandle,
    group: Group,
    /// How long a request may take.
    request_timeout: Duration,
}

impl Questions {
    pub(crate) fn new(own: Hello) -> Self {
        let (lines, connected, next) = (Mutex::default(), Mutex::default(), AtomicU64::new(0));
        Self(Arc::new(Shared { own, engine: OnceLock::new(), next, lines, connected }))
    }

    /// From now on this engine and its group answer.
    pub(crate) fn serve(&self, handle: &Handle, group: &Group, request_timeout: Duration) {
        let (handle, group) = (handle.downgrade(), group.clone());
        self.0.engine.get_or_init(|| Engine { handle, group, request_timeout });
    }

    pub(crate) fn learn(&self, member: MemberId, line: Line) {
        lock(&self.0.lines).insert(member, line);
    }

    /// The connection to a member: the one that there is, or a new one.
    fn connection(&self, member: MemberId) -> Option<mpsc::Sender<Asked>> {
        let mut connected = lock(&self.0.connected);
        if let Some(asks) = connected.get(&member).filter(|asks| !asks.is_closed()) {
            return Some(asks.clone());
        }
        let line = lock(&self.0.lines).get(&member).cloned()?;
        let hello = self.0.own.to_ask(member);
        let (asks, asked) = mpsc::channel(QUEUE);
        drop(tokio::spawn(ask(line, hello, asked)));
        connected.insert(member, asks.clone());
        Some(asks)
    }

    /// Answers the questions of one connection, until it ends.
    pub(crate) async fn answer(&self, stream: Connection) {
        let (mut reader, mut writer) = split(stream);
        let (answers, mut ready) = mpsc::channel::<Vec<u8>>(QUEUE);
        let speak = async {
            while let Some(frame) = next_frame(&mut ready, identity).await {
                if write(&mut writer, &frame, ready.is_empty()).await.is_err() {
                    return;
                }
            }
        };
        let hear = async {
            let (mut open, mut tasks) = (JoinSet::new(), BTreeMap::new());
            while let Some(frame) = listen(&mut reader).await {
                let Ok((number, question)) = postcard::from_bytes::<(u64, Question)>(&frame) else {
                    return;
                };
                while let Some(ended) = open.try_join_next() {
                    forget(&mut tasks, &ended);
                }
                if let Question::GivenUp = question {
                    // The engine lets go of a request for which nobody waits.
                    tasks.remove(&number).inspect(AbortHandle::abort);
                    continue;
                }
                let (engine, answers) = (self.0.engine.get().cloned(), answers.clone());
                let task = open.spawn(async move {
                    let reply = reply(engine, question).await;
                    let frame = postcard::to_stdvec(&(number, reply)).expect("a reply is data");
                    // Whoever asked may have gone.
                    let _ = answers.send(frame).await;
                    number
                });
                tasks.insert(number, task);
            }
        };
        tokio::select! {
            biased;
            () = speak => {}
            () = hear => {}
        }
    }
}

/// A question was answered. One that was given up has gone before.
fn forget(tasks: &mut BTreeMap<u64, AbortHandle>, ended: &Result<u64, JoinError>) {
    if let Ok(number) = ended {
        tasks.remove(number);
    }
}

async fn reply(engine: Option<Engine>, question: Question) -> Reply {
    let Question::Request(request) = question else {
        let Some(Engine { group, .. }) = engine else { return Reply::Status(None) };
        return Reply::Status(group.status().await.ok());
    };
    let Some(handle) = engine.and_then(|engine| engine.handle.upgrade()) else {
        return Reply::Answer(Err(RequestError::NotPrimary { leader: None }));
    };
    Reply::Answer(handle.request(request).await.map_err(RequestError::from))
}

/// Asks the member of a group at this address how it stands. The caller need not belong to the group, but with
/// [`Security::Tls`] it needs a certificate of the group.
///
/// # Errors
///
/// Why it does not answer.
pub async fn status(
    security: &Security,
    group: &str,
    member: MemberId,
    address: &str,
) -> io::Result<Status> {
    let line = Line { security: security.clone(), address: address.to_owned() };
    let mut stream = line.connect(&Hello::of_nobody(group, member)).await?;
    let question = postcard::to_stdvec(&(0_u64, Question::Status)).expect("a question is data");
    write(&mut stream, &question, true).await?;
    let reply = listen(&mut stream).await.ok_or(io::ErrorKind::UnexpectedEof)?;
    match postcard::from_bytes(&reply) {
        Ok((0_u64, Reply::Status(Some(status)))) => Ok(status),
        Ok(_) | Err(_) => Err(io::Error::other("the member is about to stop")),
    }
}

impl Forward for Questions {
    fn forward(&self, leader: MemberId, request: Request) -> Forwarded<'_> {
        Box::pin(async move {
            let not_there = Err(RequestError::NotPrimary { leader: Some(leader) });
            let Some(engine) = self.0.engine.get() else { return not_there };
            let Some(connection) = self.connection(leader) else { return not_there };
            let (reply, answer) = oneshot::channel();
            let number = self.0.next.fetch_add(1, Ordering::Relaxed);
            if connection.send(Asked::Request(number, request, reply)).await.is_err() {
                return not_there;
            }
            let mut patience = Patience { connection, number, ended: false };
            // The leader may have been cut off, and it takes a while until the connection breaks.
            let Ok(answer) = timeout(engine.request_timeout, answer).await else {
                return Err(RequestError::Unknown);
            };
            patience.ended = true;
            answer.unwrap_or(Err(RequestError::Unknown))
        })
    }
}

/// Tells the leader when nobody waits for an answer any more.
struct Patience {
    connection: mpsc::Sender<Asked>,
    number: u64,
    ended: bool,
}

impl Drop for Patience {
    fn drop(&mut self) {
        if !self.ended {
            // If there is no room, the leader gives up by itself after a while.
            let _ = self.connection.try_send(Asked::GivenUp(self.number));
        }
    }
}

/// Asks one member, until the connection breaks. Whoever waits then gets no answer.
async fn ask(line: Line, hello: Hello, mut asked: mpsc::Receiver<Asked>) {
    let Ok(stream) = line.connect(&hello).await else { return };
    let (mut reader, mut writer) = split(stream);
    let waiting = Mutex::new(BTreeMap::<u64, oneshot::Sender<Answer>>::new());
    let hear = async {
        while let Some(frame) = listen(&mut reader).await {
            let Ok((number, Reply::Answer(answer))) = postcard::from_bytes(&frame) else { return };
            if let Some(reply) = lock(&waiting).remove(&number) {
                // Whoever asked may have gone.
                let _ = reply.send(answer);
            }
        }
    };
    let question = |asked| {
        let question = match asked {
            Asked::Request(number, request, reply) => {
                lock(&waiting).insert(number, reply);
                (number, Question::Request(request))
            }
            Asked::GivenUp(number) => {
                lock(&waiting).remove(&number);
                (number, Question::GivenUp)
            }
        };
        postcard::to_stdvec(&question).expect("a question is data")
    };
    let speak = async {
        while let Some(frame) = next_frame(&mut asked, question).await {
            if write(&mut writer, &frame, asked.is_empty()).await.is_err() {
                return;
            }
        }
    };
    tokio::select! {
        biased;
        () = speak => {}
        () = hear => {}
    }
    // The other side learns of it at once; if it has gone, it need not.
    let _ = writer.shutdown().await;
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}
