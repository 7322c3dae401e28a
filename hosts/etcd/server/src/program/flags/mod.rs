//! Reads the settings as etcd does: from flags in Go's syntax and `ETCD_*` variables, or from a configuration file.
#![expect(clippy::disallowed_methods, reason = "the environment is part of the command line")]

use std::collections::BTreeMap;
use std::ffi::OsString;

use clap::{Arg, Command, CommandFactory as _, FromArgMatches as _};

pub(crate) use self::args::{Args, ClusterState, CompactionMode, TlsVersion};
use self::unused::Treatment;
pub(crate) use self::values::duration;

mod args;
#[cfg(test)]
mod cors_fuzzer;
mod file;
mod unused;
mod values;
mod yaml;

/// The settings, keyed by the name of their flag.
type Settings = BTreeMap<String, Setting>;

struct Setting {
    /// The setting's name as the user wrote it, for messages.
    shown: String,
    value: OsString,
}

/// Parses the settings, and adds what the operator should know to `warnings`. Exits for `--help` and for an invalid
/// value.
pub(crate) fn parse(warnings: &mut Vec<String>) -> Result<Args, String> {
    let command = Args::command().mut_args(|argument| {
        let variable = argument.get_env().and_then(std::env::var_os);
        if variable.is_some_and(|value| value.is_empty()) { argument.env(None) } else { argument }
    });
    let (mut settings, mut line) = from_arguments(&command, std::env::args_os());
    add_variables(&command, &mut settings, warnings)?;
    if let Some(path) = settings.remove("config-file").filter(|it| !it.value.is_empty()) {
        let is_etcds = |name: &String| find(&command, name).is_none_or(|it| it.get_env().is_none());
        let overridden = settings.extract_if(.., |name, _| is_etcds(name));
        let overridden = Vec::from_iter(overridden.map(|(_, setting)| setting.shown));
        if !overridden.is_empty() {
            warnings.push(format!(
                "as in etcd, the configuration file replaces {}",
                overridden.join(", ")
            ));
        }
        for (name, setting) in file::read(&command, path.value.as_ref(), warnings)? {
            settings.entry(name).or_insert(setting);
        }
    }
    let mut ignored = Vec::new();
    let mut refused = Vec::new();
    for (name, Setting { shown, value }) in settings {
        match (find(&command, &name), unused::treatment(&name, &value.to_string_lossy())) {
            (Some(argument), _) => line.extend(to_flag(argument, value)),
            (None, Some(Treatment::Ignore)) => ignored.push(shown),
            (None, Some(Treatment::Refuse(why))) => refused.push(format!("\n  {shown}: {why}")),
            (None, None) => warnings.push(format!("{shown} is not a known setting")),
        }
    }
    let args = Args::from_arg_matches(&command.get_matches_from(line));
    let args = args.unwrap_or_else(|error| error.exit());
    if !refused.is_empty() {
        return Err(format!("not supported; remove these settings:{}", refused.concat()));
    }
    if !ignored.is_empty() {
        warnings
            .push(format!("these settings of etcd have no effect here: {}", ignored.join(", ")));
    }
    Ok(args)
}

/// Parses flags as Go does: with one dash or two, and with a boolean's value only after `=`. Words that are not known
/// flags are returned too, for clap to explain.
fn from_arguments(
    command: &Command,
    mut words: impl Iterator<Item = OsString>,
) -> (Settings, Vec<OsString>) {
    let mut settings = Settings::new();
    let mut rest = Vec::from_iter(words.next());
    while let Some(word) = words.next() {
        let flag =
            word.to_str().and_then(|word| word.strip_prefix("--").or(word.strip_prefix('-')));
        let (name, value) = flag.map_or(("", None), |flag| {
            flag.split_once('=').map_or((flag, None), |(name, value)| (name, Some(value.into())))
        });
        let argument = find(command, name);
        let is_boolean = argument.map(args::is_boolean).or_else(|| unused::is_boolean(name));
        let value = is_boolean.and_then(|is_boolean| {
            value.or_else(|| if is_boolean { Some("true".into()) } else { words.next() })
        });
        let Some(value) = value else {
            let is_long = is_boolean.is_some() || ["help", "version"].contains(&name);
            rest.push(if is_long { format!("--{name}").into() } else { word });
            continue;
        };
        let long = argument.and_then(Arg::get_long).unwrap_or(name);
        // As in etcd, a repeated flag replaces the earlier one, also if it is a list.
        settings.insert(long.to_owned(), Setting { shown: format!("--{name}"), value });
    }
    (settings, rest)
}

/// Adds the `ETCD_*` variables to `settings`. A flag overrides its variable. As in etcd, an empty variable is unset.
fn add_variables(
    command: &Command,
    settings: &mut Settings,
    warnings: &mut Vec<String>,
) -> Result<(), String> {
    for (shown, value) in std::env::vars_os().filter(|(_, value)| !value.is_empty()) {
        let shown = shown.to_string_lossy().into_owned();
        let Some(name) = shown.strip_prefix("ETCD_") else { continue };
        let name = name.to_lowercase().replace('_', "-");
        let argument = find(command, &name).filter(|it| it.get_env().is_none());
        let text = value.to_string_lossy();
        // A misread data directory would start an empty store.
        if argument.is_some() && (text.contains(char::is_control) || text.starts_with(['"', '\'']))
        {
            return Err(format!("{shown} is {text:?}; remove its quotes or control characters"));
        }
        if argument.is_some() || unused::is_boolean(&name).is_some() {
            let long = argument.and_then(Arg::get_long).map_or(name, str::to_owned);
            settings.entry(long).or_insert(Setting { shown, value });
        } else if !is_service_link(&name) {
            warnings.push(format!("{shown} is not a known setting"));
        }
    }
    Ok(())
}

/// Kubernetes sets variables such as `ETCD_CLIENT_PORT` for each service.
fn is_service_link(name: &str) -> bool {
    name.split('-').any(|word| word == "port" || word == "service")
}

fn find<'a>(command: &'a Command, name: &str) -> Option<&'a Arg> {
    command.get_arguments().find(|argument| {
        argument.get_long() == Some(name)
            || argument.get_all_aliases().is_some_and(|all| all.contains(&name))
    })
}

fn is_list(argument: &Arg) -> bool {
    argument.get_value_delimiter().is_some()
}

/// Formats a setting as a flag for clap. An empty value stands for the default, except as a name or token. Empty and
/// repeated items of a list are dropped.
fn to_flag(argument: &Arg, mut value: OsString) -> Option<OsString> {
    let long = argument.get_long()?;
    if is_list(argument) {
        let text = value.to_string_lossy();
        let mut items = Vec::new();
        for item in text.split(',').map(str::trim) {
            if !item.is_empty() && !items.contains(&item) {
                items.push(item);
            }
        }
        value = items.join(",").into();
    }
    (!value.is_empty() || ["name", "initial-cluster-token"].contains(&long))
        .then(|| [format!("--{long}=").into(), value].into_iter().collect())
}
