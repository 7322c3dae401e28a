//! Durations that the seed draws. A script with ranges holds their lower ends, and keeps its text. A seed puts its
//! values into that text's document, and parses it again, so that whatever follows from a duration follows the draw.

use std::collections::BTreeMap;
use std::path::Path;
use std::time::Duration;

use rand_chacha::ChaCha8Rng;
use rand_chacha::rand_core::{Rng as _, SeedableRng as _};
use toml::Spanned;
use toml::de::{DeTable, DeValue};

use super::check::{self, Diagnostic, diagnostic};
use super::file::Head;
use super::notation::{Value, elements};
use super::omitted::{CheckTime, Omitted};
use super::{
    Environment, LONGEST, SCHEMA, Script, ScriptExpect, ScriptStep, Signed, Span, span, spelling,
    upgrade, write,
};

/// The ranges of a file, and the keys that it leaves to the defaults. Equality ignores its layout.
#[derive(Debug)]
pub(crate) struct Ranges {
    pub(super) text: String,
    /// In the order in which a seed draws them.
    pub(super) all: Vec<Range>,
    /// The scenario with the upper end of each range.
    pub(super) highest: Script,
    pub(super) omitted: Omitted,
    pub(super) environment: Environment,
}

#[derive(Debug)]
pub(crate) struct Range {
    pub(crate) key: String,
    /// Names the range, as in "`ttl` of herd-1".
    pub(crate) label: String,
    pub(crate) least: Duration,
    pub(crate) most: Duration,
    /// Whether it is an `at` that counts from the previous step.
    pub(crate) is_gap: bool,
    /// Whether its ends are negative.
    is_back: bool,
    /// Where its value begins in the text.
    offset: usize,
}

impl Range {
    /// A range that the defaults draw from.
    pub(super) fn unnamed(least: Duration, most: Duration) -> Self {
        Self {
            key: String::new(),
            label: String::new(),
            least,
            most,
            is_gap: false,
            is_back: false,
            offset: 0,
        }
    }

    fn value<'i>(&self, drawn: Duration) -> DeValue<'i> {
        let sign = if self.is_gap { "+" } else { "" };
        let signed = Signed { span: Span(drawn), back: self.is_back };
        DeValue::String(format!("{sign}{signed}").into())
    }
}

impl Script {
    pub(crate) fn ranges(&self) -> &[Range] {
        self.ranges.as_ref().map_or(&[], |ranges| &ranges.all)
    }

    /// The scenario with the upper end of each range.
    pub(crate) fn highest(&self) -> &Self {
        self.ranges.as_ref().map_or(self, |ranges| &ranges.highest)
    }

    /// Whether seeds differ in a duration or in the start time of a step.
    pub(crate) fn depends_on_draw(&self) -> bool {
        !self.ranges().is_empty() || self.steps != self.highest().steps
    }

    /// What a seed draws from each range.
    pub(crate) fn draws(&self, seed: u64) -> impl Iterator<Item = Duration> {
        self.ranges().iter().map(drawer(seed))
    }

    /// The scenario with the values that its seed draws. Both give the same run. Call it before changing anything
    /// but the name, the seed or the log, because the rest comes from the text.
    pub(crate) fn drawn(&self) -> Self {
        let Some(ranges) = &self.ranges else { return self.clone() };
        let draw = &mut drawer(self.seed);
        let parsed = check::parse_with(Path::new(""), &ranges.text, &ranges.environment, draw);
        let parsed = parsed.expect("the extreme draws were valid").script;
        let mut drawn = parsed.moved_to(&self.log_name).expect("the extreme draws could move");
        // Steps that draw the same time keep the order of their lower ends, in which their names were checked.
        let lowest = self.steps_by_position();
        drawn.steps.sort_by_key(|step| (step.at, lowest[&step.position].at));
        Self { name: self.name.clone(), seed: self.seed, ..drawn }
    }

