//! Sibling modules have no import cycle. A module may use the items that its parent defines.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::{Path, PathBuf};

#[test]
fn no_import_cycle() {
    let source = Path::new(env!("CARGO_MANIFEST_DIR")).join("src");
    let nested = entries(&source).filter(|path| path.is_dir()).map(|path| (path, "super::"));
    for (directory, prefix) in nested.chain([(source.clone(), "crate::")]) {
        let name = |path: &Path| path.file_stem().unwrap().to_str().unwrap().to_owned();
        let modules = Vec::from_iter(entries(&directory).map(|path| (name(&path), text(&path))));
        let cyclic = cyclic(&modules, prefix);
        assert!(cyclic.is_empty(), "{} has an import cycle among {cyclic:?}", directory.display());
    }
}

#[test]
fn canary_import_cycle() {
    for (text, expected) in [
        ("use crate::a::A;", &["a", "b"][..]),
        ("use crate::{\n    Failure, a,\n};", &["a", "b"]),
        ("crate::a::run();", &["a", "b"]),
        ("/// See [`crate::a`].", &[]),
        ("use crate::b::a;", &[]),
    ] {
        let modules = [("a", "use crate::b;"), ("b", text), ("c", "use crate::a;")];
        let modules = modules.map(|(name, text)| (name.to_owned(), text.to_owned()));
        assert_eq!(cyclic(&modules, "crate::"), expected, "{text}");
    }
}

/// The modules on or between cycles, given the name and the source of each.
fn cyclic<'a>(modules: &'a [(String, String)], prefix: &str) -> Vec<&'a str> {
    let mut graph = BTreeMap::new();
    for (name, text) in modules {
        graph.entry(name.as_str()).or_insert(imports(text, prefix)).remove(name);
    }
    while let Some((&name, _)) = graph.iter().find(|(name, imports)| {
        !imports.iter().any(|it| graph.contains_key(it.as_str()))
            || !graph.values().any(|others| others.contains(**name))
    }) {
        graph.remove(name);
    }
    graph.into_keys().collect()
}

/// The names that follow `prefix`, alone or in a group.
fn imports(text: &str, prefix: &str) -> BTreeSet<String> {
    let code: String = text.lines().filter(|line| !line.trim_start().starts_with("//")).collect();
    let paths = code.split(prefix).skip(1).flat_map(|rest| match rest.strip_prefix('{') {
        Some(group) => group[..group.find(';').unwrap()].split(',').collect(),
        None => vec![rest],
    });
    let is_in_name = |letter: &char| letter.is_alphanumeric() || *letter == '_';
    paths.map(|path| path.trim_start().chars().take_while(is_in_name).collect()).collect()
}

/// The source of a file, or of all files below a directory.
fn text(path: &Path) -> String {
    if path.is_dir() {
        entries(path).map(|path| text(&path)).collect()
    } else {
        fs::read_to_string(path).unwrap()
    }
}

fn entries(directory: &Path) -> impl Iterator<Item = PathBuf> {
    let paths = fs::read_dir(directory).unwrap().map(|entry| entry.unwrap().path());
    paths.filter(|path| path.is_dir() || path.extension().is_some_and(|it| it == "rs"))
}
