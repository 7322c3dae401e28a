//! Errors of loading a scenario. Each message names the file, the line, the field and the allowed
//! values.

use std::path::{Path, PathBuf};

use super::{MOST_BYTES, SCHEMA};

/// Why a scenario file cannot be loaded.
#[expect(missing_docs, reason = "the names of some fields say it all")]
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum ScenarioError {
    /// The file cannot be read.
    #[error("{}: cannot read the scenario: {error}", path.display())]
    Io {
        path: PathBuf,
        #[source]
        error: std::io::Error,
    },
    /// The path is a directory, a pipe or a device.
    #[error("{}: a scenario must be a regular file", path.display())]
    NoFile { path: PathBuf },
    /// The file is larger than [`MOST_BYTES`](super::MOST_BYTES).
    #[error("{}: it has {bytes} bytes, but a scenario may have at most {MOST_BYTES}", path.display())]
    TooLarge {
        path: PathBuf,
        /// The file's size.
        bytes: u64,
    },
    /// The file is not valid TOML, or not a valid scenario.
    #[error("{}:{line}: {message}", path.display())]
    Invalid {
        path: PathBuf,
        /// The line, counted from 1.
        line: usize,
        /// The problem and the allowed values.
        message: String,
    },
    /// The file has a schema version that this simulator does not support.
    #[error(
        "{}:{line}: the scenario has schema {found}, but this version replays schemas 1 to {SCHEMA}; \
         use the lessor-sim that it was written for",
        path.display()
    )]
    OtherSchema {
        path: PathBuf,
        /// The line, counted from 1.
        line: usize,
        /// The file's schema version.
        found: u64,
    },
}

/// The error for a file that is not UTF-8.
pub(super) fn not_utf8(path: &Path, decoded: &str) -> ScenarioError {
    let line =
        decoded.lines().take_while(|it| !it.contains(char::REPLACEMENT_CHARACTER)).count() + 1;
    let message = "this line is not UTF-8; save the file as UTF-8 text".to_owned();
    ScenarioError::Invalid { path: path.to_path_buf(), line, message }
}

/// Names what a copy from a web page or a chat has left in a line that is not valid TOML.
pub(super) fn pasted(line: &str) -> Option<String> {
    if line.trim_start().starts_with("```") {
        return Some("``` is a Markdown fence; remove this line".to_owned());
    }
    line.chars().find_map(|found| {
        let (name, remedy) = match found {
            '\u{a0}' | '\u{202f}' => ("a no-break space", "replace it by a space"),
            '\u{200b}' | '\u{feff}' => ("a zero-width space", "remove it"),
            '‘' | '’' | '“' | '”' | '„' => ("a curly quote", "replace it by \""),
            '–' | '—' | '−' => ("a long dash", "replace it by -"),
            '\0' => ("a NUL character", "save the file as UTF-8 text"),
            _ => return None,
        };
        Some(format!("this line has {name} (U+{:04X}); {remedy}", u32::from(found)))
    })
}

/// Restates a parser error in terms of the file format instead of Rust types.
///
/// serde exposes only the message, so this parses it. Unrecognised messages pass through.
pub(super) fn sentence(error: &toml::de::Error) -> String {
    let message = error.message().replace('\n', " ");
    let keys = keys(error);
    let (field, table) = match &keys[..] {
        [] => (None, None),
        [field] => (Some(&**field), None),
        [.., table, field] => (Some(&**field), Some(&**table)),
    };
    if let Some((unknown, expected)) = quoted(&message, "unknown field `") {
        return unknown_key(unknown, field, &names(expected));
    }
    if let Some((key, _)) = quoted(&message, "duplicate field `")
        && let Some((old, _)) = ALIASES.iter().find(|(_, new)| *new == key)
    {
        return format!(
            "`{old}` is an old name of `{key}`, so this sets one key twice; remove `{old}`"
        );
    }
    if let Some((missing, _)) = quoted(&message, "missing field `") {
        let table = field.map_or(String::new(), |table| format!(" in {table}"));
        return format!(
            "`{missing}` is missing{table}; add it, for example {missing} = {}",
            example(missing)
        );
    }
    let table = table.map_or(String::new(), |table| format!(" in {table}"));
    let Some(field) = field else { return message };
    if let Some((unknown, expected)) = quoted(&message, "unknown variant `") {
        return format!("`{field}`{table} is `{unknown}`; allowed: {}", names(expected).join(", "));
    }
    if message == "wanted string or table" {
        return format!("`{field}`{table} must be a string");
    }
    let invalid = ["invalid type: ", "invalid value: "].map(|kind| message.strip_prefix(kind));
    let Some((found, expected)) =
        invalid.into_iter().flatten().find_map(|rest| rest.rsplit_once(", expected "))
    else {
        return format!("`{field}`{table} is invalid: {message}");
    };
    let found = found.trim_end_matches(" as i128");
    // A role is a number by now, which the user would not recognise.
    if let ("side" | "core", "a sequence") = (field, expected) {
        return format!(
            "`{field}`{table} must be a list of members, such as [1, 2] or [\"leader\"]"
        );
    }
    if (field, expected) == ("items", "a string") {
        return format!("`items`{table} holds the {found}, but must be an array of strings");
    }
    format!("`{field}`{table} is the {found}, but must be {}", wanted(field, expected))
}