    /// Returns a function that writes a step's action with its ranges, and for all members if its flag is set.
    pub(crate) fn step_writer(&self) -> impl Fn(&ScriptStep, bool) -> String {
        let highest = self.highest().steps_by_position();
        move |step, is_for_all| {
            let write = |step: &ScriptStep| {
                if is_for_all { step.for_all_members() } else { step.clone() }.action_in_words()
            };
            let text = join(&write(step), &write(highest[&step.position]));
            let omitted = self.ranges.as_ref().and_then(|it| it.omitted.of_step(step.position));
            let Some(key) = omitted.and_then(|it| it.endless) else { return text };
            let field = format!("{key} = \"{}\"", Span(LONGEST));
            text.replace(&format!(", {field}"), "").replace(&format!("{field}, "), "")
        }
    }

    /// Writes an expectation's fields with their ranges, and without a time that its file leaves out.
    pub(crate) fn write_expectation(&self, expect: &ScriptExpect) -> String {
        let time = self.ranges.as_ref().map(|it| it.omitted.check_time(expect.position));
        let write = |script: &Self| {
            let expect = &script.expects[expect.position];
            match time {
                None | Some(CheckTime::Stated(_)) => expect.in_words(),
                Some(time) => {
                    write::expectation_without_time(expect, time == CheckTime::Eventually).inline()
                }
            }
        };
        join(&write(self), &write(self.highest()))
    }
}

impl Ranges {
    /// The file's text, in today's schema and with the script's seed.
    pub(super) fn to_toml(&self, script: &Script) -> String {
        let document = spelling::parse(&self.text).expect("the file is valid");
        let head = Head::of(&document).expect("the file is valid");
        let schema = head.schema.into_inner();
        if script.seed == head.seed && schema == SCHEMA {
            return self.text.clone();
        }
        let defaults = upgrade::old_defaults(schema, head.seed);
        let mut document = document;
        upgrade::upgrade(document.get_mut(), schema, &defaults);
        let mut table = to_table(document);
        table.remove("schema");
        format!("{}schema = {SCHEMA}\nseed = {}\n{table}", write::story(script), script.seed)
    }
}

impl PartialEq for Ranges {
    fn eq(&self, other: &Self) -> bool {
        self.highest.with_seed(0) == other.highest.with_seed(0)
    }
}

/// Parses a valid file into the form that its fingerprint covers.
pub(super) fn frozen(text: &str) -> toml::Table {
    let mut document = spelling::parse(text).expect("the file is valid");
    upgrade::freeze(document.get_mut());
    to_table(document)
}

/// Leaves out the seed, which a `Table` may be unable to hold.
fn to_table(mut document: Spanned<DeTable<'_>>) -> toml::Table {
    document.get_mut().remove("seed");
    serde::Deserialize::deserialize(toml::Deserializer::from(document)).expect("it is a table")
}

/// Returns a function that draws a seed's value from one range after another.
fn drawer(seed: u64) -> impl FnMut(&Range) -> Duration {
    let mut random = ChaCha8Rng::seed_from_u64(seed);
    random.set_stream(8);
    move |Range { least, most, .. }| {
        let millis = u128::from(random.next_u64()) % ((*most - *least).as_millis() + 1);
        *least + Duration::from_millis(millis.try_into().expect("it is a remainder of a u64"))
    }
}

/// Joins the texts of the lowest and the highest draw, which differ only in quoted durations.
fn join(lowest: &str, highest: &str) -> String {
    let parts = lowest.split('"').zip(highest.split('"')).map(|(least, most)| match least {
        _ if least == most => least.to_owned(),
        _ if least.starts_with('-') => format!("{most}..{least}"),
        _ => format!("{least}..{most}"),
    });
    Vec::from_iter(parts).join("\"")
}

