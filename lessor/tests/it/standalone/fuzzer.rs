//! Runs a host of `Standalone` against the specification, through restarts from its rows, lost
//! commits, copies that are put back, and damage.

use std::collections::BTreeSet;
use std::mem::take;
use std::num::NonZeroU32;
use std::time::Duration;

use lessor::{
    Config, Error, Granted, HostCommand, Instant, Item, LeaseId, LeaseOrder, LogIndex, OpenError,
    Request, RequestError, RequestId, Response, Standalone, Start, Ttl,
};
use lessor_spec::{MILLI, SECOND};
use test_support::fuzz::{Case, Fuzzer, when};

use super::model::{ANY, Durable, Model};
use super::{Table, commit};

const FUZZER: Fuzzer = Fuzzer {
    seeds: 400,
    steps: 200,
    situations: &[
        "a checkpoint",
        "a late renew",
        "a lost commit",
        "a refused restore",
        "a restart during the wait",
        "a retired lease",
        "a reused item",
        "a timely renew that has waited",
        "an unannounced copy",
    ],
};

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Step {
    Request,
    Pass,
    Timeout,
    Commit,
    Compact,
    Restart,
    Copy,
    PutBack,
    Restore,
    Damage,
}

#[derive(Clone, Default)]
struct Disk {
    table: Table,
    expected: Durable,
    /// The last fencing token.
    token: LogIndex,
}

struct Host {
    config: Config,
    is_durable: bool,
    leases: Standalone,
    model: Model,
    now: u64,
    /// `None` for a host that has neither a clock nor random numbers.
    unix_micros: Option<u64>,
    keys: BTreeSet<Item>,
    disk: Disk,
    copy: Option<Disk>,
    /// What this process has issued, and what any client has heard of.
    issued: Issued,
    acknowledged: Issued,
}

#[derive(Clone, Default)]
struct Issued {
    token: LogIndex,
    ids: BTreeSet<LeaseId>,
}

#[test]
fn fuzzer() {
    FUZZER.run(|case| {
        let mut host = Host::new(case);
        while let Some(step) = case.next(|offers| {
            let has_copy = host.copy.is_some() && host.unix_micros.is_some();
            offers.add(30, Step::Request);
            offers.add(6, Step::Pass);
            offers.add(8, Step::Timeout);
            offers.add(8, Step::Commit);
            offers.optional(when(host.is_durable, 1), Step::Compact);
            offers.optional(when(host.is_durable || host.unix_micros.is_some(), 2), Step::Restart);
            offers.optional(when(host.is_durable, 1), Step::Copy);
            offers.optional(when(has_copy, 1), Step::PutBack);
            offers.optional(when(host.is_durable && host.model.core.primary, 1), Step::Restore);
            offers.optional(when(!host.disk.table.is_empty(), 2), Step::Damage);
        }) {
            host.take(case, step);
            host.check();
        }
    });
}

impl Host {
    fn new(case: &Case<Step>) -> Self {
        let config = Config::default()
            .with_min_ttl(Ttl::from_millis(case.pick(&[1, 2_000])))
            .with_extend(Duration::from_millis(case.pick(&[0, 1_000])))
            .with_revoke_rate(NonZeroU32::new(case.pick(&[2, 1_000])).unwrap())
            .with_checkpoint_interval(Duration::from_secs(case.pick(&[1, 3, 300])));
        let mut host = Self {
            leases: Standalone::new(&config, Start::new(0, 0)),
            model: Model::new(&config, Durable::default()),
            config,
            is_durable: !case.one_in(8),
            now: 0,
            unix_micros: (!case.one_in(4)).then_some(1 << 50),
            keys: BTreeSet::new(),
            disk: Disk::default(),
            copy: None,
            issued: Issued::default(),
            acknowledged: Issued::default(),
        };
        host.restart(case, false);
        host
    }

