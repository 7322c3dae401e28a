//! Serializes a scenario to TOML, omitting fixed defaults. It states all that the short form would derive.

use std::collections::BTreeMap;
use std::fmt::{Display, Write as _};
use std::time::Duration;

use lessor::{Config, HostCommand, Item, LeaseOrder, MemberId, Request};
use serde::Serialize;

use super::notation;
use super::variables::Variables;
use crate::model::text;

use super::check::{DELAYS, default_offset};
use super::script::Stated;
use super::span::{Span, SpanOrOff};
use super::{
    Clocks, Condition, Disks, Ending, ExpectedAnswer, Herd, Instruction, LockHolders, MemberClock,
    NetworkSettings, Origin, PartName, Policy, SCHEMA, Script, ScriptExpect, ScriptStep, Start,
};

/// The comment at the top of the file.
pub(super) fn story(scenario: &Script) -> String {
    let mut text = String::new();
    // `lines` would drop an empty last line.
    for line in scenario.story.split('\n').filter(|_| !scenario.story.is_empty()) {
        text.push_str(if line.is_empty() { "#" } else { "# " });
        // A story may quote a panic message, and TOML forbids control characters in comments.
        text.push_str(&line.replace(|c: char| c.is_ascii_control() && c != '\t', "\u{fffd}"));
        text.push('\n');
    }
    text
}

pub(super) fn to_toml(scenario: &Script) -> String {
    let mut text = story(scenario);
    let times_from = match scenario.times_from {
        Origin::Start => "start",
        Origin::FirstPrimary => "first-primary",
    };
    let stated = |has_key: fn(Stated) -> bool, name: &PartName| {
        scenario.stated.is_some_and(has_key).then(|| quoted(name.as_str()))
    };
    let head = Fields::default()
        .field("schema", SCHEMA)
        .field_unless("seed", scenario.seed, &0)
        .field_unless("may_miss", scenario.may_miss, &false)
        .field_unless("twins", scenario.twins, &false)
        .field_unless("commits_twice", scenario.commits_twice, &false)
        .field_unless("forwards", scenario.forwards, &(scenario.host == PartName::DRIVER))
        .field_unless("retries", scenario.retries, &true)
        .field("members", scenario.members)
        .span("duration", scenario.duration)
        .field_unless("ends_early", scenario.ends_early, &false)
        .field("times_from", quoted(times_from))
        .maybe(
            "store",
            part(&scenario.store, &PartName::REDB).or(stated(|it| it.store, &scenario.store)),
        )
        .maybe(
            "host",
            part(&scenario.host, &PartName::DRIVER).or(stated(|it| it.host, &scenario.host)),
        );
    text.push_str(&head.lines());
    let deployment =
        toml::Table::try_from(scenario.deployment.keys(scenario)).expect("it is a struct");
    let tables = [
        (
            "[deployment]",
            Fields(deployment.iter().map(|(key, value)| format!("{key} = {value}")).collect()),
        ),
        ("[config]", config(&scenario.config.all, &scenario.upkeep.default_config())),
        ("[log]", log(scenario)),
        ("[disk]", disks(scenario.disks)),
        ("[network]", network(scenario.network)),
        ("[clocks]", clocks(&scenario.clocks)),
    ];
    for (header, fields) in tables {
        if !fields.0.is_empty() {
            table(&mut text, header, &fields);
        }
    }
    for (member, own) in &scenario.config.own {
        let own = config(own, &scenario.config.all).inline();
        let fields = Fields::default().field("number", member).field("config", own);
        table(&mut text, "[[member]]", &fields);
    }
    for clock in &scenario.clocks.members {
        table(&mut text, "[[clock]]", &self::clock(*clock));
    }
    if let Some(ending) = &scenario.ending {
        table(&mut text, "[ending]", &self::ending(ending, &scenario.core));
    }
    for step in &scenario.steps {
        table(&mut text, "[[step]]", &self::step(step));
    }
    for herd in &scenario.herds {
        table(&mut text, "[[herd]]", &self::herd(herd));
    }
    for expect in &scenario.expects {
        table(&mut text, "[[expect]]", &expectation(expect));
    }
    text
}

