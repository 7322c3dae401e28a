//! Sibling modules have no import cycle. A module may use the items that its parent defines.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use test_support::imports::{imports, sources};

#[test]
fn no_import_cycle() {
    let files = sources(&Path::new(env!("CARGO_MANIFEST_DIR")).join("src"));
    let nested = files.iter().filter_map(|(path, _)| Some(&path[..=path.find('/')?]));
    for directory in BTreeSet::from_iter(nested.chain([""])) {
        let cyclic = cyclic(&files, directory);
        assert!(cyclic.is_empty(), "src/{directory} has an import cycle among {cyclic:?}");
    }
}

#[test]
fn canary_import_cycle() {
    for (code, expected) in [("use crate::a::A;", &["a", "b"][..]), ("use crate::b::a;", &[])] {
        let files = [("a.rs", "use crate::b;"), ("b/inner.rs", code), ("c.rs", "use crate::a;")];
        let files = files.map(|(path, code)| (path.to_owned(), code.to_owned()));
        assert_eq!(cyclic(&files, ""), expected, "{code}");
    }
}

/// The modules of a directory that are on or between cycles.
fn cyclic<'a>(files: &'a [(String, String)], directory: &str) -> Vec<&'a str> {
    let prefix = if directory.is_empty() { "crate::" } else { "super::" };
    let mut graph = BTreeMap::<&str, BTreeSet<String>>::new();
    for (path, code) in files {
        let Some(path) = path.strip_prefix(directory) else { continue };
        let name = &path[..path.find(['/', '.']).unwrap()];
        let others = imports(code, prefix).into_iter().filter(|other| other != name);
        graph.entry(name).or_default().extend(others);
    }
    while let Some((&name, _)) = graph.iter().find(|(name, imports)| {
        !imports.iter().any(|it| graph.contains_key(it.as_str()))
            || !graph.values().any(|others| others.contains(**name))
    }) {
        graph.remove(name);
    }
    graph.into_keys().collect()
}