    fn take(&mut self, case: &Case<Step>, step: Step) {
        // The clock is faster than the tokens.
        self.unix_micros = self.unix_micros.map(|micros| micros + 10);
        case.say(|| format!("{step:?} at {}", Instant::from_nanos(self.now)));
        match step {
            Step::Request => self.request(case),
            Step::Pass => self.now += case.pick(&[1, 400, 1_000, 3_000, 20_000]) * MILLI,
            Step::Timeout => {
                if case.one_in(2) {
                    self.now = self
                        .model
                        .next()
                        .map_or(self.now, |at| at.clamp(self.now, self.now + 9 * SECOND));
                }
                self.leases.handle_timeout(Instant::from_nanos(self.now));
                self.model.timeout(self.now);
            }
            Step::Commit => self.commit(case),
            Step::Compact => {
                self.commit(case);
                assert_eq!(Table::from_iter(self.leases.rows()), self.disk.table, "all rows");
            }
            Step::Restart => self.restart(case, false),
            Step::Copy => self.copy = Some(self.disk.clone()),
            Step::PutBack => {
                case.reach("an unannounced copy", true);
                self.disk = self.copy.clone().unwrap();
                self.restart(case, false);
            }
            Step::Restore => self.restore(case),
            Step::Damage => self.damage(case),
        }
    }

    fn check(&self) {
        let mut snapshot = self.leases.lessor().snapshot();
        snapshot.leases.retain(|row| !row.is_announcement());
        assert_eq!(snapshot, self.model.core.snapshot(), "the leases");
        assert_eq!(self.leases.lessor().is_primary(), self.model.core.primary, "whether it serves");
        let [found, latest] =
            [self.leases.poll_timeout().map(Instant::as_nanos), self.model.next()];
        assert!(found.unwrap_or(u64::MAX) <= latest.unwrap_or(u64::MAX), "the timeout is late");
    }

    fn request(&mut self, case: &Case<Step>) {
        let request = self.draw(case);
        let received = self.now.saturating_sub(case.pick(&[0, 0, 2_000 * MILLI]));
        case.say(|| format!("  {request}, received at {}", Instant::from_nanos(received)));
        let row = request.lease().and_then(|id| Some((id, self.model.core.leases.get(&id)?)));
        let is_due = row.is_some_and(|(_, row)| row.expiry <= self.now);
        case.reach(
            "a retired lease",
            row.is_some_and(|(id, _)| self.leases.lessor().is_retired(id)),
        );
        case.reach("a checkpoint", row.is_some_and(|(id, row)| row.shown(id).remaining.is_some()));
        let is_repeat = matches!(request, Request::GrantOnce { .. }) && row.is_some();

        let now = Instant::from_nanos(self.now);
        let mut response = if received == self.now && case.one_in(2) {
            call(&mut self.leases, now, request.clone())
        } else {
            self.leases.request(now, Instant::from_nanos(received), request.clone())
        };
        let mut generated = LeaseId::new(-9).unwrap();
        if let (Request::Grant { id: None, .. }, Ok(Response::Granted { id, .. })) =
            (&request, &response)
        {
            assert!(self.issued.ids.insert(*id), "the ID {id} was generated before");
            assert!((1..1 << 53).contains(&id.get()), "a double cannot hold the ID {id}");
            generated = *id;
        }
        if let Ok(
            Response::Granted { index, .. }
            | Response::Applied { index }
            | Response::Host { index, .. },
        ) = &mut response
        {
            let last = self.issued.token;
            assert!(
                *index > last || is_repeat && *index == last,
                "the token {index} follows {last}"
            );
            self.issued.token = std::mem::replace(index, ANY);
        }
        let expected = self.model.request(self.now, received, request.clone(), generated);
        assert_eq!(response, expected.map_err(RequestError::from), "the response");

        match (request, response) {
            (Request::Renew { .. }, response) => {
                case.reach("a timely renew that has waited", is_due && response.is_ok());
                case.reach("a late renew", is_due && response.is_err());
            }
            (
                Request::Attach { items, .. }
                | Request::Claim { items, .. }
                | Request::Host(HostCommand { items, .. }),
                Ok(_),
            ) => self.keys.extend(items),
            _ => {}
        }
    }

