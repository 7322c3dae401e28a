//! Converts a parsed file to a scenario, and validates what the file's types cannot express.

use std::collections::BTreeSet;
use std::ops::Range;
use std::path::Path;
use std::time::Duration;

use lessor::{
    HostCommand, Item, Lease, LeaseId, LeaseOrder, LeaseRecord, MemberId, Request, RequestId, Ttl,
};
use serde::Deserialize as _;
use toml::Spanned;

use super::deployment::Settings;
use super::error::{REFERENCE, not_toml, pasted, sentence};
use super::fault::unknown_member;
use super::file::{self, Ask, Delivery, File};
use super::omitted::Omitted;
use super::operation::Operation;
use super::ranges::{self, Ranges};
use super::script::Stated;
use super::settings::Delays;
use super::span::Span;
use super::variables::is_member;
use super::{
    Environment, ExpectedAnswer, Fault, Instruction, PartName, SCHEMA, ScenarioError, Script,
    ScriptStep, notation, spelling, step, upgrade,
};

use self::surroundings::{check_intervals, delays, disks, network};

mod herds;
mod surroundings;

pub(super) fn parse(
    path: &Path,
    text: &str,
    environment: &Environment,
) -> Result<Script, ScenarioError> {
    let Parsed { mut script, ranges, omitted, ending_line } =
        parse_with(path, text, environment, &mut |it| it.least)?;
    if !ranges.is_empty() || omitted.any {
        let highest = parse_with(path, text, environment, &mut |it| it.most)?.script;
        // Each rule between durations bounds some by another key's, as `duration` bounds `at`. So these draws are
        // the worst cases.
        for key in BTreeSet::from_iter(ranges.iter().map(|it| &it.key)) {
            parse_with(path, text, environment, &mut |it| {
                if it.key == *key { it.least } else { it.most }
            })?;
        }
        let environment = environment.clone();
        script.ranges = Some(
            Ranges { text: text.to_owned(), all: ranges, highest, omitted, environment }.into(),
        );
    }
    changes_of_the_group(&script)
        .and_then(|()| notation::check_names(&script, ending_line))
        .map_err(|(line, message)| ScenarioError::Invalid {
            path: path.to_owned(),
            line,
            message,
        })?;
    Ok(script)
}

/// A file with one value of each range. The order of its steps is not checked.
pub(super) struct Parsed {
    pub(super) script: Script,
    ranges: Vec<ranges::Range>,
    omitted: Omitted,
    ending_line: usize,
}

