//! The results of a file's seeds, in words. `fuzz FILE` and `Simulation::script` print them.

use std::collections::BTreeMap;
use std::fmt::Write as _;

use super::answers::{Answer, Delays, Part, Samples};
use super::results::{FileResults, StepCount};
use crate::model::text::count;
use crate::record::fulfilment::Share;

pub(crate) struct Summary<'a, T> {
    pub(crate) file: &'a FileResults<T>,
    pub(crate) seeds: usize,
    /// What the defaults have chosen for the keys that the file leaves out.
    pub(crate) assumed: Option<String>,
    /// Names a run that has missed an expectation.
    pub(crate) example: &'a dyn Fn(&Answer) -> Option<String>,
}

impl<T> Summary<'_, T> {
    /// The lines for each step and expectation; without `all`, only for those that fell short in some seed.
    pub(crate) fn text(&self, all: bool) -> String {
        let mut lines = self.steps(all);
        let fell_short = |it: &Answer| it.met < self.seeds || !it.caveats.is_empty();
        for answer in self.file.expectations.iter().filter(|it| all || fell_short(it)) {
            let _ = writeln!(lines, "  {}", self.result(answer));
            for (sentence, _) in self.details(answer) {
                let _ = writeln!(lines, "    {}", sentence.replace('\n', "\n      "));
            }
        }
        lines
    }

    pub(crate) fn steps(&self, all: bool) -> String {
        let seeds = self.seeds;
        let mut lines = String::from_iter(
            self.file.raised_ttl.iter().chain(&self.file.notes).map(|it| format!("  note: {it}\n")),
        );
        let has_miss = self.file.expectations.iter().any(|it| !it.missed.is_empty());
        if let Some(assumed) = self.assumed.as_ref().filter(|_| all || has_miss) {
            let _ = writeln!(lines, "  assumed: {assumed}");
        }
        if let Some(clients) = self.file.clients.as_ref().filter(|_| all || has_miss) {
            let _ = writeln!(lines, "  clients: {clients}");
        }
        for StepCount { line, text, effective, reasons } in
            self.file.steps.iter().filter(|it| all || it.effective < seeds)
        {
            let _ = writeln!(lines, "  line {line}: {text} took effect in {effective} of {seeds}");
            lines.extend(reasons.iter().map(|why| format!("    no effect: {why}\n")));
        }
        lines
    }

    pub(crate) fn result(
        &self,
        Answer { line, text, met, missed, caveats, .. }: &Answer,
    ) -> String {
        let seeds = self.seeds;
        let subject = if *line == 0 { text.clone() } else { format!("line {line}: {text}") };
        let mut result = match missed.len() {
            0 => format!("{subject} was met in {met} of {seeds}"),
            count => format!("{subject} was missed in {}", Share { count, of: seeds }),
        };
        if let unchecked @ 1.. = seeds.saturating_sub(met + missed.len()) {
            let _ = write!(result, ", and was not checked in {unchecked}");
        }
        result.extend(caveats.iter().map(|(caveat, seeds)| format!("; in {seeds}, {caveat}")));
        result
    }

    /// The sentences below an expectation's result, each with the values that it summarises, if any.
    pub(crate) fn details<'a>(&'a self, answer: &'a Answer) -> Vec<(String, Option<&'a Samples>)> {
        let example = (self.example)(answer).map(|it| (format!("for example in {it}"), None));
        let mut details = Vec::from_iter(example);
        for Delays { step, least_ms, median_ms, most_ms, slowest_seed, ms_by_seed } in
            &answer.became_true
        {
            let Some(StepCount { line, .. }) = self.file.steps.get(*step) else { continue };
            let [least, median, most] = [*least_ms, *median_ms, *most_ms].map(seconds);
            let some = match ms_by_seed.len() {
                seeds if seeds == self.seeds => String::new(),
                seeds => format!(", in {}", count(seeds, "seed", "seeds")),
            };
            let sentence = format!(
                "became true after the fault in line {line}{some}: least {least}, median {median}, most {most} (seed {slowest_seed})"
            );
            details.push((sentence, Some(ms_by_seed)));
        }
        // The steps of one line, such as those for all members, may have the same times.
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
        if !answer.missed.is_empty() || !answer.doubtful.is_empty() {
            details.extend(self.by_range(answer));
        }
        details
    }

    /// The misses in each part of each range. A range in `at` only varies the schedule, so it is left out.
    fn by_range(&self, answer: &Answer) -> Vec<(String, Option<&Samples>)> {
        let mut details = Vec::new();
        for range in self.file.ranges.iter().filter(|it| it.key.as_deref() != Some("at")) {
            let mut lines = format!("by {}:", range.text);
            for Part { ends_ms, missed, doubtful, lapsed } in answer.parts(range) {
                let _ =
                    write!(lines, "\n{}: missed in {missed}", ends_ms.map(seconds).join(" to "));
                if doubtful > 0 {
                    let _ = write!(lines, ", and met with a caveat in {doubtful}");
                }
                lines.extend(describe_lapses(&lapsed).map(|it| format!("; {it}")));
            }
            details.push((lines, Some(&range.ms_by_seed)));
        }
        if !details.is_empty() && answer.met > 0 {
            let advice = "a part's few seeds can hide a rare miss; to confirm a value, put it in place of its range, and run again";
            details.push((advice.to_owned(), None));
        }
        details
    }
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
