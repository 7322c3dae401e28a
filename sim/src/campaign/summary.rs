//! The results of a file's seeds, in words. `fuzz FILE` and `Simulation::script` print them.

use std::collections::BTreeMap;
use std::fmt::Write as _;

use super::answers::{Answer, Delays, Part, Samples};
use super::results::{FileResults, StepCount, fallible_steps};
use crate::model::text::count;
use crate::record::fulfilment::{ONE_ATTEMPT, Share};
use crate::scenario::{Script, Span};

pub(crate) struct Summary<'a, T> {
    pub(crate) file: &'a FileResults<T>,
    pub(crate) seeds: usize,
    /// The file, before any draw.
    pub(crate) script: &'a Script,
    /// Names a run that has missed an expectation.
    pub(crate) example: &'a dyn Fn(&Answer) -> Option<String>,
}

impl<T> Summary<'_, T> {
    /// The lines for each step and expectation; without `all`, only for those that fell short in some seed.
    pub(crate) fn text(&self, all: bool) -> String {
        let mut lines = self.steps(all);
        let fell_short =
            |it: &Answer| it.met < self.seeds || !it.caveats.is_empty() || !it.retried.is_empty();
        for (number, answer) in self.file.expectations.iter().enumerate() {
            if !all && !fell_short(answer) {
                continue;
            }
            let _ = writeln!(lines, "  {}", self.result(number));
            for (sentence, _) in self.details(answer) {
                let _ = writeln!(lines, "    {}", sentence.replace('\n', "\n      "));
            }
        }
        lines
    }

    /// The notes, what was simulated, and a line for each step.
    pub(crate) fn steps(&self, all: bool) -> String {
        let mut lines = String::from_iter(
            self.file.raised_ttl.iter().chain(&self.file.notes).map(|it| format!("  note: {it}\n")),
        );
        let is_full = all || self.file.expectations.iter().any(|it| !it.missed.is_empty());
        let server = self.script.describe_server().filter(|_| !self.file.expectations.is_empty());
        let setting = [
            ("assumed", self.script.describe_defaults()),
            ("predicts", server),
            ("clients", self.file.clients.clone()),
        ];
        for (label, text) in setting.into_iter().filter(|_| is_full) {
            lines.extend(text.map(|text| format!("  {label}: {text}\n")));
        }
        let shows_schedule = is_full && self.script.derives_start_times();
        let start_times = self.script.describe_start_times();
        let write = self.script.step_writer();
        let mut counts = self.file.steps.iter();
        let steps = Vec::from_iter(self.script.first_rounds());
        for group in steps.chunk_by(|_, next| next.is_copy) {
            let step = group[0];
            let start_time = &start_times[&step.position];
            let as_written = || write(step, group.len() > 1);
            if !step.is_fallible() {
                let line =
                    || format!("  line {}: {} is sent {start_time}\n", step.line, as_written());
                lines.extend(shows_schedule.then(line));
                continue;
            }
            let counts = Vec::from_iter(counts.by_ref().take(group.len()));
            let is_uniform = counts.windows(2).all(|it| it[0].effective == it[1].effective);
            for count in counts.iter().take(if is_uniform { 1 } else { usize::MAX }) {
                if all || shows_schedule || count.effective < self.seeds {
                    let text = if is_uniform { &as_written() } else { &count.text };
                    lines += &self.step(count, text, start_time);
                }
            }
        }
        lines
    }

    fn step(&self, count: &StepCount, text: &str, start_time: &str) -> String {
        let StepCount { line, effective, reasons, .. } = count;
        let seeds = self.seeds;
        let reasons = String::from_iter(reasons.iter().map(|why| format!("    why not: {why}\n")));
        // A fault that has hit does not count if no check has seen it.
        let verb = if *effective == seeds { "took effect" } else { "counted" };
        format!("  line {line}: {text} {verb} in {effective} of {seeds}, {start_time}\n{reasons}")
    }

    /// The line of the expectation with this index.
    pub(crate) fn result(&self, number: usize) -> String {
        let Answer { line, text, met, missed, caveats, .. } = &self.file.expectations[number];
        let seeds = self.seeds;
        let subject = if *line == 0 { text.clone() } else { format!("line {line}: {text}") };
        let mut result = match missed.len() {
            0 => format!("{subject} was met in {met} of {seeds}"),
            count => format!("{subject} was missed in {}", Share { count, of: seeds }),
        };
        if let unchecked @ 1.. = seeds.saturating_sub(met + missed.len()) {
            let _ = write!(result, ", and was not checked in {unchecked}");
        }
        let answers = self.script.first_rounds().filter(|step| step.answer_id().is_some()).count();
        let expect = number.checked_sub(answers).and_then(|it| self.script.expects.get(it));
        let within = expect.and_then(|expect| self.script.describe_check(expect));
        result.extend(within.map(|within| format!(", {within}")));
        result.extend(caveats.iter().map(|(caveat, seeds)| format!("; in {seeds}, {caveat}")));
        result
    }

    /// The sentences below an expectation's result, each with the values that it summarises, if any.
    pub(crate) fn details<'a>(&'a self, answer: &'a Answer) -> Vec<(String, Option<&'a Samples>)> {
        let example = (self.example)(answer).map(|it| (format!("for example in {it}"), None));
        let mut details = Vec::from_iter(example);
        details.extend(describe_retries(answer).map(|it| (it, None)));
        let names = self.script.name_steps();
        for Delays { step, least_ms, median_ms, most_ms, slowest_seed, ms_by_seed } in
            &answer.became_true
        {
            let Some(step) = fallible_steps(self.script).nth(*step) else { continue };
            let name = &names[&step.position];
            let [least, median, most] = [*least_ms, *median_ms, *most_ms].map(seconds);
            let some = match ms_by_seed.len() {
                seeds if seeds == self.seeds => String::new(),
                seeds => format!(", in {}", count(seeds, "seed", "seeds")),
            };
            let sentence = format!(
                "became true after {name}{some}: least {least}, median {median}, most {most} (seed {slowest_seed})"
            );
            details.push((sentence, Some(ms_by_seed)));
        }
        // The steps for all members share a name, and may have the same times.
        details.dedup_by(|one, other| one.0 == other.0);
        if let never @ 1.. = answer.still_false.len() {
            details.push((
                format!(
                    "was still false at the ending, or the end of the run, in {}",
                    count(never, "seed", "seeds")
                ),
                None,
            ));
        }
        let total = |shares: &BTreeMap<_, _>| shares.values().fold(Share::default(), Share::plus);
        let lapsed = answer.lapses.iter().map(|(group, shares)| (group.clone(), total(shares)));
        details.extend(describe_lapses(&lapsed.collect()).map(|it| (it, None)));
        if !answer.missed.is_empty() {
            details.extend(self.by_range(answer));
        }
        details.extend(self.advise_ttl_range(answer).map(|it| (it, None)));
        details
    }

    /// Says how to ask for a range of TTLs, if a herd has lapsed and the file has no such range.
    fn advise_ttl_range(&self, answer: &Answer) -> Option<String> {
        if answer.missed.is_empty() || self.script.ranges().iter().any(|it| it.key == "ttl") {
            return None;
        }
        let has_lapsed =
            |name| answer.lapses.get(name).is_some_and(|it| it.values().any(|it| it.count > 0));
        let herd = self.script.herds.iter().find(|herd| has_lapsed(&herd.name))?;
        let [least, most] = [1, 3].map(|factor| Span(factor * herd.ttl.as_duration()));
        Some(format!(
            "to find a TTL that is enough, give {} a range: ttl = \"{least}..{most}\"",
            herd.name
        ))
    }

    /// The misses in each part of each range. A range of fixed times only varies the schedule, so it is left out.
    fn by_range(&self, answer: &Answer) -> Vec<(String, Option<&Samples>)> {
        let mut details = Vec::new();
        let ranges = self.file.ranges.iter().zip(self.script.ranges());
        for (range, _) in ranges.filter(|(_, it)| it.key != "at" || it.is_gap) {
            let mut lines = format!("by {}:", range.text);
            for Part { ends_ms, missed, lapsed } in answer.parts(range) {
                let _ =
                    write!(lines, "\n{}: missed in {missed}", ends_ms.map(seconds).join(" to "));
                lines.extend(describe_lapses(&lapsed).map(|it| format!("; {it}")));
            }
            details.push((lines, Some(&range.ms_by_seed)));
        }
        if !details.is_empty() && answer.met > 0 {
            let advice = [
                "each interval had few seeds, so it may hide a rare failure; to confirm a value, put it in place of its range, and run again",
                "leave a margin, because a real cluster can fail at a value that just passes here",
            ];
            details.extend(advice.map(|it| (it.to_owned(), None)));
        }
        details
    }
}

/// Says how late the answers came that only a retry has got.
fn describe_retries(answer: &Answer) -> Option<String> {
    let (seed, slowest) = answer.retried.iter().max_by_key(|(_, it)| it.ms)?;
    Some(format!(
        "in {} only a retry got the answer, at worst after {} and {} attempts (seed {seed}); {ONE_ATTEMPT}",
        count(answer.retried.len(), "seed", "seeds"),
        seconds(slowest.ms),
        slowest.attempts,
    ))
}

/// The share of each group, if any client has lapsed.
fn describe_lapses(groups: &BTreeMap<String, Share>) -> Option<String> {
    let shares = Vec::from_iter(groups.iter().map(|(group, share)| format!("{share} in {group}")));
    groups
        .values()
        .any(|it| it.count > 0)
        .then(|| format!("clients that lapsed: {}", shares.join(", ")))
}

/// Formats milliseconds as a duration that a scenario accepts.
pub(crate) fn seconds(millis: u64) -> String {
    format!("{}s", millis as f64 / 1_000.0)
}
