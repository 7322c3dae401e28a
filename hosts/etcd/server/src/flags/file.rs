//! etcd's configuration file, in YAML or JSON. Its keys are the flags, with those for TLS in two sections.

use std::path::Path;

use clap::Command;
use yaml_rust2::{Yaml, YamlLoader};

use super::{Setting, Settings, args, find};

pub(super) fn read(command: &Command, path: &Path) -> Result<Settings, String> {
    let failed = |why: &dyn std::fmt::Display| format!("--config-file {}: {why}", path.display());
    let text = std::fs::read_to_string(path).map_err(|error| failed(&error))?;
    let documents = YamlLoader::load_from_str(text.trim_start_matches('\u{feff}'));
    let entries = match documents.map_err(|error| failed(&error))?.into_iter().next() {
        Some(Yaml::Hash(entries)) => entries,
        None | Some(Yaml::Null) => return Ok(Settings::new()),
        Some(_) => {
            return Err(failed(
                &"expected lines such as `name: a`; NAME=VALUE belongs in the environment",
            ));
        }
    };
    let mut settings = Settings::new();
    let mut add = |name: String, shown: String, value: &Yaml| {
        let argument = find(command, &name);
        let mut value = to_text(value);
        // Go reads a duration in a file as nanoseconds.
        if argument.is_some_and(args::is_duration) && value.parse::<u64>().is_ok() {
            value += "ns";
        }
        if !value.is_empty() {
            let name = argument.and_then(clap::Arg::get_long).map_or(name, str::to_owned);
            settings.insert(name, Setting { shown, value: value.into() });
        }
    };
    for (key, value) in &entries {
        let key = to_text(key);
        let (Some(side), Yaml::Hash(section)) = (key.strip_suffix("-transport-security"), value)
        else {
            add(key.clone(), key, value);
            continue;
        };
        for (inner, value) in section {
            let inner = to_text(inner);
            let name = match (side, inner.starts_with("allowed-")) {
                (_, true) => format!("{side}-cert-{inner}"),
                ("client", false) if inner != "crl-file" => inner.clone(),
                (_, false) => format!("{side}-{inner}"),
            };
            add(name, format!("{key}.{inner}"), value);
        }
    }
    Ok(settings)
}

fn to_text(value: &Yaml) -> String {
    match value {
        Yaml::String(text) => text.clone(),
        Yaml::Real(text) => value.as_f64().map_or(text.clone(), |number| number.to_string()),
        Yaml::Integer(number) => number.to_string(),
        Yaml::Boolean(flag) => flag.to_string(),
        Yaml::Array(items) => Vec::from_iter(items.iter().map(to_text)).join(","),
        Yaml::Hash(entries) => Vec::from_iter(entries.keys().map(to_text)).join(","),
        Yaml::Null | Yaml::Alias(_) | Yaml::BadValue => String::new(),
    }
}
