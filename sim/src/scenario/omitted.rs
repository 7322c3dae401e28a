//! Finds the keys that a file in the short form leaves out. It gives each a fixed default or a placeholder, so that the file
//! parses as a complete one does. [`defaults`](super::defaults) then replaces the placeholders.

use std::collections::BTreeSet;
use std::time::Duration;

use toml::Spanned;
use toml::de::{DeArray, DeTable, DeValue};

use super::check::{Diagnostic, diagnostic};
use super::notation::{
    NUMBERS, Value, actions, as_table, fields, number_of, repeat_for_all, tables,
};
use super::{LONGEST, RAFT_ELECTION_TIMEOUT, Span, Start, span};

/// The most steps that `repeat` may leave a file with.
const MOST_STEPS: usize = 300_000;

/// The lists are in the order of the file.
#[derive(Debug, Default)]
pub(super) struct Omitted {
    /// Whether the file leaves out any key whose default may depend on the environment or the seed.
    pub(super) any: bool,
    pub(super) members: bool,
    pub(super) log: bool,
    pub(super) election_timeout: bool,
    pub(super) duration: bool,
    pub(super) ending_at: bool,
    /// Whether any step lacks its `at`.
    pub(super) step_at: bool,
    pub(super) over: Vec<bool>,
    pub(super) steps: Vec<OmittedOfStep>,
    pub(super) expects: Vec<CheckTime>,
}