pub(super) fn parse_with(
    path: &Path,
    text: &str,
    environment: &Environment,
    choose: &mut dyn FnMut(&ranges::Range) -> Duration,
) -> Result<Parsed, ScenarioError> {
    let ends: Vec<usize> = text.match_indices('\n').map(|(at, _)| at).collect();
    let line = |at: usize| ends.partition_point(|end| *end < at) + 1;
    let invalid =
        |line, message| ScenarioError::Invalid { path: path.to_path_buf(), line, message };
    let syntax = |error: toml::de::Error| {
        invalid(error.span().map_or(1, |span| line(span.start)), sentence(&error))
    };
    let diagnostic =
        |diagnostic: Diagnostic| invalid(line(diagnostic.location.start), diagnostic.message);
    let document = spelling::parse(text).map_err(|error| {
        let line = error.span().map_or(1, |span| line(span.start));
        let pasted = text.lines().nth(line - 1).and_then(pasted);
        invalid(line, pasted.unwrap_or_else(|| not_toml(&error)))
    })?;
    // Another schema may have other fields, so check the version first.
    let head = file::Head::of(&document).map_err(syntax)?;
    let found = *head.schema.get_ref();
    if !(1..=SCHEMA).contains(&found) {
        let path = path.to_path_buf();
        let line = line(head.schema.span().start);
        return Err(ScenarioError::OtherSchema { path, line, found });
    }
    let defaults = upgrade::old_defaults(found, head.seed);
    // The document will borrow the defaults, so it must be dropped first.
    let mut document = document;
    let ranges = ranges::substitute(document.get_mut(), &line, choose).map_err(diagnostic)?;
    upgrade::upgrade(document.get_mut(), found, &defaults);
    let omitted = Omitted::find(document.get_mut(), environment.members, &mut |copies| {
        ranges::redraw(copies, &ranges, choose);
    });
    let omitted = omitted.map_err(diagnostic)?;
    let extracted = notation::extract(document.get_mut()).map_err(diagnostic)?;
    let file = File::deserialize(toml::Deserializer::from(document)).map_err(syntax)?;
    let ending_line =
        file.ending.as_ref().and_then(|it| it.core.first()).map_or(0, |it| line(it.span().start));
    let checker = Checker::new(&file).map_err(diagnostic)?;
    let log_line = file.log.as_ref().map_or(1, |it| line(it.span().start));
    let log = checker.log(file.log).map_err(diagnostic)?;
    let upkeep = checker.upkeep(&log).map_err(diagnostic)?;
    let mut configs = file.member.iter().map(|it| &it.config).chain([&file.config]);
    configs.try_for_each(check_intervals).map_err(diagnostic)?;
    let defaults = environment.config.clone().unwrap_or_else(|| upkeep.default_config());
    let stated = Some(Stated {
        host: file.host.is_some(),
        store: file.store.is_some(),
        forwards: file.forwards.is_some(),
    });
    let host = file.host.or(environment.host.clone()).unwrap_or(PartName::DRIVER);
    let default_store = default_store(&file.expect, &file.step);
    let mut scenario = Script {
        name: path.file_stem().unwrap_or_default().to_string_lossy().into_owned(),
        story: story(text),
        seed: file.seed,
        may_miss: file.may_miss,
        twins: file.twins,
        commits_twice: file.commits_twice,
        // A custom host may be unable to forward.
        forwards: file.forwards.unwrap_or(host == PartName::DRIVER),
        retries: file.retries.unwrap_or(true),
        members: checker.members,
        duration: checker.duration,
        ends_early: false,
        times_from: file.times_from,
        store: file.store.or(environment.store.clone()).unwrap_or(default_store),
        host,
        stated,
        deployment: Settings::new(file.deployment),
        config: checker.configs(defaults, &file.config, &file.member).map_err(diagnostic)?,
        log: delays(&log),
        upkeep,
        log_name: log.name.unwrap_or(PartName::MODELLED),
        is_log_required: log.required,
        disks: disks(&file.disk),
        network: network(&file.network).map_err(diagnostic)?,
        clocks: checker.clocks(&file.clocks, &file.clock).map_err(diagnostic)?,
        ending: file
            .ending
            .map(|ending| checker.ending(&ending))
            .transpose()
            .map_err(diagnostic)?,
        core: extracted.core,
        steps: Vec::new(),
        herds: Vec::new(),
        ranges: None,
        expects: Vec::new(),
    };
    // serde also takes an array for a table, which has no variables.
    let mut of_steps = extracted.steps.into_iter();
    let mut faults = Vec::new();
    let mut last_location = None;
    for step in file.step {
        let (variables, downtime) = of_steps.next().unwrap_or_default();
        let location = step.span();
        let line = line(location.start);
        let is_copy = last_location.replace(location.clone()) == Some(location.clone());
        let (at, action, named) = checker.step(step.into_inner(), location).map_err(diagnostic)?;
        faults.extend(action.fault().map(|fault| (fault.clone(), named.clone())));
        if action.is_host_command() && !scenario.carries_out_commands() {
            let message = "`host` needs host = \"driver\" and store = \"redb\" or \"journal\": no other parts carry \
                           out its commands";
            return Err(diagnostic(self::diagnostic(named, message)));
        }
        let position = Some(scenario.steps.len());
        let step = ScriptStep::new(at, line, action);
        scenario.steps.push(ScriptStep { position, is_copy, variables, downtime, ..step });
    }
    scenario.steps.sort_by_key(|step| step.at);
    if omitted.log {
        scenario = scenario.fill_log(environment).map_err(|message| invalid(log_line, message))?;
    }
    check_faults(faults, &scenario.log_name).map_err(diagnostic)?;
    scenario.herds = checker.herds(file.herd, &scenario).map_err(diagnostic)?;
    let mut of_expects = extracted.expects.into_iter();
    for expect in &file.expect {
        let line = line(expect.span().start);
        let expect =
            checker.expectation(&scenario, line, expect, of_expects.next().unwrap_or_default());
        scenario.expects.push(expect.map_err(diagnostic)?);
    }
    let filled = scenario.fill_times(&omitted, environment, choose);
    filled.map_err(|message| invalid(line(file.duration.span().start), message))?;
    scenario.ends_early = file.ends_early.unwrap_or(scenario.ends_early);
    Ok(Parsed { script: scenario, ranges, omitted, ending_line })
}

