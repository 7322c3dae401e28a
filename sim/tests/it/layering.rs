//! Each layer imports only those above it in the table of `lib.rs`.

use std::fs;
use std::path::{Path, PathBuf};

#[test]
fn imports_follow_layer_order() {
    let layers = layers();
    let found = files();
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
        ("model/state.rs", "use crate::world::World;", Some("model/state.rs:1 imports `world`")),
        ("model/state.rs", "use crate::model::Store;", None),
        ("world/mod.rs", "use crate::model::Store;", None),
        (
            "judge/oracle.rs",
            "\nlet x = crate::host::replay();",
            Some("judge/oracle.rs:2 imports `host`"),
        ),
        ("judge/oracle.rs", "//! crate::host", None),
        (
            "model/state.rs",
            "use crate::{judge, world};",
            Some("model/state.rs:1 imports a group that cannot be read here"),
        ),
        (
            "model/state.rs",
            "use super::super::world;",
            Some("model/state.rs:1 leaves its room by `super`"),
        ),
        ("model/mod.rs", "use super::world;", Some("model/mod.rs:1 leaves its room by `super`")),
        ("judge/invariant/pure.rs", "use super::super::oracle;", None),
        ("env/disk/mod.rs", "use madsim::fs;", Some("env/disk/mod.rs:1 names madsim")),
        ("host/mod.rs", "use madsim::fs;", None),
        ("campaign/seeds.rs", "#[cfg(madsim)]", None),
        ("cli/run.rs", "use lessor_sim::world::World;", None),
    ] {
        let found = violations(&layers, path, text);
        assert_eq!(found.first().map(String::as_str), objection, "{path}: {text}");
    }
}

/// The layering violations in a file.
fn violations(layers: &[String], path: &str, text: &str) -> Vec<String> {
    let Some(layer) = layer_of(path) else { return Vec::new() };
    let position = |layer: &str| layers.iter().position(|known| known == layer);
    let mut wrong = Vec::new();
    for (line, code) in (1..).zip(text.lines()) {
        if code.trim_start().starts_with("//") {
            continue;
        }
        for other in named(code) {
            if other.is_empty() {
                wrong.push(format!("{path}:{line} imports a group that cannot be read here"));
            }
            if position(other) > position(layer) {
                wrong.push(format!("{path}:{line} imports `{other}`"));
            }
        }
        // An inline module adds one level.
        let depth = depth(path) + usize::from(code.starts_with(' '));
        if code.contains(&"super::".repeat(depth)) {
            wrong.push(format!("{path}:{line} leaves its room by `super`"));
        }
        if code.contains("madsim::") && !["host", "cli"].contains(&layer) {
            wrong.push(format!("{path}:{line} names madsim"));
        }
    }
    wrong
}

/// The modules of the crate that a line names.
fn named(code: &str) -> impl Iterator<Item = &str> {
    code.split("crate::").skip(1).map(|rest| {
        let end = rest.find(|letter: char| letter != '_' && !letter.is_ascii_lowercase());
        &rest[..end.unwrap_or(rest.len())]
    })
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

/// All source files, by their path below `src`.
fn files() -> Vec<(String, String)> {
    let (mut found, mut directories) = (Vec::new(), vec![source()]);
    while let Some(directory) = directories.pop() {
        for entry in fs::read_dir(directory).unwrap() {
            let path = entry.unwrap().path();
            if path.is_dir() {
                directories.push(path);
            } else if path.extension().is_some_and(|extension| extension == "rs") {
                let text = fs::read_to_string(&path).unwrap();
                let path = path.strip_prefix(source()).unwrap();
                found.push((path.to_str().unwrap().replace('\\', "/"), text));
            }
        }
    }
    found
}

fn source() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("src")
}