/// A line for each group of settings that are not all defaults.
pub(super) fn settings_in_words(scenario: &Script) -> impl Iterator<Item = String> {
    let all = &scenario.config.all;
    let own = scenario
        .config
        .own
        .iter()
        .map(|(member, own)| (format!("member {member}"), config(own, all)));
    let shared = [
        ("network", network(scenario.network)),
        ("disks", disks(scenario.disks)),
        ("engines", config(all, &Config::default())),
    ];
    let groups = shared.into_iter().map(|(name, fields)| (name.to_owned(), fields)).chain(own);
    let groups = groups.filter(|(_, fields)| !fields.0.is_empty());
    groups.map(|(name, fields)| {
        format!("{name}: {}", fields.0.join(", ").replace(" =", "").replace('"', ""))
    })
}

/// A part's quoted name, unless it is the default.
fn part(name: &PartName, default: &PartName) -> Option<String> {
    (name != default).then(|| quoted(name.as_str()))
}

fn table(text: &mut String, header: &str, fields: &Fields) {
    // Writing to a string cannot fail.
    let _ = write!(text, "\n{header}\n{}", fields.lines());
}

/// The settings that differ from `default`.
fn config(config: &Config, default: &Config) -> Fields {
    let interval = |it: Duration| quoted(&SpanOrOff(it).to_string());
    Fields::default()
        .span_unless("min_ttl", config.min_ttl.as_duration(), default.min_ttl.as_duration())
        .field_unless("revoke_rate", config.revoke_rate, &default.revoke_rate)
        .field_unless(
            "retry_interval",
            interval(config.retry_interval),
            &interval(default.retry_interval),
        )
        .field_unless(
            "checkpoint_interval",
            interval(config.checkpoint_interval),
            &interval(default.checkpoint_interval),
        )
        .span_unless("extend", config.extend, default.extend)
        .span_unless("request_timeout", config.request_timeout, default.request_timeout)
        .span_unless("subscriber_timeout", config.subscriber_patience, default.subscriber_patience)
        .field_unless("queue", config.queue, &default.queue)
        .field_unless("chunk_size", config.chunk_size, &default.chunk_size)
        .maybe("lock_ttl", config.lock_ttl.filter(|it| Some(*it) != default.lock_ttl).map(span))
}

fn disks(disks: Disks) -> Fields {
    Fields::default().span_unless("latency", disks.latency, Disks::default().latency)
}

fn network(network: NetworkSettings) -> Fields {
    Fields::default()
        .span_unless("latency", network.latency, Duration::ZERO)
        .span_unless("jitter", network.jitter, Duration::ZERO)
        .field_unless("loss_ppm", network.loss_ppm, &0)
        .field_unless("duplicate_ppm", network.duplicate_ppm, &0)
}

fn clocks(clocks: &Clocks) -> Fields {
    Fields::default().field_unless("bound_ppm", clocks.bound_ppm, &0).field_unless(
        "lessees_ppm",
        clocks.lessees_ppm,
        &0,
    )
}

fn clock(clock: MemberClock) -> Fields {
    Fields::default()
        .field("member", clock.member)
        .span_unless("offset", clock.offset, default_offset(clock.member))
        .field_unless("drift_ppm", clock.drift_ppm, &0)
}

fn ending(ending: &Ending, variables: &Variables) -> Fields {
    let core = (!ending.core.is_empty())
        .then(|| array(ending.core.iter().map(|it| member(*it, variables))));
    Fields::default().span("at", ending.at).maybe("core", core)
}

fn log(scenario: &Script) -> Fields {
    let Script { log, log_name, upkeep, .. } = scenario;
    let off = (*log_name == PartName::MODELLED).then(|| quoted("off"));
    Fields::default()
        .field("name", quoted(log_name.as_str()))
        .field_unless("required", scenario.is_log_required, &false)
        .span_unless("commit_delay", log.commit, DELAYS.commit)
        .span_unless("apply_delay", log.apply, DELAYS.apply)
        .span_unless("confirm_delay", log.confirm, DELAYS.confirm)
        .maybe("election_timeout", upkeep.election_timeout.map(self::span).or(off))
        .maybe("compact_every", upkeep.compact_every)
}

fn step(step: &ScriptStep) -> Fields {
    let mut fields = match step.start {
        Start::Fixed => Fields::default().span("at", step.at),
        Start::AfterEffect(gap) => {
            Fields::default().field("at", quoted(&format!("+{}", Span(gap))))
        }
        Start::AfterEnd(gap) => Fields::default().span("wait", gap),
    };
    fields.0.push(action(step));
    match &step.variables.names[..] {
        [] => fields,
        [name] => fields.field("as", quoted(name)),
        names => fields.field("as", array(names.iter().map(|name| quoted(name)))),
    }
}