#[derive(Debug)]
pub(super) struct OmittedOfStep {
    pub(super) start: Option<Start>,
    /// The key of a length that the step leaves out, and that therefore outlasts any run.
    pub(super) endless: Option<&'static str>,
    /// The round of a `repeat`, and the position of the same step in the first round.
    pub(super) round: usize,
    pub(super) first: usize,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum CheckTime {
    Stated(Start),
    /// At one instant.
    Omitted,
    /// At the end, whatever the subject.
    Eventually,
    Throughout,
}

impl Omitted {
    /// Leaves values of a wrong type in place, for serde to report. `redraw` prepares a further round of a step.
    pub(super) fn find(
        document: &mut DeTable<'_>,
        members: u8,
        redraw: &mut dyn FnMut(&mut [Value<'_>]),
    ) -> Result<Self, Diagnostic> {
        let mut omitted = Self::default();
        omitted.of_cluster(document, members);
        repeat_for_all(document);
        if let Some(DeValue::Array(steps)) = document.get_mut("step").map(Spanned::get_mut) {
            let mut written = Vec::from_iter(std::mem::replace(steps, DeArray::new()));
            for copies in written.chunk_by_mut(|one, next| one.span() == next.span()) {
                omitted.add_rounds(copies, steps, redraw)?;
            }
        }
        for herd in tables(document, "herd") {
            omitted.refuse_times(herd, &["until"], "remove it")?;
            let over = omitted.insert(herd, "over", time(Duration::ZERO));
            omitted.over.push(over);
        }
        for expect in tables(document, "expect") {
            let remedy = "remove it to check after the steps, or write within = \"12s\" to count from the last step";
            omitted.refuse_times(expect, &["at", "from", "to"], remedy)?;
            let time = omitted.of_expectation(expect)?;
            omitted.expects.push(time);
        }
        for ending in tables(document, "ending") {
            omitted.refuse_times(ending, &["at"], "remove it")?;
            omitted.ending_at = insert(ending, "at", time(Duration::ZERO));
        }
        omitted.duration = omitted.insert(document, "duration", time(LONGEST));
        Ok(omitted)
    }

    pub(super) fn of_step(&self, position: Option<usize>) -> Option<&OmittedOfStep> {
        self.steps.get(position?)
    }

    pub(super) fn check_time(&self, position: usize) -> CheckTime {
        self.expects.get(position).copied().unwrap_or(CheckTime::Stated(Start::Fixed))
    }

    fn of_cluster(&mut self, document: &mut DeTable<'_>, mut members: u8) {
        self.insert(document, "times_from", DeValue::String("first-primary".into()));
        self.insert(document, "log", DeValue::Table(DeTable::new()));
        for log in tables(document, "log") {
            // Only the modelled log has delays, whatever a seed draws for them, and can do without elections.
            self.log = word(log, "election_timeout") != Some("off")
                && !log.keys().any(|it| it.get_ref() == "name" || it.get_ref().ends_with("_delay"));
            self.any |= self.log;
            match word(log, "name") {
                None | Some("modelled" | "raft") => {
                    self.election_timeout =
                        self.insert(log, "election_timeout", time(RAFT_ELECTION_TIMEOUT));
                }
                Some("local") => members = 1,
                Some(_) => {}
            }
        }
        let joins = tables(document, "step").flat_map(|step| tables(step, "join"));
        let joiners =
            joins.flat_map(|join| fields(join, &["member"])).filter_map(|it| number_of(it));
        let added = BTreeSet::from_iter(joiners.filter(|member| member.0 > members.into())).len();
        let members = NUMBERS[(usize::from(members) + added).min(NUMBERS.len()) - 1];
        let members = DeValue::parse(members).expect("it is a number");
        self.members = self.insert(document, "members", members.into_inner());
    }

    /// Appends each round of one step of the file. `copies` has that step once for each member that it hits.
    fn add_rounds<'i>(
        &mut self,
        copies: &mut [Value<'i>],
        steps: &mut DeArray<'i>,
        redraw: &mut dyn FnMut(&mut [Value<'_>]),
    ) -> Result<(), Diagnostic> {
        // A fault has the same name, and is a table.
        let repeat = copies[0].get_ref().get("repeat").filter(|it| !it.get_ref().is_table());
        let rounds = repeat.map_or(Ok(1), |it| rounds(it, steps.len(), copies.len()))?;
        let repeat = repeat.map(Spanned::span);
        let first = self.steps.len();
        for round in 0..rounds {
            if round > 0 {
                redraw(copies);
            }
            for (number, mut copy) in copies.iter().cloned().enumerate() {
                if let Some(step) = as_table(&mut copy) {
                    let mut start = self.of_start(step)?;
                    if let Some(repeat) = &repeat {
                        if start == Some(Start::Fixed) {
                            let message = "`repeat` needs a time that counts from the previous round; write at = \"+5s\", or no `at`";
                            return Err(diagnostic(repeat.clone(), message));
                        }
                        step.remove("repeat");
                    }
                    if number > 0 && start != Some(Start::Fixed) {
                        start = Some(Start::AfterEffect(Duration::ZERO));
                    }
                    // A name stands for the member of the last round.
                    if round + 1 < rounds {
                        step.remove("as");
                    }
                    let endless = actions(step).find_map(|(name, it)| self.of_action(name, it));
                    self.steps.push(OmittedOfStep { start, endless, round, first: first + number });
                }
                steps.push(copy);
            }
        }
        Ok(())
    }

    fn of_start(&mut self, step: &mut DeTable<'_>) -> Result<Option<Start>, Diagnostic> {
        let start = if let Some(wait) = step.remove("wait") {
            if step.contains_key("at") {
                return Err(diagnostic(
                    wait.span(),
                    "a step has `at` or `wait`, not both; remove one",
                ));
            }
            Start::AfterEnd(length("wait", &wait)?)
        } else if let Some(gap) = word(step, "at").and_then(|at| at.strip_prefix('+')) {
            let message = format!("`at` must be `+` and then {}", span::FORM);
            Start::AfterEffect(
                span::parse(gap).ok_or_else(|| diagnostic(step["at"].span(), message))?,
            )
        } else {
            let remedy = "remove it, write at = \"+5s\" to count from the previous step, put this step first";
            self.refuse_times(step, &["at"], remedy)?;
            self.step_at = self.insert(step, "at", time(Duration::ZERO));
            return Ok((!self.step_at).then_some(Start::Fixed));
        };
        step.remove("at");
        insert(step, "at", time(Duration::ZERO));
        Ok(Some(start))
    }

    /// Returns the key of the action's length, if the action lacks it.
    fn of_action(&mut self, name: &str, action: &mut DeTable<'_>) -> Option<&'static str> {
        let key = match (name, word(action, "action")) {
            // The length of these is also the size of the clock's step.
            ("client", Some("clock-forward" | "clock-back")) => return None,
            ("client", _) => "lasts",
            ("pause", _) => "for",
            ("recipe", _) if is_held_to_the_end(action) => "hold",
            _ => return None,
        };
        self.insert(action, key, time(LONGEST)).then_some(key)
    }

    fn of_expectation(&self, expect: &mut DeTable<'_>) -> Result<CheckTime, Diagnostic> {
        let has = |keys: &[&str]| keys.iter().any(|key| expect.contains_key(*key));
        let is_stated = has(&["at", "from", "to"]);
        let eventually = expect.get("eventually").filter(|it| it.get_ref().as_bool() == Some(true));
        if let Some(eventually) =
            eventually.filter(|_| is_stated || has(&["within", "wait", "every"]))
        {
            let message =
                "`eventually` means at the end, so it takes no other time or `every`; remove one";
            return Err(diagnostic(eventually.span(), message));
        }
        let check_time = match (expect.get("within"), expect.get("wait")) {
            (None, None) if eventually.is_some() => CheckTime::Eventually,
            (None, None) if is_stated => return Ok(CheckTime::Stated(Start::Fixed)),
            (None, None) if has(&["holders_at_most", "every"]) => CheckTime::Throughout,
            (None, None) => CheckTime::Omitted,
            (None, Some(wait)) if !is_stated && !has(&["every"]) => {
                CheckTime::Stated(Start::AfterEnd(length("wait", wait)?))
            }
            (Some(within), None) if !is_stated && !has(&["every"]) && !self.steps.is_empty() => {
                CheckTime::Stated(Start::AfterEffect(length("within", within)?))
            }
            (Some(time), _) | (_, Some(time)) => {
                let message = "this time counts from the last step, so it needs a step, and no other time or `every`";
                return Err(diagnostic(time.span(), message));
            }
        };
        expect.remove("within");
        expect.remove("wait");
        if check_time == CheckTime::Throughout {
            insert(expect, "from", time(Duration::ZERO));
            insert(expect, "to", time(Duration::from_millis(1)));
        } else {
            insert(expect, "at", time(Duration::ZERO));
        }
        Ok(check_time)
    }

    /// Refuses a fixed time once a step has none, because the seed could draw that step later.
    fn refuse_times(
        &self,
        table: &DeTable<'_>,
        keys: &[&str],
        remedy: &str,
    ) -> Result<(), Diagnostic> {
        let stated = keys.iter().find_map(|key| Some((key, table.get(*key)?)));
        let Some((key, value)) = stated.filter(|_| self.step_at) else {
            return Ok(());
        };
        let message = format!(
            "`{key}` is a fixed time, but a step without `at` may come after it; {remedy}, or give every step an `at`"
        );
        Err(diagnostic(value.span(), message))
    }

    /// Adds a key with a default that may vary, and returns whether it was absent.
    fn insert<'i>(
        &mut self,
        table: &mut DeTable<'i>,
        key: &'static str,
        value: DeValue<'i>,
    ) -> bool {
        let is_absent = insert(table, key, value);
        self.any |= is_absent;
        is_absent
    }
}

/// Adds a key, and returns whether it was absent.
fn insert<'i>(table: &mut DeTable<'i>, key: &'static str, value: DeValue<'i>) -> bool {
    let is_absent = !table.contains_key(key);
    if is_absent {
        table.insert(Spanned::new(0..0, key.into()), Spanned::new(0..0, value));
    }
    is_absent
}

fn length(key: &str, value: &Value<'_>) -> Result<Duration, Diagnostic> {
    let length = value.get_ref().as_str().and_then(span::parse);
    length.ok_or_else(|| diagnostic(value.span(), format!("`{key}` must be {}", span::FORM)))
}

/// Reads a `repeat` that follows this many `steps`, and adds this many `copies` in each round.
fn rounds(repeat: &Value<'_>, steps: usize, copies: usize) -> Result<usize, Diagnostic> {
    let most = MOST_STEPS.saturating_sub(steps) / copies;
    let rounds = number_of(repeat).and_then(|it| usize::try_from(it.0).ok());
    rounds.filter(|rounds| (1..=most).contains(rounds)).ok_or_else(|| {
        diagnostic(repeat.span(), format!("`repeat` is the number of rounds, from 1 to {most}"))
    })
}

/// Whether a recipe keeps its lock unless it has a `hold`.
pub(super) fn is_held_to_the_end(recipe: &DeTable<'_>) -> bool {
    matches!(word(recipe, "op"), Some("lock" | "try-lock" | "campaign"))
        && !recipe.contains_key("release")
}

fn time<'i>(time: Duration) -> DeValue<'i> {
    DeValue::String(Span(time).to_string().into())
}

fn word<'t>(table: &'t DeTable<'_>, key: &str) -> Option<&'t str> {
    table.get(key)?.get_ref().as_str()
}