    fn draw(&self, case: &Case<Step>) -> Request {
        let mut ids = Vec::from_iter(self.model.core.leases.keys().copied());
        let chosen = LeaseId::new(case.pick(&[1, -2, i64::MAX, i64::MIN])).unwrap();
        ids.push(chosen);
        let id = case.pick(&ids);
        let ttl =
            Ttl::from_millis(case.pick(&[500, 2_000, 5_000, 9_000, 70_000, 400_000, u64::MAX]));
        let key =
            || Item::from(case.pick(&["a", "b", "c", "a", "b", "lessor.queue/long/enough", ""]));
        let items = Vec::from_iter((0..case.below(3)).map(|_| key()));
        let limit = case.index(4);
        match case.below(41) {
            0..4 => Request::Grant { id: None, ttl },
            4..6 => Request::Grant { id: Some(chosen), ttl },
            6..9 => Request::GrantOnce { request: RequestId::from(case.below(2)), ttl },
            9..17 => Request::Renew { id },
            17..21 => Request::Revoke { id },
            21..25 => Request::Attach { id, items },
            25..28 => Request::Claim { id, items },
            28..30 => Request::Detach { id, items },
            30..33 => {
                let lease = case.one_in(2).then_some(id);
                Request::Host(HostCommand { lease, items, payload: Vec::new() })
            }
            33 => Request::Lookup { id },
            34 => Request::TimeToLive { id },
            35 => Request::Items { id, after: case.one_in(2).then(key), limit },
            36 => Request::LeaseOf { item: key() },
            37 => Request::Leases { order: LeaseOrder::Id, after: None, limit },
            38 if case.one_in(4) => Request::Demote,
            _ => Request::Promote,
        }
    }

    fn commit(&mut self, case: &Case<Step>) {
        let changes = self.leases.take_changes();
        let ended = Vec::from_iter(changes.ended.iter().map(|ended| ended.id));
        assert_eq!(ended, take(&mut self.model.ended), "the ended leases");
        for item in changes.ended.iter().flat_map(|ended| &ended.items) {
            assert!(self.keys.remove(item), "{item} has ended twice");
        }
        let expected = self.model.durable();
        assert_eq!(self.keys, expected.keys, "the host's keys");
        let is_deleted =
            |item: &Item| changes.writes.contains(&lessor::Write::DeleteItem(item.clone()));
        case.reach(
            "a reused item",
            !ended.is_empty() && self.model.core.items.keys().any(is_deleted),
        );
        assert_eq!(changes.is_empty(), ended.is_empty() && changes.rows().count() == 0);
        assert!(self.leases.take_changes().is_empty(), "changes come twice");
        self.acknowledged = self.issued.clone();
        if self.is_durable {
            commit(&mut self.disk.table, &changes);
            self.disk.expected = expected;
            self.disk.token = self.issued.token;
        } else {
            assert_eq!(changes.rows().count(), 0, "a host that stores nothing gets rows");
        }
    }

    fn restart(&mut self, case: &Case<Step>, is_restored: bool) {
        case.reach("a lost commit", !self.leases.take_changes().writes.is_empty());
        let mut expected = self.disk.expected.clone();
        case.reach("a restart during the wait", !is_restored && expected.waited > Some(0));
        let mut start = self.unix_micros.map_or(Start::new(0, 0), |micros| {
            // One store may come back at any time, but a random number does not.
            Start::new(micros, case.bits().into())
        });
        if is_restored {
            start = start.after_restore();
            expected.waited = Some(0);
        }
        let mut config = self.config.clone();
        self.leases = if self.is_durable {
            let mut rows = Vec::from_iter(&self.disk.table);
            let first = case.index(rows.len() + 1);
            rows.rotate_left(first);
            Standalone::open(&config, rows, start).unwrap()
        } else {
            config.checkpoint_interval = Duration::MAX;
            Standalone::new(&self.config, start)
        };
        self.keys = expected.keys.clone();
        self.model = Model::new(&config, expected);
        self.issued = self.acknowledged.clone();
        // The new process has another clock, and its load may take long.
        self.now = case.pick(&[0, 50, 100_000]) * SECOND;
    }