/// A step's action, without its time.
pub(super) fn action(step: &ScriptStep) -> String {
    notation::insert(step, instruction(&step.action))
}

/// A member's number, role or name.
pub(super) fn member(member: MemberId, variables: &Variables) -> String {
    variables.selector(member).map_or_else(|| member.to_string(), ToString::to_string)
}

fn instruction(action: &Instruction) -> String {
    match action {
        Instruction::Request {
            request,
            member,
            client: lessee,
            expected: answer,
            timeout,
            until,
        } => {
            let name = text::name_of_request(request);
            let fields = self::request(request);
            let lessee = lessee.as_deref().map(quoted);
            let answer = answer.map(self::answer);
            let timeout = timeout.map(self::span);
            let fields = fields.maybe("member", *member).maybe("lessee", lessee);
            let fields = fields.maybe("answer", answer).maybe("timeout", timeout);
            let fields = fields.maybe("until", until.map(|it| quoted(it.word())));
            format!("{name} = {}", fields.inline())
        }
        Instruction::Fault(fault) => self::fault(fault),
        Instruction::Operation(it) => fault(&BTreeMap::from([(it.what.name(), it.fields())])),
        Instruction::Inject(injection) => fault(&BTreeMap::from([("inject", injection)])),
    }
}

fn answer(ExpectedAnswer { kind, is_negated }: ExpectedAnswer) -> String {
    let word = quoted(kind.word());
    if is_negated { Fields::default().field("not", word).inline() } else { word }
}

fn request(request: &Request) -> Fields {
    let none = Fields::default();
    match request {
        Request::Grant { id, ttl } => none.maybe("lease", *id).span("ttl", ttl.as_duration()),
        Request::GrantOnce { request, ttl } => {
            none.field("request", request.0).span("ttl", ttl.as_duration())
        }
        Request::Revoke { id }
        | Request::Renew { id }
        | Request::Lookup { id }
        | Request::TimeToLive { id } => none.field("lease", id),
        Request::Items { id, after, limit } => {
            let after = after.as_ref().map(key);
            none.field("lease", id).maybe("after", after).field("limit", limit)
        }
        Request::Attach { id, items }
        | Request::Detach { id, items }
        | Request::Claim { id, items } => none.field("lease", id).field("items", keys(items)),
        Request::Host(HostCommand { lease, items, payload }) => {
            let payload = String::from_utf8_lossy(payload);
            let payload = (!payload.is_empty()).then(|| quoted(&payload));
            none.maybe("lease", *lease).field("items", keys(items)).maybe("payload", payload)
        }
        Request::Leases { order, after, limit } => {
            let expiry = (*order == LeaseOrder::Expiry).then(|| quoted("expiry"));
            let after = after.map(|lease| lease.record.id);
            none.maybe("order", expiry).maybe("after", after).field("limit", limit)
        }
        Request::LeaseOf { item } => none.field("item", key(item)),
        Request::Promote | Request::Demote => none,
    }
}

/// A fault as serde writes it, without the braces of the enclosing table.
fn fault(fault: &impl Serialize) -> String {
    let mut table = String::new();
    fault
        .serialize(toml::ser::ValueSerializer::new(&mut table))
        .expect("a fault has a form in TOML");
    let field = table.strip_prefix('{').and_then(|table| table.strip_suffix('}'));
    field.expect("a fault is a table of one field").trim().to_owned()
}

fn herd(herd: &Herd) -> Fields {
    let fields = Fields::default()
        .field("name", quoted(&herd.name))
        .field("leases", herd.leases)
        .field("first_lease", herd.first_lease)
        .span("ttl", herd.ttl.as_duration())
        .span("start", herd.start)
        .span("over", herd.over)
        .maybe("renew_every", herd.renew_every.map(self::span))
        .maybe("until", herd.until.map(self::span))
        .field_unless("items", herd.items, &1)
        .maybe("timeout", herd.timeout.map(self::span))
        .field_unless("keep_alive", herd.keep_alive, &false)
        .maybe("drift_ppm", herd.drift_ppm)
        .maybe("endpoints", herd.has_one_endpoint.then_some(1));
    match herd.policy {
        Policy::Plain => fields,
        Policy::Writes => fields.field("writes", true),
        Policy::Etcd { pings } => {
            fields.field("client", quoted("etcd")).field_unless("pings", pings, &false)
        }
    }
}

