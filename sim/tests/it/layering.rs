//! Each layer imports only those above it in the table of `lib.rs`.

use std::fs;
use std::path::{Path, PathBuf};

use test_support::imports::{imports, sources};

#[test]
fn imports_follow_layer_order() {
    let layers = layers();
    let found = sources(&source());
    let mut wrong = Vec::new();
    for (path, text) in &found {
        wrong.extend(violations(&layers, path, text));
    }
    assert!(wrong.is_empty(), "{}", wrong.join("\n"));
    for layer in &layers {
        let is_there = found.iter().any(|(path, _)| layer_of(path) == Some(layer));
        assert!(is_there, "the table of lib.rs has a layer `{layer}`, but src has not");
    }
    for (path, _) in &found {
        let Some(layer) = layer_of(path) else { continue };
        assert!(layers.iter().any(|known| known == layer), "lib.rs has no layer for {path}");
    }
}

#[test]
fn canary_layering_violation() {
    let layers = layers();
    for (path, text, objection) in [
        ("model/state.rs", "use crate::world::World;", Some("model/state.rs imports `world`")),
        ("model/state.rs", "use crate::model::Store;", None),
        ("world/mod.rs", "use crate::model::Store;", None),
        (
            "judge/oracle.rs",
            "\nlet x = crate::host::replay();",
            Some("judge/oracle.rs imports `host`"),
        ),
        ("model/state.rs", "use crate::{judge, world};", Some("model/state.rs imports `judge`")),
        (
            "model/state.rs",
            "use super::super::world;",
            Some("model/state.rs leaves its layer by `super`"),
        ),
        ("model/mod.rs", "use super::world;", Some("model/mod.rs leaves its layer by `super`")),
        ("judge/invariant/pure.rs", "use super::super::oracle;", None),
        ("env/disk/mod.rs", "use madsim::fs;", Some("env/disk/mod.rs names madsim")),
        ("host/mod.rs", "use madsim::fs;", None),
        ("campaign/seeds.rs", "#[cfg(madsim)]", None),
        ("cli/run.rs", "use lessor_sim::world::World;", None),
    ] {
        let found = violations(&layers, path, text);
        assert_eq!(found.first().map(String::as_str), objection, "{path}: {text}");
    }
}

/// The files outside `compat` that may name a released type, because they export it or have it in a released signature.
const EDGE: [&str; 6] = [
    "campaign/seeds.rs",
    "fault/injector.rs",
    "fault/registry.rs",
    "judge/mod.rs",
    "record/report.rs",
    "scenario/mod.rs",
];

#[test]
fn released_types_stay_at_the_edge() {
    let found = sources(&source());
    let layered =
        found.iter().filter(|(path, _)| layer_of(path).is_some() && !path.ends_with("tests.rs"));
    let mut naming =
        Vec::from_iter(layered.filter(|(_, code)| names_released_type(code)).map(|(path, _)| path));
    naming.sort();
    assert_eq!(naming, EDGE, "use `Script` and `Finding`, and convert in `compat`");
}

/// Whether a path from the crate's root or from `super` names `Scenario` or `Violation`, outside tests and comments.
fn names_released_type(code: &str) -> bool {
    let code = code.split("#[cfg(test)]\nmod tests {").next().unwrap_or_default();
    let code = String::from_iter(code.lines().filter(|line| !line.trim_start().starts_with("//")));
    let paths = code.split("crate::").skip(1).chain(code.split("super::").skip(1));
    let statements = paths.filter_map(|rest| rest.split([';', '(']).next());
    let mut words = statements.flat_map(|it| it.split(|c: char| !c.is_alphanumeric()));
    words.any(|word| ["Scenario", "Violation"].contains(&word))
}

/// The layering violations in a file.
fn violations(layers: &[String], path: &str, code: &str) -> Vec<String> {
    let Some(layer) = layer_of(path) else { return Vec::new() };
    let position = |layer: &str| layers.iter().position(|known| known == layer);
    let later = imports(code, "crate::").into_iter().filter(|it| position(it) > position(layer));
    let mut wrong = Vec::from_iter(later.map(|other| format!("{path} imports `{other}`")));
    // An inline module adds one level.
    let depth_of = |line: &str| depth(path) + usize::from(line.starts_with(' '));
    if code.lines().any(|line| line.contains(&"super::".repeat(depth_of(line)))) {
        wrong.push(format!("{path} leaves its layer by `super`"));
    }
    if code.contains("madsim::") && !["host", "cli"].contains(&layer) {
        wrong.push(format!("{path} names madsim"));
    }
    wrong
}

/// The file's module depth: this many `super::` reach the crate root.
fn depth(path: &str) -> usize {
    path.split('/').count() - usize::from(path.ends_with("/mod.rs"))
}

/// The first directory of a path below `src`; `None` for a file outside the layers, as those of `compat` are.
fn layer_of(path: &str) -> Option<&str> {
    path.split_once('/').map(|(layer, _)| layer).filter(|layer| *layer != "compat")
}

/// The layers from the top, as the table of `lib.rs` lists them.
fn layers() -> Vec<String> {
    let text = fs::read_to_string(source().join("lib.rs")).unwrap();
    let rows = text.lines().filter_map(|line| line.strip_prefix("// | `"));
    let layers: Vec<String> = rows.map(|row| row[..row.find('/').unwrap()].to_owned()).collect();
    assert!(layers.len() >= 10, "the table of lib.rs was not found: {layers:?}");
    layers
}

fn source() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("src")
}