    fn restore(&mut self, case: &Case<Step>) {
        if let (Some(copy), Some(_)) = (&self.copy, self.unix_micros) {
            self.disk = copy.clone();
        }
        let open = |micros| {
            Standalone::open(&self.config, &self.disk.table, Start::new(micros, 0).after_restore())
        };
        if self.disk.table.is_empty() {
            assert_eq!(open(1 << 50).unwrap_err(), OpenError::Unused);
            return self.restart(case, false);
        }
        if let Some(slow) = self.disk.token.0.checked_sub(61_000_000) {
            assert!(matches!(open(slow), Err(OpenError::AheadOfClock { .. })), "it is not refused");
            case.reach("a refused restore", true);
            // The original may have gone on as far as a clock that is a minute faster.
            let mut leases = open(self.disk.token.0 - 20_000_000).unwrap();
            leases.handle_timeout(Instant::ZERO);
            leases.handle_timeout(Instant::from_secs(1_000));
            let token = leases.grant(Instant::from_secs(1_000), None, Ttl::MIN).unwrap().index;
            assert!(token.0 > self.disk.token.0 + 40_000_000, "the token {token} may repeat");
        }
        self.restart(case, true);
    }

    /// Each kind of damage to a copy of the rows must be refused.
    fn damage(&self, case: &Case<Step>) {
        let mut rows = Vec::from_iter(self.disk.table.clone());
        let at = case.index(rows.len());
        let (key, value) = &mut rows[at];
        let bytes = if case.one_in(3) { key } else { value };
        let position = case.index(bytes.len());
        match case.below(7) {
            0 | 1 => bytes[position] ^= 1 << case.below(8),
            2 => bytes.truncate(position),
            3 => bytes.push(case.pick(&[0, 1])),
            4 => drop(rows.remove(at)),
            5 => rows.push(rows[at].clone()),
            _ => rows.insert(at, (case.pick(&["job/1", "lessor/x"]).into(), vec![0; 16])),
        }
        let opened = Standalone::open(&self.config, rows.clone(), Start::new(0, 0));
        assert!(opened.is_err(), "these rows open: {rows:x?}");
    }
}

/// Serves a request by its own method, if it has one.
#[expect(clippy::wildcard_enum_match_arm, reason = "the others have no method")]
fn call(leases: &mut Standalone, now: Instant, request: Request) -> Result<Response, RequestError> {
    let granted = |Granted { id, ttl, index, .. }| Response::Granted { id, ttl, index };
    let applied = |index| Response::Applied { index };
    Ok(match request {
        Request::Grant { id, ttl } => granted(leases.grant(now, id, ttl)?),
        Request::GrantOnce { request, ttl } => granted(leases.grant_once(now, request, ttl)?),
        Request::Renew { id } => Response::Renewed { ttl: leases.renew(now, id)? },
        Request::Revoke { id } => applied(leases.revoke(now, id)?),
        Request::Attach { id, items } => applied(leases.attach(now, id, items)?),
        Request::Claim { id, items } => applied(leases.claim(now, id, items)?),
        Request::Detach { id, items } => applied(leases.detach(now, id, items)?),
        Request::Host(HostCommand { lease: None, items, .. }) => {
            Response::Host { index: leases.detach(now, None, items)?, reply: Vec::new() }
        }
        Request::LeaseOf { item } => Response::LeaseOf(leases.lease_of(now, item)?),
        Request::Lookup { id } => {
            let status = leases.lookup(now, id)?;
            let remaining = status.as_ref().map(|it| it.remaining).ok_or(Error::LeaseNotFound);
            assert_eq!(leases.time_to_live(now, id), remaining);
            Response::Lookup(status)
        }
        request => leases.request(now, now, request)?,
    })
}