/// Keys that older files use, each with its current name.
const ALIASES: [(&str, &str); 3] = [
    ("patience", "timeout"),
    ("piece", "chunk_size"),
    ("subscriber_patience", "subscriber_timeout"),
];
pub(super) const REFERENCE: &str = "docs/reference/scenarios.md";

/// Offers the form that does the job, or else the nearest of the `known` keys of the table.
fn unknown_key(key: &str, table: Option<&str>, known: &[&str]) -> String {
    let known =
        Vec::from_iter(known.iter().copied().filter(|it| ALIASES.iter().all(|(old, _)| old != it)));
    let nearest = nearest(key, &known);
    let remedy = match (table, key) {
        (Some("step"), "for") => {
            return "`for` belongs inside the action, as in pause = { member = 1, for = \"10s\" }"
                .to_owned();
        }
        (None | Some("herd" | "step"), "lock" | "locks" | "mutex") => {
            "a client takes a lock in a step, as in { recipe = { client = \"app-1\", op = \"lock\" } }"
                .to_owned()
        }
        _ if !nearest.is_empty() => format!("the nearest is `{}`", nearest.join("` or `")),
        (Some("step"), _) => {
            "common ones are grant, crash, kill, pause, isolate, partition and slow-disk".to_owned()
        }
        (Some(table), _) if known.is_empty() => format!("it takes none: write {table} = {{}}"),
        _ => format!("allowed: {}", known.join(", ")),
    };
    let noun = if table == Some("step") { "action" } else { "field" };
    let place = table.map(|table| format!(" in {table}")).unwrap_or_default();
    format!("unknown {noun} `{key}`{place}; {remedy}; see {REFERENCE}")
}

/// The one or two names that resemble `key` most, if any does.
fn nearest<'a>(key: &str, known: &[&'a str]) -> Vec<&'a str> {
    let mut scores = Vec::from_iter(known.iter().map(|it| (strsim::jaro_winkler(key, it), *it)));
    scores.sort_by(|one, other| other.0.total_cmp(&one.0));
    let least = scores.first().map_or(0.0, |(best, _)| best - 0.1).max(0.85);
    scores.into_iter().take(2).filter(|(score, _)| *score >= least).map(|(_, it)| it).collect()
}

/// The key path of the error, which the message shows only if it has no source text.
fn keys(error: &toml::de::Error) -> Vec<String> {
    let mut bare = error.clone();
    bare.set_input(None);
    let shown = bare.to_string();
    let rest = shown.strip_prefix(error.message()).unwrap_or_default().trim();
    let path = rest.strip_prefix("in `").and_then(|path| path.strip_suffix('`'));
    path.map_or(Vec::new(), |path| path.split('.').map(str::to_owned).collect())
}

/// Splits off the backquoted text after `beginning`, and returns it with the remainder.
fn quoted<'m>(message: &'m str, beginning: &str) -> Option<(&'m str, &'m str)> {
    message.strip_prefix(beginning)?.split_once('`')
}

/// The names in a serde message such as "expected one of `a`, `b`".
fn names(expected: &str) -> Vec<&str> {
    expected.split('`').skip(1).step_by(2).collect()
}

/// Restates an error in the syntax of TOML.
pub(super) fn not_toml(error: &toml::de::Error) -> String {
    match &*error.message().replace('\n', " ") {
        "duplicate key" => "this key or table is defined twice; keep one of them".to_owned(),
        message => format!("this is not valid TOML: {message}"),
    }
}

/// Translates serde's name of a type to the file format's.
fn wanted<'e>(field: &str, expected: &'e str) -> &'e str {
    match (field, expected) {
        ("step", "a sequence") => "a list of tables, each headed [[step]]",
        ("herd", "a sequence") => "a list of tables, each headed [[herd]]",
        ("expect", "a sequence") => "a list of tables, each headed [[expect]]",
        (_, "a sequence") => "an array of strings",
        (_, "i64") => "a whole number",
        (_, "u32") => "a whole number from 0 to 4294967295",
        (_, "u64") => "a whole number from 0 to 18446744073709551615",
        (_, "a nonzero u32") => "a whole number from 1 to 4294967295",
        (_, "a boolean") => "true or false",
        ("log", _) if expected.starts_with("struct ") => "a table, such as { name = \"raft\" }",
        (_, expected) if expected.starts_with("struct ") => "a table",
        (_, expected) => expected,
    }
}

/// An example value for a required field.
fn example(field: &str) -> String {
    let example = match field {
        "schema" => return SCHEMA.to_string(),
        "duration" => "\"60s\"",
        "at" | "start" | "ttl" | "for" | "lasts" | "by" | "every" | "down" | "up" => "\"10s\"",
        "items" => "[\"a\"]",
        "fault" | "item" | "name" => "\"a\"",
        "what" => "\"expired\"",
        _number => "1",
    };
    example.to_owned()
}