/// An expectation about a key needs a host table, unless host commands write the keys.
fn default_store(expects: &[Spanned<file::Expect>], steps: &[Spanned<step::Step>]) -> PartName {
    let mut actions = steps.iter().flat_map(|step| &step.get_ref().actions);
    let needs_table = expects.iter().any(|expect| expect.get_ref().key.is_some())
        && !actions.any(|(action, _)| matches!(action, step::Action::Ask(Ask::Host(_))));
    if needs_table { PartName::REDB_KEYS } else { PartName::REDB }
}

/// Refuses the first fault that is impossible on this log. Each comes with its location.
fn check_faults(faults: Vec<(Fault, Range<usize>)>, log: &PartName) -> Result<(), Diagnostic> {
    let Some((fault, location)) = faults.into_iter().find(|(it, _)| !it.is_possible_on(log)) else {
        return Ok(());
    };
    let fault = fault.kind().name();
    let message =
        format!("`{fault}` cannot happen with the log \"{log}\"; leave it out, or use another log");
    Err(diagnostic(location, message))
}

/// Checks that the cluster has an initial member, that some member stays, and that none rejoins.
/// Returns the offending line.
fn changes_of_the_group(scenario: &Script) -> Result<(), (usize, String)> {
    let mut left = BTreeSet::new();
    let mut left_by_role = 0;
    for step in &scenario.steps {
        match &step.action {
            Instruction::Fault(Fault::Leave { member, .. }) => {
                if step.variables.members.is_empty() {
                    left.insert(*member);
                } else {
                    left_by_role += 1;
                }
                if left.len() + left_by_role == usize::from(scenario.members) {
                    return Err((
                        step.line,
                        "all members leave the group; let one stay".to_owned(),
                    ));
                }
            }
            Instruction::Fault(Fault::Join { member }) if left.contains(member) => {
                let message = format!(
                    "member {member} has left the group, and the number of a member that has left must not come \
                     back; use another one"
                );
                return Err((step.line, message));
            }
            Instruction::Fault(Fault::Join { .. }) if scenario.founders().next().is_none() => {
                let message =
                    "all members join the cluster, so it has no initial member; remove one `join`";
                return Err((step.line, message.to_owned()));
            }
            Instruction::Fault(_)
            | Instruction::Request { .. }
            | Instruction::Operation(_)
            | Instruction::Inject(_) => {}
        }
    }
    Ok(())
}

/// An error message and its location in the text.
pub(super) struct Diagnostic {
    location: Range<usize>,
    message: String,
}

pub(super) fn diagnostic(location: Range<usize>, message: impl Into<String>) -> Diagnostic {
    Diagnostic { location, message: message.into() }
}

/// The comment lines at the top of the file.
fn story(text: &str) -> String {
    let lines = text.lines().map_while(|line| line.strip_prefix('#'));
    let lines = lines.map(|line| line.strip_prefix(' ').unwrap_or(line).trim_end());
    lines.collect::<Vec<_>>().join("\n")
}

/// Validates member numbers and times against the scenario's size and duration.
pub(super) struct Checker {
    members: u8,
    duration: Duration,
}

impl Checker {
    fn new(file: &File) -> Result<Self, Diagnostic> {
        let members = *file.members.get_ref();
        let duration = file.duration.get_ref().0;
        let most = MOST_MEMBERS;
        let known = u8::try_from(members).ok().filter(|members| (1..=most).contains(members));
        let members = known.ok_or_else(|| {
            diagnostic(
                file.members.span(),
                format!("members is {members}, but must be 1 to {most}"),
            )
        })?;
        if duration.is_zero() || duration > LONGEST {
            let message = "duration must be more than 0s and at most 30d";
            return Err(diagnostic(file.duration.span(), message));
        }
        Ok(Self { members, duration })
    }