pub(super) fn expectation(expect: &ScriptExpect) -> Fields {
    let none = Fields::default();
    let times = match (expect.start, expect.to) {
        (Start::AfterEffect(gap), _) => none.span("within", gap),
        (Start::AfterEnd(gap), _) => none.span("wait", gap),
        (Start::Fixed, None) => none.span("at", expect.at),
        (Start::Fixed, Some(to)) => none.span("from", expect.at).span("to", to),
    };
    condition(times, expect)
}

pub(super) fn expectation_without_time(expect: &ScriptExpect, eventually: bool) -> Fields {
    condition(Fields::default(), expect).field_unless("eventually", eventually, &false)
}

fn condition(times: Fields, expect: &ScriptExpect) -> Fields {
    let member = expect.member.map(|it| member(it, &expect.variables));
    let is_of_primary = matches!(expect.condition, Condition::Primary | Condition::OtherPrimary);
    let fields = times.maybe("member", member.as_ref().filter(|_| !is_of_primary));
    match &expect.condition {
        Condition::Present(id, present) => fields.field("lease", id).field("present", present),
        Condition::Items(id, items) => fields.field("lease", id).field("items", keys(items)),
        Condition::Holder(item, holder) => {
            fields.field("item", key(item)).field("holder", or_none(*holder))
        }
        Condition::Key(item, present) => fields.field("key", key(item)).field("present", present),
        Condition::Leases(count) => fields.field("leases", count),
        Condition::Primary => fields.field("primary", or_none(member)),
        Condition::OtherPrimary => {
            let other = member.map(|old| Fields::default().field("not", old).inline());
            fields.field("primary", other.unwrap_or_else(|| quoted("any")))
        }
        Condition::Lock(lock, holders) => {
            let fields = fields.field("lock", key(lock));
            match holders {
                LockHolders::None => fields.field("holder", quoted("none")),
                LockHolders::Any => fields.field("holder", quoted("any")),
                LockHolders::Only(client) => fields.field("holder", quoted(client)),
                LockHolders::AtMost(most) => fields.field("holders_at_most", most),
            }
        }
        Condition::Lapsed(count) => fields.field("lapsed", count),
        Condition::Remaining { lease, at_least, at_most } => fields
            .field("lease", lease)
            .maybe("remaining_at_least", at_least.map(self::span))
            .maybe("remaining_at_most", at_most.map(self::span)),
        Condition::Expired { every, at_least, at_most } => fields
            .span("every", *every)
            .maybe("expired_at_least", *at_least)
            .maybe("expired_at_most", *at_most),
    }
}

/// The fields of a table, each as `name = value`.
#[derive(Default)]
pub(super) struct Fields(Vec<String>);

impl Fields {
    fn field(mut self, name: &str, value: impl Display) -> Self {
        self.0.push(format!("{name} = {value}"));
        self
    }

    fn maybe(self, name: &str, value: Option<impl Display>) -> Self {
        match value {
            Some(value) => self.field(name, value),
            None => self,
        }
    }

    fn field_unless<T: Display + PartialEq>(self, name: &str, value: T, default: &T) -> Self {
        self.maybe(name, Some(value).filter(|value| value != default))
    }

    fn span(self, name: &str, span: Duration) -> Self {
        self.field(name, self::span(span))
    }

    fn span_unless(self, name: &str, span: Duration, default: Duration) -> Self {
        self.maybe(name, Some(span).filter(|span| *span != default).map(self::span))
    }

    fn lines(&self) -> String {
        self.0.iter().map(|field| format!("{field}\n")).collect()
    }

    pub(super) fn inline(&self) -> String {
        if self.0.is_empty() { "{}".to_owned() } else { format!("{{ {} }}", self.0.join(", ")) }
    }
}

fn span(span: Duration) -> String {
    quoted(&Span(span).to_string())
}

fn quoted(text: &str) -> String {
    toml::Value::from(text).to_string()
}

fn key(item: &Item) -> String {
    quoted(&String::from_utf8_lossy(item.key()))
}

fn keys(items: &[Item]) -> String {
    array(items.iter().map(key))
}

fn array(values: impl Iterator<Item = String>) -> String {
    format!("[{}]", Vec::from_iter(values).join(", "))
}

fn or_none(number: Option<impl Display>) -> String {
    number.map_or_else(|| quoted("none"), |number| number.to_string())
}
