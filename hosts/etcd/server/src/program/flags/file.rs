//! etcd's configuration file, in YAML or JSON. Its keys are the flags, with those for TLS in two sections.

use std::path::Path;

use clap::{Arg, Command};
use yaml_rust2::Yaml;

use super::yaml::{self, Mapping, Value};
use super::{Setting, Settings, args, find, unused};

pub(super) fn read(
    command: &Command,
    path: &Path,
    warnings: &mut Vec<String>,
) -> Result<Settings, String> {
    let failed = |why: &dyn std::fmt::Display| format!("--config-file {}: {why}", path.display());
    let text = std::fs::read_to_string(path).map_err(|error| failed(&error))?;
    let document = yaml::load(text.trim_start_matches('\u{feff}'), warnings);
    match document.map_err(|error| failed(&error))? {
        Value::Mapping(entries) => {
            to_settings(command, &entries, warnings).map_err(|why| failed(&why))
        }
        Value::Null => Ok(Settings::new()),
        Value::Plain(_) | Value::Quoted(_) | Value::Sequence(_) => {
            Err(failed(&"expected lines such as `name: a`; NAME=VALUE belongs in the environment"))
        }
    }
}

/// Converts the file's entries to settings. etcd sorts the keys and then matches them case-insensitively, so of two
/// spellings the lower-case one wins.
fn to_settings(
    command: &Command,
    entries: &Mapping,
    warnings: &mut Vec<String>,
) -> Result<Settings, String> {
    let mut settings = Settings::new();
    let mut add = |name: String, shown: String, value: &Value| {
        let argument = find(command, &name);
        let name = argument.and_then(Arg::get_long).map_or(name, str::to_owned);
        let items = value.items().iter().map(|item| to_text(&name, argument, item));
        let items = items.collect::<Result<Vec<_>, _>>().map_err(|why| format!("{shown} {why}"))?;
        // As a flag's value, such a list would allow other names, or all.
        if argument.is_some_and(args::is_allowlist)
            && matches!(value, Value::Sequence(_))
            && let Some(item) = items.iter().find(|it| it.trim().is_empty() || it.contains(','))
        {
            return Err(format!(
                "{shown} lists {item:?}; use names that are not empty and have no comma"
            ));
        }
        if let Some(earlier) = settings.remove(&name) {
            warnings.push(format!("{shown} replaces {}; set only one", earlier.shown));
        }
        let value = items.join(",");
        if !value.is_empty() {
            settings.insert(name, Setting { shown, value: value.into() });
        }
        Ok::<_, String>(())
    };
    let mut sections = Vec::new();
    for (name, key, value) in with_values(entries) {
        match (name.strip_suffix("-transport-security"), value) {
            (Some(side), Value::Mapping(section)) => sections.push((side.to_owned(), key, section)),
            (Some("client" | "peer"), _) => {
                return Err(format!(
                    "{key} is no mapping; indent lines such as `cert-file: a` below it"
                ));
            }
            _ => add(name, key.clone(), value)?,
        }
    }
    // The sections are applied last, so that they win: etcd reads TLS settings nowhere else.
    for (side, key, section) in sections {
        for (name, inner, value) in with_values(section) {
            let name = match (&*side, name.starts_with("allowed-")) {
                (_, true) => format!("{side}-cert-{name}"),
                ("client", false) if name != "crl-file" => name,
                (_, false) => format!("{side}-{name}"),
            };
            add(name, format!("{key}.{inner}"), value)?;
        }
    }
    Ok(settings)
}

/// The entries that are not null: the key in lower case, the key as written, and the value.
fn with_values(entries: &Mapping) -> impl Iterator<Item = (String, &String, &Value)> {
    let entries = entries.iter().filter(|(_, value)| !matches!(value, Value::Null));
    entries.map(|(key, value)| (key.to_lowercase(), key, value))
}

/// Converts a value to the text that its flag takes. The flag decides the type, so that `name: no` is a name.
fn to_text(name: &str, argument: Option<&Arg>, value: &Value) -> Result<String, &'static str> {
    let is_boolean = argument.map(args::is_boolean).or_else(|| unused::is_boolean(name));
    let text = match value {
        Value::Null => String::new(),
        Value::Quoted(text) => text.clone(),
        Value::Plain(text) if is_boolean == Some(true) => boolean(text).to_owned(),
        Value::Plain(text) if argument.is_some_and(args::is_number) => number(text),
        Value::Plain(text) => canonical(text),
        Value::Sequence(_) | Value::Mapping(_) if argument.is_some() => {
            return Err("has nested values; check the indentation below it");
        }
        // No flag takes this setting, so it is only reported and its value does not matter.
        Value::Sequence(_) | Value::Mapping(_) => "…".to_owned(),
    };
    // Go reads a duration in a file as nanoseconds. A flag that etcd lacks has a variable of its own, and needs a unit.
    let is_etcds_duration = |it: &Arg| args::is_duration(it) && it.get_env().is_none();
    let is_nanoseconds = argument.is_some_and(is_etcds_duration) && text.parse::<u64>().is_ok();
    Ok(if is_nanoseconds { text + "ns" } else { text })
}

/// Translates the boolean spellings of YAML 1.1, such as `yes` and `off`.
fn boolean(text: &str) -> &str {
    match &*text.to_lowercase() {
        "y" | "yes" | "on" => "true",
        "n" | "no" | "off" => "false",
        _ => text,
    }
}

/// Converts a YAML 1.1 number to decimal. It may have underscores, be binary, or be octal with a leading 0.
fn number(text: &str) -> String {
    let text = text.replace('_', "");
    let parse = |prefix, radix| u64::from_str_radix(text.strip_prefix(prefix)?, radix).ok();
    parse("0b", 2).or(parse("0", 8)).map_or_else(|| canonical(&text), |number| number.to_string())
}

fn canonical(text: &str) -> String {
    let scalar = Yaml::from_str(text);
    let integer = scalar.as_i64().map(|it| it.to_string());
    let number = integer.or(scalar.as_f64().map(|it| it.to_string()));
    number.or(scalar.as_bool().map(|it| it.to_string())).unwrap_or_else(|| text.to_owned())
}
