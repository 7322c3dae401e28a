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

/// The first directory of a path below `src`; `None` for a file outside the layers, as those of `tests` are.
fn layer_of(path: &str) -> Option<&str> {
    path.split_once('/').map(|(layer, _)| layer).filter(|layer| *layer != "tests")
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
