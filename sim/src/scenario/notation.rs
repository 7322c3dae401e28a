//! Reads and writes [variables](super::variables) in TOML.
//!
//! The serde types of faults take only numbers for members. So this module takes the
//! variables out of a parsed document before serde sees it, and puts them into the text that serde has written.

use std::collections::BTreeMap;
use std::convert::Infallible;
use std::sync::LazyLock;
use std::time::Duration;

use lessor::MemberId;
use toml::Spanned;
use toml::de::{DeArray, DeTable, DeValue};

use super::check::{Diagnostic, MOST_MEMBERS, diagnostic};
use super::omitted::{CheckTime, Omitted};
use super::variables::{MAX_PLACEHOLDERS, Selector, Variables, placeholder, placeholder_position};
use super::{PartName, Script, ScriptStep, Span, Start, span};

pub(super) type Value<'i> = Spanned<DeValue<'i>>;

/// A parsed number borrows its text.
pub(super) const NUMBERS: [&str; MOST_MEMBERS as usize] = ["1", "2", "3", "4", "5", "6", "7"];

/// What was taken out of a document, in the order of its tables.
#[derive(Default)]
pub(super) struct Extracted {
    /// Each step's variables and downtime.
    pub(super) steps: Vec<(Variables, Option<Span>)>,
    /// Each expectation's variables, and whether it expects another primary than the one that it names.
    pub(super) expects: Vec<(Variables, bool)>,
    pub(super) core: Variables,
}

/// Leaves values of a wrong type in place, for serde to report.
pub(super) fn extract(document: &mut DeTable<'_>) -> Result<Extracted, Diagnostic> {
    let mut extracted = Extracted::default();
    for step in tables(document, "step") {
        extracted.steps.push(of_step(step)?);
    }
    for expect in tables(document, "expect") {
        extracted.expects.push(of_expectation(expect)?);
    }
    for ending in tables(document, "ending") {
        take_members(&mut extracted.core, fields(ending, &["core"]))?;
    }
    for (name, key) in [("clock", "member"), ("member", "number")] {
        tables(document, name).try_for_each(|table| refuse_role(table, name, key))?;
    }
    Ok(extracted)
}

/// Replaces each step with `member = "all"` by one for each member, unless a step gives a member that name.
pub(super) fn repeat_for_all(document: &mut DeTable<'_>) {
    let is_all = |value: &Value<'_>| value.get_ref().as_str() == Some("all");
    if tables(document, "step").flat_map(|step| fields(step, &["as"])).any(|it| is_all(it)) {
        return;
    }
    let members = document.get("members").and_then(number_of).map_or(1, |count| count.0);
    let Some(DeValue::Array(steps)) = document.get_mut("step").map(Spanned::get_mut) else {
        return;
    };
    for mut step in std::mem::replace(steps, DeArray::new()) {
        if !member_of(&mut step).is_some_and(|member| is_all(member)) {
            steps.push(step);
            continue;
        }
        for (_, number) in (0..members).zip(NUMBERS) {
            *member_of(&mut step).expect("it was found above").get_mut() =
                DeValue::parse(number).expect("it is a number").into_inner();
            steps.push(step.clone());
        }
    }
}

fn member_of<'t, 'i>(step: &'t mut Value<'i>) -> Option<&'t mut Value<'i>> {
    actions(as_table(step)?).find_map(|(_, action)| action.get_mut("member"))
}

fn of_step(step: &mut DeTable<'_>) -> Result<(Variables, Option<Span>), Diagnostic> {
    let mut variables = Variables::default();
    let mut downtime = None;
    let names = step.remove("as");
    for (name, action) in actions(step) {
        if let Some(misplaced) = action.get("as").filter(|_| name != "inject") {
            let message = format!("`as` belongs to the step, not to `{name}`; put it beside `at`");
            return Err(diagnostic(misplaced.span(), message));
        }
        if name == "join" {
            refuse_role(action, name, "member")?;
        }
        if ["crash", "kill", "stop", "demote"].contains(&name)
            && let Some(value) = action.remove("for")
        {
            let invalid =
                || diagnostic(value.span(), format!("`for` in {name} must be {}", span::FORM));
            downtime =
                Some(Span(value.get_ref().as_str().and_then(span::parse).ok_or_else(invalid)?));
        }
        visit_members(name, action, &mut |group| take_members(&mut variables, group))?;
    }
    if let Some(mut names) = names {
        variables.names = elements(&mut names).iter().map(name_of).collect::<Result<_, _>>()?;
        let roles = variables.members.iter().filter(|it| matches!(it, Selector::Role(..))).count();
        if variables.names.len() != roles {
            let message = format!(
                "`as` needs one name for each role in its step (\"leader\", \"primary\", \"follower\" or \"any\"); \
                 names: {}, roles: {roles}",
                variables.names.len()
            );
            return Err(diagnostic(names.span(), message));
        }
    }
    Ok((variables, downtime))
}

