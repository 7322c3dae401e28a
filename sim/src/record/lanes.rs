//! A run's timeline as text for a terminal, with lanes for roles, faults and each lease's remaining
//! time.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Write as _;

use serde_json::Value;

/// The time range and width of the timeline.
#[derive(Clone, Copy, Debug)]
pub struct View {
    /// The maximum line width.
    pub columns: usize,
    /// The start in nanoseconds; by default shortly before the first violation.
    pub from: Option<u64>,
    /// The end in nanoseconds; by default the time of the first violation.
    pub to: Option<u64>,
}

/// How many findings stand above the lanes.
pub(crate) const LANES_FINDINGS: usize = 2;

/// Draws the timeline of an events file (docs/reference/events.md).
#[must_use]
pub fn lanes(events: &str, view: View) -> String {
    let parsed = events.lines().filter_map(|line| serde_json::from_str(line).ok());
    let lines: Vec<Value> = parsed.collect();
    let Some((header, events)) = lines.split_first() else { return String::new() };
    Drawing::new(header, events, view).text()
}

/// A time interval and its label.
struct Stretch {
    from: u64,
    to: u64,
    mark: char,
    label: String,
}

/// One line of the drawing.
struct Row {
    name: String,
    cells: Vec<char>,
}

struct Drawing<'e> {
    header: &'e Value,
    events: &'e [Value],
    /// When each fault is over, by its ID.
    ends: BTreeMap<Option<u64>, &'e Value>,
    /// The event that ends each call.
    responses: BTreeMap<Option<u64>, &'e Value>,
    from: u64,
    to: u64,
    width: usize,
    text: String,
}

impl<'e> Drawing<'e> {
    fn new(header: &'e Value, events: &'e [Value], view: View) -> Self {
        let end = number(&header["duration"]).unwrap_or(0).max(1);
        let violation = events.iter().find(|event| event["k"] == "judge");
        let at = violation.map(time);
        let ttl = violation.and_then(|violation| {
            let of = |event: &&Value| event["k"] == "due" && event["lease"] == violation["lease"];
            number(&events.iter().find(of)?["ttl"])
        });
        let before = ttl.unwrap_or(5_000).saturating_mul(1_200_000);
        let to = view.to.or(at.map(|at| at + before / 12)).unwrap_or(end).clamp(1, end.max(1));
        let from = view.from.unwrap_or(at.map_or(0, |at| at.saturating_sub(before))).min(to - 1);
        let width = view.columns.saturating_sub(GUTTER).max(20);
        // Of several events with one key, the first counts.
        let index = |kinds: &[&str], key: &str| {
            let found = events.iter().rev().filter(|event| kinds.contains(&word(event, "k")));
            found.map(|event| (number(&event[key]), event)).collect()
        };
        let ends = index(&["over"], "id");
        let responses = index(&["told", "gave-up"], "call");
        Self { header, events, ends, responses, from, to, width, text: String::new() }
    }

    fn text(mut self) -> String {
        self.head();
        self.clock();
        self.log();
        for member in self.header["members"].as_array().into_iter().flatten() {
            self.member(&member["id"]);
        }
        for lease in self.leases() {
            self.lease(&lease);
        }
        self.violation();
        self.text.push_str(LEGEND);
        self.text
    }

    fn head(&mut self) {
        let word = |name: &str| self.header[name].as_str().unwrap_or_default();
        let from = seconds(self.from);
        let to = seconds(self.to);
        let column = seconds((self.to - self.from) / self.width as u64);
        let name = word("name");
        let verdict = word("verdict");
        let _ = writeln!(self.text, "{name}: {verdict}; {from} to {to} s, a column is {column} s");
        for finding in self.header["findings"].as_array().into_iter().flatten().take(LANES_FINDINGS)
        {
            let _ = writeln!(self.text, "  {}", finding.as_str().unwrap_or_default());
        }
    }

    /// Draws the time axis, with a label at about every tenth column.
    fn clock(&mut self) {
        let mut row = self.row("seconds");
        let span = self.to - self.from;
        let steps = (0..12).flat_map(|power| [1, 2, 5].map(|digit| digit * 10_u64.pow(power + 6)));
        let fits = |step: &u64| u128::from(*step) * self.width as u128 >= 11 * u128::from(span);
        let step = steps.into_iter().find(fits).unwrap_or(span);
        let first = self.from.div_ceil(step);
        for at in (first..).map(|tick| tick * step).take_while(|at| *at < self.to) {
            self.put(
                &mut row,
                at,
                &format!("|{}", seconds(at).trim_end_matches('0').trim_end_matches('.')),
            );
        }
        self.push(row);
    }

