//! The timeline draws what the simulator knew. A checker notes that during the run, and the page compares itself with it.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use lessor::{Command, Entry, Instant, Item, LeaseOrder, Member, MemberId, Proposal};
use lessor_sim::host::{Options, Testbed};
use lessor_sim::internal::picture;
use lessor_sim::judge::{Asker, Check, Checker, Event, GuardNews, Kind, PropertyDef};
use lessor_sim::record::trace::{Focus, Line};
use lessor_sim::scenario::{Fault, Script};
use serde_json::{Value, json};

use crate::timeline::{browser, self_test};

#[derive(Default)]
struct Truth {
    inputs: u64,
    /// The last state of a member at a sampled time.
    samples: BTreeMap<(Duration, MemberId), Value>,
    /// The drift of each member whose clock has changed.
    ppm: BTreeMap<MemberId, i32>,
    /// The name, start and end of each step's lasting fault.
    faults: BTreeMap<usize, (&'static str, Duration, Option<Duration>)>,
    /// The members that are paused, each with the key of that fault.
    paused: Vec<(MemberId, usize)>,
    /// The lane and the token of each ticket in the queue of a lock or an election.
    tickets: Vec<(String, u64)>,
    /// The successes and failures of the client groups, by second.
    responses: BTreeMap<u64, [u64; 2]>,
}

struct Witness(Arc<Mutex<Truth>>);

impl Checker for Witness {
    const PROPERTY: PropertyDef = PropertyDef::safety("T1", "witness");