fn of_expectation(expect: &mut DeTable<'_>) -> Result<(Variables, bool), Diagnostic> {
    let mut variables = Variables::default();
    take_members(&mut variables, fields(expect, &["member"]))?;
    let Some(primary) = expect.get_mut("primary") else { return Ok((variables, false)) };
    let excluded = match primary.get_ref().as_table() {
        Some(table) if table.len() == 1 => table.get("not").map(|it| it.get_ref().clone()),
        _ => (primary.get_ref().as_str() == Some("any")).then(|| DeValue::String("none".into())),
    };
    let is_other = excluded.is_some();
    if let Some(excluded) = excluded {
        *primary.get_mut() = excluded;
    }
    let word = primary.get_ref().as_str();
    if !primary.get_ref().is_integer() && !matches!(word.map(Selector::of), Some(Selector::Name(_)))
    {
        let message = "`primary` must be a member's number or name, \"any\", \"none\", or { not = MEMBER }; a step \
                       names a member with `as`";
        return Err(diagnostic(primary.span(), message));
    }
    if word != Some("none") {
        take_members(&mut variables, vec![primary])?;
    }
    Ok((variables, is_other))
}

fn name_of(value: &Value<'_>) -> Result<String, Diagnostic> {
    match value.get_ref().as_str().map(Selector::of) {
        Some(Selector::Name(name)) if name != "none" && PartName::new(&name).is_some() => Ok(name),
        _ => {
            let message = "a name in `as` has 1 to 32 of `a` to `z`, `0` to `9` and `-`, and is neither a role nor \
                           \"none\"; for example as = \"old\"";
            Err(diagnostic(value.span(), message))
        }
    }
}

fn refuse_role(table: &DeTable<'_>, name: &str, key: &str) -> Result<(), Diagnostic> {
    let Some(value) = table.get(key).filter(|it| it.get_ref().is_str()) else { return Ok(()) };
    let message = format!(
        "`{key}` in {name} applies from the start, when no member has a role; give a number"
    );
    Err(diagnostic(value.span(), message))
}

/// Replaces roles and names by placeholders. Within one group, each further "follower" or "any" is another member.
fn take_members(variables: &mut Variables, group: Vec<&mut Value<'_>>) -> Result<(), Diagnostic> {
    let mut taken = Vec::new();
    for value in group {
        if let Some(number) = number_of(value).filter(|it| placeholder_position(*it).is_some()) {
            return Err(diagnostic(value.span(), format!("there is no member {number}")));
        }
        let Some(selector) = selector_of(value)? else { continue };
        let known = &mut variables.members;
        let is_same =
            |at: &usize| known[*at] == selector && !(selector.is_ambiguous() && taken.contains(at));
        let position = (0..known.len()).find(is_same).unwrap_or(known.len());
        if position == MAX_PLACEHOLDERS {
            let message = format!("a step may have at most {MAX_PLACEHOLDERS} roles and names");
            return Err(diagnostic(value.span(), message));
        }
        known.extend((position == known.len()).then_some(selector));
        taken.push(position);
        *value.get_mut() =
            DeValue::parse(&PLACEHOLDERS[position]).expect("it is a number").into_inner();
    }
    Ok(())
}

/// Reads a role, a name, or `{ role = ROLE, not = NAMES }`. Returns `None` for any other type of value.
fn selector_of(value: &Value<'_>) -> Result<Option<Selector>, Diagnostic> {
    let word = |value: &Value<'_>| value.get_ref().as_str().map(Selector::of);
    let Some(table) = value.get_ref().as_table() else { return Ok(word(value)) };
    let names = table
        .get("not")
        .cloned()
        .and_then(|mut names| elements(&mut names).iter().map(|it| name_of(it).ok()).collect());
    if let (2, Some(Selector::Role(role, _)), Some(names)) =
        (table.len(), table.get("role").and_then(word), names)
    {
        return Ok(Some(Selector::Role(role, names)));
    }
    let message = "to exclude members, give a role and the names from `as` of earlier steps, such as \
                   { role = \"follower\", not = [\"first\"] }";
    Err(diagnostic(value.span(), message))
}

/// A parsed number borrows its text.
static PLACEHOLDERS: LazyLock<[String; MAX_PLACEHOLDERS]> =
    LazyLock::new(|| std::array::from_fn(|position| placeholder(position).to_string()));

