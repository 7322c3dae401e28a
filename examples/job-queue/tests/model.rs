//! No job is lost, comes back, has two workers, or stays with a worker that is gone.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::time::Duration;

use job_queue::{Answer, Call, Operation, Queue};
use lessor::{Config, Instant, LeaseId, Start, Ttl};
use lessor_test::{Draw, Exchange, Host, HostError, Model};
use proptest::prelude::*;

const TTL: Duration = Duration::from_secs(3);

/// `Extend` and `Ack` use the receipt that is this many before the last.
#[derive(Clone, Debug)]
enum Choice {
    Enqueue,
    Take,
    Extend(usize),
    Ack(usize),
}

impl Draw for Choice {
    fn strategy() -> impl Strategy<Value = Self> {
        let [extend, ack] = [Self::Extend, Self::Ack].map(|choice| (0..2_usize).prop_map(choice));
        prop_oneof![Just(Self::Enqueue), Just(Self::Take), extend, ack]
    }
}

#[derive(Default)]
struct Clients {
    enqueued: u32,
    owed: BTreeSet<String>,
    done: BTreeSet<String>,
    receipts: Vec<(LeaseId, String)>,
    /// Until when each job is its worker's, and when a job may last have been taken or extended.
    promised: BTreeMap<String, Duration>,
    touched: Duration,
}

impl Model for Clients {
    type Choice = Choice;
    type Request = Operation;
    type Answer = Answer;

    fn request(&mut self, choice: &Choice) -> Option<Operation> {
        let receipt = |nth| Some(self.receipts.iter().nth_back(nth)?.0);
        self.enqueued += 1;
        match *choice {
            Choice::Enqueue => Some(Operation::Enqueue(format!("job {}", self.enqueued))),
            Choice::Take => Some(Operation::Take(Ttl::from(TTL))),
            Choice::Extend(nth) => receipt(nth).map(Operation::Extend),
            Choice::Ack(nth) => receipt(nth).map(Operation::Ack),
        }
    }

    fn check(&mut self, call: &Exchange<Self>) -> Result<(), HostError> {
        let job = |id| self.receipts.iter().rfind(|it| it.0 == id).unwrap().1.clone();
        let ensure = |holds: bool, broken: &str| holds.then_some(()).ok_or(broken.to_owned());
        match (&call.request, &call.answer) {
            (Operation::Enqueue(text), Some(Answer::Done)) => _ = self.owed.insert(text.clone()),
            (Operation::Ack(id), answer @ (None | Some(Answer::Done))) => {
                self.owed.remove(&job(*id));
                self.done.extend(answer.as_ref().map(|_| job(*id)));
            }
            (Operation::Extend(id), Some(Answer::Done)) => {
                self.promised.insert(job(*id), call.sent + TTL);
            }
            (_, Some(Answer::Taken { text, receipt, .. })) => {
                let promised = self.promised.insert(text.clone(), call.sent + TTL);
                ensure(promised <= Some(call.ended), "a job has two workers")?;
                self.receipts.push((*receipt, text.clone()));
            }
            (_, Some(Answer::Jobs { ready, taken })) => {
                let all = BTreeSet::from_iter(ready.iter().chain(taken).cloned());
                ensure(self.owed.is_subset(&all), "a job is lost")?;
                ensure(self.done.is_disjoint(&all), "a job is back after its ack")?;
                ensure(taken.is_empty() || !call.outlasts(self.touched, TTL), "a job stays taken")?;
            }
            _ => {}
        }
        if let Operation::Take(_) | Operation::Extend(_) = call.request {
            self.touched = call.ended;
        }
        Ok(())
    }

    fn probes(&self) -> Vec<Operation> {
        vec![Operation::List]
    }
}

impl Host<Clients> for Queue {
    fn start(_: Instant, config: &Config, directory: &Path) -> Result<Self, HostError> {
        Queue::open(directory, config, Start::new(0, 0)) // A test reads no clock.
    }

    fn turn(
        &mut self,
        now: Instant,
        calls: Vec<lessor_test::Call<Clients>>,
    ) -> Result<(), HostError> {
        let calls = calls.into_iter().map(|call| Call {
            operation: call.request,
            arrived: call.arrived,
            reply: Box::new(|answer| call.reply.send(answer)),
        });
        Ok(Queue::turn(self, now, calls.collect())?)
    }

    fn deadline(&self) -> Option<Instant> {
        Queue::deadline(self)
    }
}

proptest! {
    #[test]
    fn queue_keeps_its_promises(steps in lessor_test::steps_of::<Choice>()) {
        lessor_test::check_model::<Queue, Clients>(&steps)?;
    }
}