    #[expect(clippy::wildcard_enum_match_arm, reason = "few events matter here")]
    fn on_event(&mut self, event: &Event<'_>) -> Check {
        let truth = &mut *self.0.lock().unwrap();
        let now = event.now;
        let key = (now, event.member.unwrap_or(MemberId(0)));
        let mut count = |is_ok: bool| {
            truth.responses.entry(now.as_secs()).or_default()[usize::from(!is_ok)] += 1;
        };
        match event.kind {
            Kind::Answered { by: Asker::Herd { .. }, answer, .. } => count(answer.is_ok()),
            Kind::GaveUp { by: Asker::Herd { .. }, .. } => count(false),
            Kind::Guard { news: GuardNews::Lives { .. }, .. } => count(true),
            Kind::Handled { member, shows, .. } => {
                truth.inputs += 1;
                // The samples get rarer as the run gets longer.
                let is_due = truth.inputs.is_multiple_of(1 + truth.inputs.isqrt());
                if is_due || truth.samples.contains_key(&key) {
                    truth.samples.insert(key, sample(event, member, shows, truth.ppm.get(&key.1)));
                }
            }
            Kind::Committed(Entry {
                proposal:
                    Some(Proposal {
                        command: Command::Attach { items, .. } | Command::Claim { items, .. },
                        ..
                    }),
                ..
            }) => truth.tickets.extend(items.iter().filter_map(ticket)),
            Kind::ClockSet { ppm, .. } => {
                truth.ppm.insert(key.1, ppm);
                truth.samples.remove(&key);
            }
            Kind::Down { .. } | Kind::Resumed => {
                if matches!(event.kind, Kind::Down { .. }) {
                    truth.samples.remove(&key);
                }
                for (_, pause) in truth.paused.extract_if(.., |it| it.0 == key.1) {
                    truth.faults.entry(pause).and_modify(|it| it.2 = Some(now));
                }
            }
            Kind::Fault { fault: Fault::Pause { member, .. }, .. } => {
                let pause = usize::MAX - truth.faults.len();
                truth.paused.push((*member, pause));
                truth.faults.insert(pause, ("pause", now, None));
            }
            Kind::Ordered { step, fault }
                if fault.span().is_some() && !matches!(fault, Fault::Reset { .. }) =>
            {
                truth.faults.insert(step, (fault.kind().name(), now, None));
            }
            Kind::Over { step, .. } => {
                _ = truth.faults.entry(step).and_modify(|it| it.2 = Some(now));
            }
            _ => {}
        }
        Check::skip()
    }
}

/// Reads an item such as `lessor.queue/lock/1:x/ticket/7`.
fn ticket(item: &Item) -> Option<(String, u64)> {
    let item = item.to_string();
    let (queue, token) = item.strip_prefix("lessor.queue/")?.rsplit_once("/ticket/")?;
    let (kind, name) = queue.split_once('/')?;
    Some((format!("{kind} {}", name.split_once(':')?.1), token.parse().ok()?))
}

fn sample(event: &Event<'_>, member: &Member, clock: Instant, ppm: Option<&i32>) -> Value {
    let lessor = member.lessor();
    let leases = lessor.leases(LeaseOrder::Id, None, lessor.len()).into_iter().map(|lease| {
        let left = lease.expiry.map(|due| due.saturating_since(clock).as_secs_f64() * 1e9);
        (lease.record.id.to_string(), json!(left))
    });
    let leases = serde_json::Map::from_iter(leases);
    let ttls = lessor.leases(LeaseOrder::Id, None, lessor.len()).into_iter();
    let ttls = ttls.map(|it| (it.record.id.to_string(), json!(it.record.ttl.as_millis())));
    json!({
        "t": nanos(event.now), "m": event.member, "ppm": ppm, "primary": member.is_primary(),
        "applied": member.applied().0, "leases": leases, "ttls": serde_json::Map::from_iter(ttls),
    })
}

fn nanos(time: Duration) -> u64 {
    time.as_nanos().try_into().unwrap()
}

/// The timeline of a scenario, with the truth about its run.
fn page(scenario: &Script) -> String {
    let plain = Testbed::new();
    let events = plain.events(scenario, &plain.replay(scenario));
    let header: Value = serde_json::from_str(events.lines().next().unwrap()).unwrap();
    let truth = Arc::new(Mutex::new(Truth::default()));
    let shared = truth.clone();
    let testbed = Testbed::new().with_checker(move |_| Witness(shared.clone()));
    let selected = header["detail"]["leases"].as_array().unwrap().iter();
    let leases =
        Vec::from_iter(selected.map(|id| id.to_string().trim_matches('"').parse().unwrap()));
    let focus = Focus {
        leases: leases.iter().filter_map(|id| lessor::LeaseId::new(*id)).collect(),
        ..Focus::default()
    };
    let report = testbed.replay_with(scenario, &Options { focus, ..Options::default() });
    let listed = |is_listed: &dyn Fn(&Line) -> bool| {
        let lines = report.trace.lines().iter().filter(|line| is_listed(line));
        json!(Vec::from_iter(lines.map(|line| (nanos(line.at), line.to_string()))))
    };
    let of_leases = leases.iter().map(|id: &i64| {
        let names = |line: &Line| {
            [" ", ":", ","]
                .iter()
                .any(|end| format!("{} ", line.words).contains(&format!("lease {id}{end}")))
        };
        let kinds = ["clients", "request", "apply", "expire"];
        (format!("lease:{id}"), listed(&|line| kinds.contains(&line.kind) && names(line)))
    });
    let is_of_first = |line: &Line| {
        line.member.is_some_and(|it| it.0 == MemberId(1))
            && ["boot", "stop", "expire"].contains(&line.kind)
    };
    let lines = serde_json::Map::from_iter(
        of_leases.chain([("member:1".to_owned(), listed(&is_of_first))]),
    );
    let mut truth = truth.lock().unwrap();
    for ((_, member), sample) in truth.samples.iter_mut().filter(|(_, it)| it["ppm"].is_null()) {
        sample["ppm"] = header["members"][usize::try_from(member.0 - 1).unwrap()]["ppm"].clone();
    }
    assert!(!truth.samples.is_empty(), "{}", scenario.name);
    let faults = truth.faults.values().map(|(name, from, to)| (name, nanos(*from), to.map(nanos)));
    let truth = json!({
        "samples": Vec::from_iter(truth.samples.values()),
        "faults": Vec::from_iter(faults),
        "tickets": truth.tickets,
        "responses": truth.responses,
        "lines": lines,
    });
    let script =
        format!("<script id=\"truth\" type=\"application/json\">{truth}</script>\n<script>\n");
    picture(&events).replacen("<script>\n", &script, 1)
}

/// The lines of the self-test that say how the page differs from the truth.
fn lies(page: &str) -> Vec<String> {
    let result =
        self_test(&browser().expect("the caller has checked"), page, "1400,1000", "&theme=light");
    let compared = Vec::from_iter(result.lines().filter(|line| line.contains(" are true")));
    assert_eq!(compared.len(), 9, "{result}");
    compared.into_iter().filter(|line| line.starts_with("FAILED")).map(str::to_owned).collect()
}

fn staged(body: &str) -> Script {
    Script::from_toml("staged", &format!("schema = 12\nlog.name = 'modelled'\n{body}")).unwrap()
}

const LONG_TTL: &str = "duration = '3h'\nstep = [{ at = '1s', grant = { lease = 7, ttl = '2h' } },
    { wait = '1m', repeat = 20, lookup = { lease = 7 } }]";