/// Checks that each name is given once, and on every seed before its use. An error has the line.
pub(super) fn check_names(scenario: &Script, ending_line: usize) -> Result<(), (usize, String)> {
    let check_use = |given: &BTreeMap<&String, &ScriptStep>, line, at, variables: &Variables| {
        for name in variables.members.iter().flat_map(Selector::names) {
            let message = match given.get(name) {
                Some(step) if step.at <= at => continue,
                Some(step) => format!(
                    "{name:?} is used at {}, but line {} may name it as late as {}; use it later",
                    Span(at),
                    step.line,
                    Span(step.at)
                ),
                None => format!(
                    "there is no member {name:?}; use a number, \"leader\", \"primary\", \"follower\", \"any\", or a \
                     name that an earlier step gives with `as`"
                ),
            };
            return Err((line, message));
        }
        Ok(())
    };
    let latest = scenario.highest().steps_by_position();
    // A time that the defaults derive follows the earlier steps on every seed.
    let none = Omitted::default();
    let omitted = scenario.ranges.as_ref().map_or(&none, |it| &it.omitted);
    let earliest = |is_derived, at| if is_derived { Duration::MAX } else { at };
    let mut given = BTreeMap::new();
    for step in &scenario.steps {
        let at = earliest(step.start != Start::Fixed, step.at);
        check_use(&given, step.line, at, &step.variables)?;
        for name in &step.variables.names {
            if let Some(ScriptStep { line, .. }) = given.insert(name, latest[&step.position]) {
                return Err((
                    step.line,
                    format!("line {line} gives the name {name:?} already; choose another"),
                ));
            }
        }
    }
    for expect in &scenario.expects {
        let at = earliest(
            omitted.check_time(expect.position) != CheckTime::Stated(Start::Fixed)
                || expect.start != Start::Fixed,
            expect.at,
        );
        check_use(&given, expect.line, at, &expect.variables)?;
    }
    scenario.ending.iter().try_for_each(|it| {
        check_use(&given, ending_line, earliest(omitted.ending_at, it.at), &scenario.core)
    })
}

/// Puts a step's variables and downtime into the text of its action.
pub(super) fn insert(step: &ScriptStep, mut text: String) -> String {
    if let Some(downtime) = step.downtime {
        let fields = text[..text.len() - "}".len()].trim_end();
        let comma = if fields.ends_with('{') { "" } else { "," };
        text = format!("{fields}{comma} for = \"{downtime}\" }}");
    }
    if step.variables.is_empty() {
        return text;
    }
    let mut edits = Vec::new();
    let mut document = DeTable::parse(&text).expect("an action is valid TOML").into_inner();
    for (name, action) in actions(&mut document) {
        let Ok(()) = visit_members::<Infallible>(name, action, &mut |group| {
            let selector = |value: &Value<'_>| step.variables.selector(number_of(value)?);
            edits
                .extend(group.iter().filter_map(|it| Some((it.span(), selector(it)?.to_string()))));
            Ok(())
        });
    }
    drop(document);
    edits.sort_by_key(|(location, _)| location.start);
    for (location, value) in edits.into_iter().rev() {
        text.replace_range(location, &value);
    }
    text
}

/// Visits the fields of an action that name members: as one group, and as one more for each fault of a trigger.
fn visit_members<E>(
    name: &str,
    action: &mut DeTable<'_>,
    visit: &mut impl FnMut(Vec<&mut Value<'_>>) -> Result<(), E>,
) -> Result<(), E> {
    // The other fields of a user's fault mean what the user says.
    if name == "inject" {
        return visit(fields(action, &["member"]));
    }
    visit(fields(action, &["member", "from", "to", "side"]))?;
    tables(action, "faults")
        .flat_map(actions)
        .try_for_each(|(name, it)| visit_members(name, it, visit))
}

/// The values of these keys, in the keys' order, with arrays flattened.
pub(super) fn fields<'t, 'i>(table: &'t mut DeTable<'i>, keys: &[&str]) -> Vec<&'t mut Value<'i>> {
    let found = table
        .iter_mut()
        .filter_map(|(key, value)| Some((keys.iter().position(|it| it == key.get_ref())?, value)));
    BTreeMap::from_iter(found).into_values().flat_map(elements).collect()
}

pub(super) fn actions<'t, 'i>(
    step: &'t mut DeTable<'i>,
) -> impl Iterator<Item = (&'t str, &'t mut DeTable<'i>)> {
    step.iter_mut().filter_map(|(name, value)| Some((&**name.get_ref(), as_table(value)?)))
}

/// The table or the tables under a key.
pub(super) fn tables<'t, 'i>(
    parent: &'t mut DeTable<'i>,
    key: &str,
) -> impl Iterator<Item = &'t mut DeTable<'i>> {
    fields(parent, &[key]).into_iter().filter_map(as_table)
}

pub(super) fn as_table<'t, 'i>(value: &'t mut Value<'i>) -> Option<&'t mut DeTable<'i>> {
    if let DeValue::Table(table) = value.get_mut() { Some(table) } else { None }
}

/// The elements of an array, or else the value alone.
pub(super) fn elements<'t, 'i>(value: &'t mut Value<'i>) -> &'t mut [Value<'i>] {
    if !value.get_ref().is_array() {
        return std::slice::from_mut(value);
    }
    if let DeValue::Array(array) = value.get_mut() { array } else { &mut [] }
}

pub(super) fn number_of(value: &Value<'_>) -> Option<MemberId> {
    let number = value.get_ref().as_integer()?;
    u64::from_str_radix(number.as_str(), number.radix()).ok().map(MemberId)
}