/// Replaces each range of a document by the value that `choose` gives, and returns the ranges. `line` converts an
/// offset in the text.
pub(super) fn substitute(
    document: &mut DeTable<'_>,
    line: &dyn Fn(usize) -> usize,
    choose: &mut dyn FnMut(&Range) -> Duration,
) -> Result<Vec<Range>, Diagnostic> {
    let mut found = Vec::new();
    for (section, tables) in document.iter_mut() {
        let section: &str = section.get_ref();
        for (number, table) in (1..).zip(elements(tables)) {
            let text = |key| table.get_ref().get(key)?.get_ref().as_str();
            let line = line(table.span().start);
            // The order of the draws decides the runs of stored files, so it must not change.
            let (order, place) = match section {
                "step" => {
                    let at = text("at").and_then(|at| span::parse(at.split("..").next()?.trim()));
                    let keys = table.get_ref().as_table().into_iter().flatten();
                    let action = keys.rev().find(|(_, it)| it.get_ref().is_table());
                    let action = action.map_or(section, |(name, _)| name.get_ref());
                    ((0, at), format!("{action} in line {line}"))
                }
                "expect" => ((1, None), format!("expect in line {line}")),
                "herd" => {
                    let name = text("name").map(|name| name.escape_debug().to_string());
                    ((2, None), name.unwrap_or_else(|| format!("herd-{number}")))
                }
                "duration" => ((3, None), "the scenario".to_owned()),
                _ => ((3, None), format!("{section} in line {line}")),
            };
            visit(section, table, &mut |key, value| {
                found.push(((order, section, number, key), place.clone(), value));
            });
        }
    }
    found.sort_by_key(|(order, ..)| *order);
    let mut ranges = Vec::new();
    for ((.., key), place, value) in found {
        let text = value.get_ref().as_str().unwrap_or_default();
        let is_gap = key == "at" && text.starts_with('+');
        let unsigned = if is_gap { &text[1..].replace("..+", "..") } else { text };
        let Some((least, most, back)) = ends(unsigned) else {
            let message = format!(
                "`{key}` is {text:?}, but a range has two durations of the same sign, the lower first, such as \
                 \"10s..12s\""
            );
            return Err(diagnostic(value.span(), message));
        };
        let label = format!("`{key}` of {place}{}", if back { ", backwards" } else { "" });
        let offset = value.span().start;
        let range =
            Range { key: key.to_owned(), label, least, most, is_gap, is_back: back, offset };
        *value.get_mut() = range.value(if least < most { choose(&range) } else { least });
        ranges.extend((least < most).then_some(range));
    }
    Ok(ranges)
}

/// Draws the ranges of one step again, for a further round. The step's `copies` share their draws.
pub(super) fn redraw(
    copies: &mut [Value<'_>],
    ranges: &[Range],
    choose: &mut dyn FnMut(&Range) -> Duration,
) {
    let mut drawn = BTreeMap::new();
    let mut values = Vec::from_iter(copies);
    while let Some(value) = values.pop() {
        let offset = value.span().start;
        if let Some(range) = ranges.iter().find(|it| it.offset == offset) {
            *value.get_mut() = range.value(*drawn.entry(offset).or_insert_with(|| choose(range)));
            continue;
        }
        match value.get_mut() {
            DeValue::Table(table) => values.extend(table.iter_mut().map(|(_, field)| field)),
            DeValue::Array(array) => values.extend(array.iter_mut()),
            DeValue::String(_)
            | DeValue::Integer(_)
            | DeValue::Float(_)
            | DeValue::Boolean(_)
            | DeValue::Datetime(_) => {}
        }
    }
}

/// Calls `found` with each string at or below `value` that is meant as a range, and with its key.
fn visit<'t, 'i>(
    key: &'t str,
    value: &'t mut Value<'i>,
    found: &mut dyn FnMut(&'t str, &'t mut Value<'i>),
) {
    if value.get_ref().as_str().is_some_and(|it| it.contains("..")) {
        return found(key, value);
    }
    for element in elements(value) {
        let DeValue::Table(table) = element.get_mut() else { continue };
        for (field, value) in table.iter_mut() {
            let is_table = value.get_ref().is_table() && key != "inject";
            if is_table || !spelling::is_text(key, field.get_ref()) {
                visit(field.get_ref(), value, found);
            }
        }
    }
}

/// The least and the greatest magnitude in a range, and whether it is negative.
fn ends(text: &str) -> Option<(Duration, Duration, bool)> {
    let (from, to) = text.split_once("..")?;
    let negative = to.trim_start().strip_prefix('-').zip(from.trim_end().strip_prefix('-'));
    let (least, most) = negative.unwrap_or((from.trim_end(), to.trim_start()));
    let least = span::parse(least)?;
    let most = span::parse(most)?;
    (least <= most).then_some((least, most, negative.is_some()))
}