    /// Draws the events of the log and the network.
    fn log(&mut self) {
        let label = |event: &'e Value| match word(event, "what") {
            "elected" => format!("{} elected, term {}", event["m"], event["term"]),
            what => event["w"].as_str().unwrap_or(what).to_owned(),
        };
        let happened = self.events.iter().filter(|event| event["k"] == "log");
        self.labels("log", happened.map(|event| (time(event), label(event))).collect());
        let of_links = |fault: &Value| fault["members"].as_array().is_none_or(Vec::is_empty);
        self.faults("network", |fault| LINKS.contains(&word(fault, "what")) || of_links(fault));
    }

    /// Draws labelled events, on up to [`MAX_LINES`] rows.
    fn labels(&mut self, name: &str, labels: Vec<(u64, String)>) {
        let mut rows: Vec<(usize, Row)> = Vec::new();
        for (at, label) in labels.into_iter().filter(|(at, _)| self.shows(*at)) {
            let column = self.column(at);
            let free = rows.iter().position(|(end, _)| *end <= column).unwrap_or(rows.len());
            if free == MAX_LINES {
                continue;
            }
            if free == rows.len() {
                rows.push((0, self.row(if free == 0 { name } else { "" })));
            }
            let (end, row) = &mut rows[free];
            *end = column + label.chars().count() + 2;
            self.put(row, at, &format!("^{label}"));
        }
        for (_, row) in rows {
            self.push(row);
        }
    }

    /// Draws the lasting faults that match a predicate, on one row.
    fn faults(&mut self, name: &str, is_one: impl Fn(&Value) -> bool) {
        let mut row = self.row(name);
        for fault in self.lasting().filter(|fault| is_one(fault)) {
            let to = self.ends.get(&number(&fault["id"])).map_or(self.to, |over| time(over));
            self.fill(
                &mut row,
                &Stretch {
                    from: time(fault),
                    to,
                    mark: '~',
                    label: word(fault, "what").to_owned(),
                },
            );
        }
        self.push_if_any(row);
    }

    /// The faults that have a duration.
    fn lasting(&self) -> impl Iterator<Item = &'e Value> + use<'e> {
        self.events.iter().filter(|event| event["k"] == "fault" && event["lasts"] == true)
    }

    fn member(&mut self, id: &Value) {
        let of: Vec<_> = self.events.iter().filter(|event| event["m"] == *id).collect();
        let mut row = self.row(&format!("member {id}"));
        for stretch in self.roles(&of) {
            self.fill(&mut row, &stretch);
        }
        self.push(row);
        self.faults("", |fault| {
            let members = fault["members"].as_array();
            !LINKS.contains(&word(fault, "what"))
                && members.is_some_and(|members| members.contains(id))
        });
        let lasting: BTreeSet<_> = self.lasting().map(|fault| word(fault, "what")).collect();
        let marks = of.iter().filter_map(|event| match (word(event, "k"), word(event, "what")) {
            ("effect", what) if !lasting.contains(what) => Some((time(event), what.to_owned())),
            ("process", what) if what != "opened" => Some((time(event), what.to_owned())),
            _ => None,
        });
        self.labels("", marks.collect());
        let mut expired = self.row("  found expired");
        for event in of.iter().filter(|event| event["k"] == "expire" && self.shows(time(event))) {
            self.put(&mut expired, time(event), "!");
        }
        self.push_if_any(expired);
    }

    /// A member's successive roles.
    fn roles(&self, events: &[&Value]) -> Vec<Stretch> {
        let mut roles: Vec<Stretch> = Vec::new();
        let mut term = String::new();
        for event in events {
            let (mark, label) = match (word(event, "k"), word(event, "role"), word(event, "what")) {
                ("role", "leader", _) => {
                    term = event["term"].to_string();
                    ('L', format!("LEADER {term}"))
                }
                ("role", "primary", _) => ('P', format!("PRIMARY {term}")),
                ("role", "follower", _) if event["leader"].is_null() => {
                    ('.', "no leader".to_owned())
                }
                ("role", "follower", _) => ('.', format!("follows {}", event["leader"])),
                ("role", "demoted", _) => ('.', "demoted".to_owned()),
                ("process", _, "down" | "power-lost" | "stopped" | "failed") => {
                    ('#', "DOWN".to_owned())
                }
                ("process", _, "opened") => ('-', String::new()),
                _ => continue,
            };
            let at = time(event);
            if let Some(last) = roles.last_mut() {
                last.to = at;
            }
            roles.push(Stretch { from: at, to: self.to, mark, label });
        }
        roles
    }

    /// The leases that get a lane: the lease of the violation, then the leases that clients' requests name.
    fn leases(&self) -> Vec<Value> {
        let violation = self.events.iter().filter(|event| event["k"] == "judge");
        let requests =
            self.events.iter().filter(|event| event["k"] == "ask" && self.shows(time(event)));
        let mut leases = Vec::new();
        for lease in violation.chain(requests).map(|event| &event["lease"]) {
            if leases.len() < MAX_LEASES && !lease.is_null() && !leases.contains(lease) {
                leases.push(lease.clone());
            }
        }
        leases
    }

    fn lease(&mut self, lease: &Value) {
        let name = lease.as_str().map_or_else(|| lease.to_string(), ToOwned::to_owned);
        // The last digits of a long ID are the most distinctive.
        let left_out = name.len().saturating_sub(GUTTER - 1 - "lease ".len());
        let name = if left_out > 0 { format!("…{}", &name[left_out + 1..]) } else { name };
        let mut requests = self.row(&format!("lease {name}"));
        for ask in
            self.events.iter().filter(|event| event["k"] == "ask" && event["lease"] == *lease)
        {
            let response = self.responses.get(&number(&ask["call"])).copied();
            let op = word(ask, "op").chars().next().unwrap_or('?').to_ascii_uppercase();
            let to = response.map_or(self.to, time);
            if to < self.from || time(ask) >= self.to {
                continue;
            }
            self.fill(
                &mut requests,
                &Stretch { from: time(ask), to, mark: '-', label: String::new() },
            );
            self.put(&mut requests, time(ask), &op.to_string());
            let outcome = match response {
                None => continue,
                Some(response) if response["ok"] == true => "+",
                Some(response)
                    if word(response, "k") == "gave-up" || word(response, "why") == "unknown" =>
                {
                    "?"
                }
                Some(_) => "x",
            };
            self.put(&mut requests, to, outcome);
        }
        self.push(requests);
        let mut dues: BTreeMap<u64, Vec<&Value>> = BTreeMap::new();
        for due in
            self.events.iter().filter(|event| event["k"] == "due" && event["lease"] == *lease)
        {
            dues.entry(due["m"].as_u64().unwrap_or(0)).or_default().push(due);
        }
        let ttl = dues.values().flatten().find_map(|due| number(&due["ttl"])).unwrap_or(1).max(1)
            * 1_000_000;
        for (member, dues) in &dues {
            let deadlines = dues.iter().map(|due| (time(due), number(&due["at"])));
            self.time_left(&format!("  ttl, member {member}"), ttl, &deadlines.collect::<Vec<_>>());
        }
        let response =
            self.events.iter().filter(|event| event["k"] == "told" && event["lease"] == *lease);
        let promises = response
            .filter_map(|response| Some((time(response), Some(number(&response["until"])?))));
        self.time_left("  ttl, client", ttl, &promises.collect::<Vec<_>>());
        self.exists_on(&dues);
    }

    /// Draws the remaining time in tenths of the TTL. Each deadline comes with the time from which
    /// it applies.
    fn time_left(&mut self, name: &str, ttl: u64, deadlines: &[(u64, Option<u64>)]) {
        let mut row = self.row(name);
        for (column, cell) in row.cells.iter_mut().enumerate() {
            let at = self.middle(column);
            let counts = deadlines.iter().rfind(|(from, _)| *from <= at);
            if let Some((_, Some(deadline))) = counts {
                let tenths = deadline.saturating_sub(at) * 10 / ttl;
                let digit = char::from_digit(u32::try_from(tenths.min(9)).unwrap_or(9), 10);
                *cell = if *deadline > at { digit.unwrap_or('9') } else { '_' };
            }
        }
        self.push_if_any(row);
    }

    /// Draws the number of members that have the lease.
    fn exists_on(&mut self, dues: &BTreeMap<u64, Vec<&Value>>) {
        let mut row = self.row("  replicas");
        for (column, cell) in row.cells.iter_mut().enumerate() {
            let at = self.middle(column);
            let is_there = |dues: &&Vec<&Value>| {
                let last = dues.iter().rfind(|due| time(due) <= at);
                last.is_some_and(|due| !["end", "down"].contains(&word(due, "why")))
            };
            let count = dues.values().filter(is_there).count();
            if count > 0 {
                *cell = char::from_digit(u32::try_from(count).unwrap_or(9), 10).unwrap_or('9');
            }
        }
        self.push_if_any(row);
    }

    fn violation(&mut self) {
        let violation: BTreeSet<(u64, &str)> = self
            .events
            .iter()
            .filter(|event| event["k"] == "judge")
            .map(|violation| (time(violation).min(self.to - 1), word(violation, "property")))
            .collect();
        if let Some((at, property)) = violation.into_iter().find(|(at, _)| self.shows(*at)) {
            let mut row = self.row(&format!("{property} violated"));
            self.put(&mut row, at, "X");
            self.push(row);
        }
    }

    fn row(&self, name: &str) -> Row {
        Row { name: name.to_owned(), cells: vec![' '; self.width] }
    }

    fn push_if_any(&mut self, row: Row) {
        if row.cells.iter().any(|cell| *cell != ' ') {
            self.push(row);
        }
    }

    fn push(&mut self, row: Row) {
        let cells: String = row.cells.into_iter().collect();
        let name: String = row.name.chars().take(GUTTER - 1).collect();
        let line = format!("{name:GUTTER$}{cells}");
        self.text.push_str(line.trim_end());
        self.text.push('\n');
    }

    fn shows(&self, at: u64) -> bool {
        (self.from..self.to).contains(&at)
    }

    /// The column of a time: the first column for earlier times, and one past the last for later
    /// ones.
    fn column(&self, at: u64) -> usize {
        let passed = u128::from(at.saturating_sub(self.from)) * self.width as u128;
        let column = passed / u128::from(self.to - self.from);
        usize::try_from(column).unwrap_or(self.width).min(self.width)
    }

    /// The time at the middle of a column.
    fn middle(&self, column: usize) -> u64 {
        self.from + (self.to - self.from) * (2 * column as u64 + 1) / (2 * self.width as u64)
    }

    /// Writes text, starting at a time's column.
    fn put(&self, row: &mut Row, at: u64, text: &str) {
        let free = row.cells.iter_mut().skip(self.column(at));
        for (cell, letter) in free.zip(text.chars()) {
            *cell = letter;
        }
    }

    /// Draws an interval, with its label if that fits.
    fn fill(&self, row: &mut Row, stretch: &Stretch) {
        if stretch.to < self.from || stretch.from >= self.to {
            return;
        }
        let first = self.column(stretch.from);
        let end = self.column(stretch.to);
        let end = end.max(first + 1).min(self.width);
        row.cells[first..end].fill(stretch.mark);
        if stretch.label.chars().count() <= end - first {
            self.put(row, stretch.from.max(self.from), &stretch.label);
        }
    }
}

fn time(event: &Value) -> u64 {
    number(&event["t"]).unwrap_or(0)
}

/// Parses a number, which is a string if it is large.
fn number(value: &Value) -> Option<u64> {
    value.as_u64().or_else(|| value.as_str()?.parse().ok())
}

fn seconds(nanos: u64) -> String {
    format!("{}.{:03}", nanos / 1_000_000_000, nanos / 1_000_000 % 1_000)
}

fn word<'v>(event: &'v Value, name: &str) -> &'v str {
    event[name].as_str().unwrap_or_default()
}

/// The width of the lane names.
const GUTTER: usize = 16;
const MAX_LEASES: usize = 4;
const MAX_LINES: usize = 3;
/// Faults that belong to no single member.
const LINKS: [&str; 5] = ["partition", "block", "delay", "noise", "heal"];
const LEGEND: &str = "\
P primary, L leader that is not promoted, . follower, - no known role, # down,
~ a fault, ! found expired;
G grant, R renew and so on: + ok, ? unknown, x rejected;
ttl: tenths that remain, as the member or the client counts, _ none;
replicas: how many members have the lease
";