    /// Returns a step's time, its action and the action's location.
    fn step(
        &self,
        step: step::Step,
        location: Range<usize>,
    ) -> Result<(Duration, Instruction, Range<usize>), Diagnostic> {
        let at = self.moment("at", &step.at)?;
        let count = step.actions.len();
        let Ok([(action, named)]) = <[_; 1]>::try_from(step.actions) else {
            let count = if count == 0 { "none".to_owned() } else { count.to_string() };
            let message = format!(
                "a step must have exactly one action, but this one has {count}; see {REFERENCE}"
            );
            return Err(diagnostic(location, message));
        };
        let action = match action {
            step::Action::Ask(ask) => self.ask(ask)?,
            step::Action::Inject(injection) => {
                if !is_member(injection.member, self.members) {
                    return Err(diagnostic(named, unknown_member(injection.member, self.members)));
                }
                Instruction::Inject(injection)
            }
            step::Action::Operation(name, fields) => {
                let invalid = |message| diagnostic(named.clone(), message);
                let member = fields.member;
                let operation = Operation::read(name, fields);
                let operation = operation.map_err(|error| invalid(sentence(&error)))?;
                let mistake = match member {
                    Some(_) if !operation.what.has_member() => {
                        Some(format!("`{name}` takes no `member`; remove it"))
                    }
                    Some(id) if !is_member(id, self.members) => {
                        Some(unknown_member(id, self.members))
                    }
                    _ => operation.what.mistake(),
                };
                mistake.map_or(Ok(Instruction::Operation(operation)), |it| Err(invalid(it)))?
            }
            step::Action::Fault(fault) => match fault.mistake(self.members) {
                Some(message) => return Err(diagnostic(named, message)),
                None => Instruction::Fault(fault),
            },
        };
        Ok((at, action, named))
    }

    fn ask(&self, ask: Ask) -> Result<Instruction, Diagnostic> {
        let (request, Delivery { member, lessee, answer, timeout, until }) = match ask {
            Ask::Grant(grant) => {
                let ttl = requested_ttl(&grant.ttl, grant.answer)?;
                let id = grant.lease.as_ref().map(lease).transpose()?;
                let request = Request::Grant { id, ttl };
                (request, grant.delivery())
            }
            Ask::GrantOnce(grant) => {
                let request = RequestId((*grant.request.get_ref()).into());
                let ttl = requested_ttl(&grant.ttl, grant.answer)?;
                let request = Request::GrantOnce { request, ttl };
                (request, grant.delivery())
            }
            Ask::Revoke(of) => of_lease(of, |id| Request::Revoke { id })?,
            Ask::Renew(of) => of_lease(of, |id| Request::Renew { id })?,
            Ask::Lookup(of) => of_lease(of, |id| Request::Lookup { id })?,
            Ask::TimeToLive(of) => of_lease(of, |id| Request::TimeToLive { id })?,
            Ask::Items(of) => {
                let after = of.after.as_deref().map(Item::from);
                let request =
                    Request::Items { id: lease(&of.lease)?, after, limit: of.limit as usize };
                (request, of.delivery())
            }
            Ask::Attach(of) => of_items(of, |id, items| Request::Attach { id, items })?,
            Ask::Detach(of) => of_items(of, |id, items| Request::Detach { id, items })?,
            Ask::Claim(of) => of_items(of, |id, items| Request::Claim { id, items })?,
            Ask::Leases(of) => {
                let after = of.after.as_ref().map(|id| after(id, of.order)).transpose()?;
                let request = Request::Leases { order: of.order, after, limit: of.limit as usize };
                (request, of.delivery())
            }
            Ask::LeaseOf(of) => {
                let request = Request::LeaseOf { item: of.item.as_str().into() };
                (request, of.delivery())
            }
            Ask::Host(of) => {
                let lease = of.lease.as_ref().map(lease).transpose()?;
                let items = items(&of.items);
                let payload = of.payload.as_bytes().to_vec();
                let request = Request::Host(HostCommand { lease, items, payload });
                (request, of.delivery())
            }
            Ask::Promote(of) => (Request::Promote, of.delivery()),
            Ask::Demote(of) => (Request::Demote, of.delivery()),
        };
        let member = member.map(|member| self.member(&member)).transpose()?;
        let timeout = timeout.map(|span| positive("timeout", &span)).transpose()?;
        Ok(Instruction::Request {
            request,
            member,
            client: lessee,
            expected: answer,
            timeout,
            until,
        })
    }

