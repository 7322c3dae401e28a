//! Finds the keys that a file in the short form leaves out. It gives each a fixed default or a placeholder, so that the file
//! parses as a complete one does. [`defaults`](super::defaults) then replaces the placeholders.

use std::collections::BTreeSet;
use std::time::Duration;

use toml::Spanned;
use toml::de::{DeTable, DeValue};

use super::check::{Diagnostic, diagnostic};
use super::notation::{NUMBERS, actions, fields, number_of, repeat_for_all, tables};
use super::{LONGEST, RAFT_ELECTION_TIMEOUT, Span, span};

/// The lists are in the order of the file.
#[derive(Debug, Default)]
pub(super) struct Omitted {
    /// Whether the file leaves out any key of these.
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
    pub(super) start: Start,
    /// The key of a length that the step leaves out, and that therefore outlasts any run.
    pub(super) endless: Option<&'static str>,
}

/// What a step's `at` says.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Start {
    Stated,
    /// This long after the previous step began.
    After(Duration),
    Omitted,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum CheckTime {
    Stated,
    AtTheEnd,
    Throughout,
    /// This long after the last step began, or throughout that time.
    Within(Duration),
}

impl Omitted {
    /// Leaves values of a wrong type in place, for serde to report.
    pub(super) fn find(document: &mut DeTable<'_>, members: u8) -> Result<Self, Diagnostic> {
        let mut omitted = Self::default();
        omitted.of_cluster(document, members);
        repeat_for_all(document);
        for step in tables(document, "step") {
            let start = omitted.of_start(step)?;
            let endless = actions(step).find_map(|(name, action)| omitted.of_action(name, action));
            omitted.steps.push(OmittedOfStep { start, endless });
        }
        for herd in tables(document, "herd") {
            omitted.refuse_times(herd, &["until"], "remove it")?;
            let over = omitted.insert(herd, "over", time(Duration::ZERO));
            omitted.over.push(over);
        }
        for expect in tables(document, "expect") {
            let remedy = "remove it to check at the end, or write within = \"12s\" to count from the last step";
            omitted.refuse_times(expect, &["at", "from", "to"], remedy)?;
            let time = omitted.of_expectation(expect)?;
            omitted.expects.push(time);
        }
        for ending in tables(document, "ending") {
            omitted.refuse_times(ending, &["at"], "remove it")?;
            omitted.ending_at = omitted.insert(ending, "at", time(Duration::ZERO));
        }
        omitted.duration = omitted.insert(document, "duration", time(LONGEST));
        Ok(omitted)
    }

    pub(super) fn of_step(&self, position: Option<usize>) -> Option<&OmittedOfStep> {
        self.steps.get(position?)
    }

    pub(super) fn check_time(&self, position: usize) -> CheckTime {
        self.expects.get(position).copied().unwrap_or(CheckTime::Stated)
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

    fn of_start(&mut self, step: &mut DeTable<'_>) -> Result<Start, Diagnostic> {
        let Some(gap) = word(step, "at").and_then(|at| at.strip_prefix('+')).map(span::parse)
        else {
            let remedy = "remove it, write at = \"+5s\" to count from the previous step, put this step first";
            self.refuse_times(step, &["at"], remedy)?;
            self.step_at = self.insert(step, "at", time(Duration::ZERO));
            return Ok(if self.step_at { Start::Omitted } else { Start::Stated });
        };
        let at = step.get_mut("at").expect("it was read above");
        let message = match gap {
            _ if self.steps.is_empty() => {
                "an `at` with `+` counts from the previous step, but this is the first; remove the `+`, or the `at`".to_owned()
            }
            None => format!("`at` must be `+` and then {}", span::FORM),
            Some(gap) => {
                *at.get_mut() = time(Duration::ZERO);
                self.any = true;
                return Ok(Start::After(gap));
            }
        };
        Err(diagnostic(at.span(), message))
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

    fn of_expectation(&mut self, expect: &mut DeTable<'_>) -> Result<CheckTime, Diagnostic> {
        let has = |keys: &[&str]| keys.iter().any(|key| expect.contains_key(*key));
        let is_stated = has(&["at", "from", "to"]);
        let check_time = match expect.get("within") {
            None if is_stated => return Ok(CheckTime::Stated),
            None if has(&["holders_at_most", "every"]) => CheckTime::Throughout,
            None => CheckTime::AtTheEnd,
            Some(within) if is_stated || has(&["every"]) || self.steps.is_empty() => {
                let message = "`within` counts from the last step, so it needs a step, and no `at`, `from`, `to` or `every`";
                return Err(diagnostic(within.span(), message));
            }
            Some(within) => {
                let invalid =
                    || diagnostic(within.span(), format!("`within` must be {}", span::FORM));
                CheckTime::Within(
                    within.get_ref().as_str().and_then(span::parse).ok_or_else(invalid)?,
                )
            }
        };
        expect.remove("within");
        if check_time == CheckTime::Throughout {
            self.insert(expect, "from", time(Duration::ZERO));
            self.insert(expect, "to", time(Duration::from_millis(1)));
        } else {
            self.insert(expect, "at", time(Duration::ZERO));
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

    /// Returns whether the key was absent.
    fn insert<'i>(
        &mut self,
        table: &mut DeTable<'i>,
        key: &'static str,
        value: DeValue<'i>,
    ) -> bool {
        let is_absent = !table.contains_key(key);
        if is_absent {
            table.insert(Spanned::new(0..0, key.into()), Spanned::new(0..0, value));
        }
        self.any |= is_absent;
        is_absent
    }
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
