//! Hosts without a log, a store or a tap get a verdict from their clients' histories.

use std::sync::Mutex;
use std::time::Duration;

use lessor::driver::{CallError, Runtime};
use lessor::{
    Command, Error, Instant, LeaseId, LeaseStatus, Lessor, LogIndex, Request, RequestError,
    Response,
};
use lessor_sim::host::{Guarantees, Host, HostError, Seat, Testbed};
use lessor_sim::record::report::{Report, Verdict};
use lessor_sim::scenario::Script;

/// A core in memory that is always primary, and expires leases when a request arrives.
#[derive(Clone, Copy, Default)]
struct InMemory {
    guarantees: Guarantees,
    never_expires: bool,
    fails: bool,
}

impl Host for InMemory {
    fn guarantees(&self) -> Guarantees {
        self.guarantees
    }

    async fn run(&self, seat: Seat) -> Result<(), HostError> {
        if self.fails {
            return Err("its file is unreadable".into());
        }
        let runtime = seat.runtime();
        let config = seat.config();
        let never_expires = self.never_expires;
        let mut lessor = Lessor::new(&config);
        lessor.promote(runtime.now(), Duration::ZERO);
        let state = Mutex::new((lessor, LogIndex(0)));
        seat.serve_with(move |mut request| {
            let (lessor, index) = &mut *state.lock().expect("the mutex is not poisoned");
            let now = runtime.now();
            for lease in lessor.snapshot().leases.into_iter().filter(|_| !never_expires) {
                if lessor.remaining(now, lease.id) == Some(Duration::ZERO) {
                    lessor.apply(now, Command::Revoke { id: lease.id }).expect("it exists");
                }
            }
            if let Request::Grant { ttl, .. } = &mut request {
                *ttl = config.min_ttl.max(*ttl);
            }
            *index = index.next();
            std::future::ready(serve(lessor, now, *index, request).map_err(CallError::Request))
        });
        seat.stopped().await;
        Ok(())
    }
}

#[expect(clippy::wildcard_enum_match_arm, reason = "it serves what the audit needs")]
fn serve(
    lessor: &mut Lessor,
    now: Instant,
    index: LogIndex,
    request: Request,
) -> Result<Response, RequestError> {
    let (command, response) = match request {
        Request::Grant { id, ttl } => {
            let id = id.or(LeaseId::new(index.0.cast_signed() << 32)).expect("it is not 0");
            (Command::Grant { id, ttl }, Response::Granted { id, ttl, index })
        }
        Request::Revoke { id } => (Command::Revoke { id }, Response::Applied { index }),
        Request::Claim { id, items } => (Command::Claim { id, items }, Response::Applied { index }),
        Request::Renew { id } => {
            return Ok(Response::Renewed {
                ttl: lessor.try_renew(now, id).ok_or(Error::LeaseNotFound)?,
            });
        }
        Request::LeaseOf { item } => return Ok(Response::LeaseOf(lessor.lease_of(&item))),
        Request::Lookup { id } => {
            return Ok(Response::Lookup(lessor.lookup(id).map(|lease| LeaseStatus {
                record: lease.record,
                remaining: lessor.remaining(now, id).unwrap_or_default(),
                items: lessor.items(id).cloned().collect(),
            })));
        }
        _ => return Err(RequestError::Unknown),
    };
    lessor.apply(now, command)?;
    Ok(response)
}

fn scenario(members: u8, steps: &[&str]) -> Script {
    let steps = (1..).zip(steps).map(|(at, what)| format!("[[step]]\nat = '{at}s'\n{what}\n"));
    let text = format!(
        "schema = 2\nhost = 'own'\nmay_miss = true\nmembers = {members}\nduration = '6s'\n\
         ending.at = '5s'\n{}",
        steps.collect::<String>()
    );
    Script::from_toml("x.toml", &text).expect("it is valid")
}

fn replay(host: InMemory, members: u8, steps: &[&str]) -> Report {
    let report = Testbed::new().host("own", host).replay(&scenario(members, steps));
    for violation in &report.violations {
        assert!(!report.hidden.contains(violation.id()), "{violation} is listed as not checked");
    }
    report
}

fn violated(report: &Report) -> Vec<&str> {
    report.violations.iter().map(lessor_sim::judge::Violation::id).collect()
}

const GRANT: &str = "grant = { lease = 7, ttl = '50s', answer = 'ok' }";
const CRASH: &str = "crash = { member = 1 }";

#[test]
fn audit_reads_back_lost_lease() {
    let report = replay(InMemory::default(), 1, &[GRANT, CRASH]);
    assert_eq!(violated(&report), ["S38"]);
    assert_eq!(report.violations[0].lease(), LeaseId::new(7));
}

#[test]
fn volatile_host_may_lose_leases() {
    let guarantees = Guarantees::default().without_durability();
    let report = replay(InMemory { guarantees, ..InMemory::default() }, 1, &[GRANT, CRASH]);
    assert_eq!(report.verdict(), Verdict::Clean, "{:?}", report.violations);
    assert!(report.is_liveness_checked());
}

#[test]
fn second_primary_needs_no_fault() {
    assert_eq!(violated(&replay(InMemory::default(), 2, &[GRANT])), ["S38"]);
}

#[test]
fn audit_awaits_expiry() {
    let report = replay(InMemory::default(), 1, &[GRANT]);
    assert_eq!(report.verdict(), Verdict::Clean, "{:?}", report.violations);
    assert!(report.virtual_time > Duration::from_secs(51));
    let report = replay(InMemory { never_expires: true, ..InMemory::default() }, 1, &[GRANT]);
    assert_eq!((violated(&report), report.verdict()), (vec!["L23"], Verdict::Liveness));
}

#[test]
fn unused_store_is_not_checked() {
    let report = replay(InMemory::default(), 1, &["open-again = { member = 1 }"]);
    assert_eq!(report.verdict(), Verdict::Clean, "{:?}", report.violations);
    let report = replay(InMemory { fails: true, ..InMemory::default() }, 1, &[]);
    assert_eq!(violated(&report), ["S43"]);
    assert!(report.hidden.contains("S4"));
}

#[test]
fn unreplicated_host_runs_alone() {
    let guarantees = Guarantees::default().without_replication();
    let testbed = Testbed::new().host("own", InMemory { guarantees, ..InMemory::default() });
    assert!((0..20).all(|seed| testbed.scenario(seed).members() == 1));
    let error = testbed.validate(&scenario(3, &[])).expect_err("it has three members");
    assert!(error.to_string().contains("does not promise replication"), "{error}");
}