const JUMP: &str =
    "step = [{ grant = { lease = 7, ttl = '60s' } }, { jump = { member = 1, by = '30s' } },
    { wait = '1s', repeat = 20, lookup = { lease = 7 } }]";
const GROUPS: &str = "duration = '40s'\nstep = [{ at = '5s', kill = { member = 2, for = '2s' } }, { at = '20s', lose-answers = { member = 'all', for = '4s' } }]
    herd = [{ leases = 300, ttl = '10s', renew_every = '3s' }, { leases = 300, ttl = '10s', renew_every = '3s', until = '10s' }]";
const PARTITIONS: &str =
    "step = [{ throttle-disk = { member = 1, bytes_per_second = 100000, for = '2s' } },
    { wait = '100ms', repeat = 60, partition = { side = [3], for = '100ms' } }]";
const LOST_SESSIONS: &str = "herd = [{ leases = 6, ttl = '6s', client = 'etcd' }]\nstep = [{ crash = { member = 'all', for = '9s' } }]";
const LOCK_AND_ELECTION: &str =
    "duration = '20s'\nstep = [{ at = '1s', recipe = { op = 'lock', hold = '10s' } },
    { at = '3s', recipe = { client = 'app-2', op = 'campaign', hold = '10s' } }]";
const OVERLAPS: &str = "duration = '30s'\nstep = [{ at = '1s', starve = { member = 2, by = '1ms', for = '20s' } },
    { at = '2s', isolate = { member = 2, for = '5s' } }, { at = '3s', pause = { member = 2, for = '9s' } },
    { at = '4s', block = { from = 1, to = 3, for = '9s' } }, { at = '5s', noise = { loss_ppm = 9, for = '2s' } },
    { at = '6s', delay = { from = 3, to = 1, by = '1ms', for = '5s' } }]";
const GRANTED_AGAIN: &str = "step = [{ grant = { lease = 7, ttl = '5s' } }, { wait = '9s', grant = { lease = 7, ttl = '60s' } },
    { wait = '1s', repeat = 20, lookup = { lease = 7 } }]";

#[test]
fn timeline_is_true() {
    if browser().is_none() {
        return;
    }
    let generated = test_support::seeds::or(0..8).map(|seed| Testbed::new().scenario(seed));
    let staged = [
        LONG_TTL,
        JUMP,
        GROUPS,
        PARTITIONS,
        LOST_SESSIONS,
        LOCK_AND_ELECTION,
        OVERLAPS,
        GRANTED_AGAIN,
    ]
    .map(staged);
    let found = staged.into_iter().chain(generated).filter_map(|scenario| {
        let lies = lies(&page(&scenario));
        (!lies.is_empty()).then(|| format!("{}: {}", scenario.name, lies.join("\n")))
    });
    let found = Vec::from_iter(found);
    assert!(found.is_empty(), "{}", found.join("\n"));
}

#[test]
fn canary_false_timeline() {
    if browser().is_none() {
        return;
    }
    for (body, right, wrong, lie) in [
        (
            LONG_TTL,
            "e.at == null ? null : +e.at,",
            "e.at == null ? null : Math.min(+e.at, e.t + 3600e9),",
            "times left",
        ),
        (
            JUMP,
            "case 'due': {",
            "case 'due': { if (byN(model, e.c)?.k === 'clock') break;",
            "times left",
        ),
        (GROUPS, "case 'due': {", "case 'due': { if (e.why === 'open') break;", "existing leases"),
        (GROUPS, "(told|gave up|unacknowledged)", "(told)", "counts"),
        (PARTITIONS, "lane.bars.forEach", "lane.bars.slice(0, 40).forEach", "faults"),
        (OVERLAPS, "lane.rows[i] * BAR_ROW", "0", "is covered"),
        (OVERLAPS, "bar.to ??= e.t", "bar.to ??= null", "faults"),
        (LOCK_AND_ELECTION, "e.election ? 'election' : 'lock'", "'lock'", "holders"),
        (GRANTED_AGAIN, "of.ttls.at(-1)?.ttl !== millis * 1e6", "!of.ttls.length", "TTLs"),
        (
            GROUPS,
            "const w = Math.max(1, s[1] - s[0] - 1)",
            "const w = this.x(SECOND) - this.x(0)",
            "zoomed",
        ),
        (LOST_SESSIONS, "?? ofClient", "?? null", "filters"),
    ] {
        let page = page(&staged(body));
        assert!(page.contains(right), "{right}");
        let lies = lies(&page.replace(right, wrong));
        assert!(lies.iter().any(|line| line.contains(lie)), "{wrong}: {lies:?}");
    }
}