    pub(super) fn member(&self, member: &Spanned<i64>) -> Result<MemberId, Diagnostic> {
        let location = member.span();
        let member = *member.get_ref();
        if member > 0 && is_member(MemberId(member.unsigned_abs()), self.members) {
            return Ok(MemberId(member.unsigned_abs()));
        }
        Err(diagnostic(location, unknown_member(member, self.members)))
    }

    pub(super) fn moment(&self, name: &str, at: &Spanned<Span>) -> Result<Duration, Diagnostic> {
        let location = at.span();
        let at = *at.get_ref();
        let end = Span(self.duration);
        if at.0 <= self.duration {
            return Ok(at.0);
        }
        Err(diagnostic(
            location,
            format!("`{name}` is {at}, after the end of the scenario at {end}"),
        ))
    }
}

fn of_lease(
    of: file::OfLease,
    request: fn(LeaseId) -> Request,
) -> Result<(Request, Delivery), Diagnostic> {
    Ok((request(lease(&of.lease)?), of.delivery()))
}

fn of_items(
    of: file::OfItems,
    request: fn(LeaseId, Vec<Item>) -> Request,
) -> Result<(Request, Delivery), Diagnostic> {
    let request = request(lease(&of.lease)?, items(&of.items));
    Ok((request, of.delivery()))
}

/// The last lease of the previous page, of which only the id matters.
fn after(id: &Spanned<i64>, order: LeaseOrder) -> Result<Lease, Diagnostic> {
    if order != LeaseOrder::Id {
        let message = "`after` needs order = \"id\", because an expiry cannot be written down";
        return Err(diagnostic(id.span(), message));
    }
    let record = LeaseRecord { id: lease(id)?, ttl: Ttl::MAX, remaining: None };
    Ok(Lease { record, expiry: None, items: 0 })
}

pub(super) fn lease(id: &Spanned<i64>) -> Result<LeaseId, Diagnostic> {
    let none = || diagnostic(id.span(), "lease 0 cannot exist; an id is any other whole number");
    LeaseId::new(*id.get_ref()).ok_or_else(none)
}

/// A TTL that the engine accepts, unless the step expects a rejection.
fn requested_ttl(ttl: &Spanned<Span>, answer: Option<ExpectedAnswer>) -> Result<Ttl, Diagnostic> {
    match answer {
        None | Some(ExpectedAnswer::OK) => grantable(ttl),
        Some(_) => Ok(positive("ttl", ttl)?.into()),
    }
}

/// A TTL that the engine accepts.
fn grantable(ttl: &Spanned<Span>) -> Result<Ttl, Diagnostic> {
    let granted = Ttl::from(positive("ttl", ttl)?);
    if granted <= Ttl::MAX {
        return Ok(granted);
    }
    let message = format!(
        "ttl is {}, but a lessor refuses more than {}; \
         to test the refusal, add answer = \"too-large\"",
        ttl.get_ref(),
        Ttl::MAX,
    );
    Err(diagnostic(ttl.span(), message))
}

pub(super) fn positive(name: &str, span: &Spanned<Span>) -> Result<Duration, Diagnostic> {
    if span.get_ref().0.is_zero() {
        return Err(diagnostic(span.span(), format!("`{name}` is 0s, but must be longer")));
    }
    Ok(span.get_ref().0)
}

pub(super) fn items(keys: &[String]) -> Vec<Item> {
    keys.iter().map(|key| key.as_str().into()).collect()
}

/// The default delays of the modelled log.
pub const DELAYS: Delays = Delays {
    commit: Duration::from_millis(2),
    apply: Duration::from_millis(1),
    confirm: Duration::from_millis(1),
};
pub(crate) use lessor_test::internal::MOST_MEMBERS;
/// The maximum duration. A fault of this length lasts for good.
pub(crate) const LONGEST: Duration = Duration::from_secs(30 * 86_400);
const MAX_LEASES: u32 = 1_000_000;

/// A member's initial clock reading. Each member has a different epoch.
pub(super) fn default_offset(member: MemberId) -> Duration {
    Duration::from_secs(3_600 * member.0)
}
