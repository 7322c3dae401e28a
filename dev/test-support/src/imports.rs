//! Reads which modules a crate's source files import.

use std::collections::BTreeSet;
use std::fs;
use std::path::Path;

/// The Rust files below a directory, each as its path from there and its code without comment lines.
pub fn sources(root: &Path) -> Vec<(String, String)> {
    let mut found = Vec::new();
    let mut directories = vec![root.to_owned()];
    while let Some(directory) = directories.pop() {
        for entry in fs::read_dir(directory).unwrap() {
            let path = entry.unwrap().path();
            if path.is_dir() {
                directories.push(path);
            } else if path.extension().is_some_and(|extension| extension == "rs") {
                let name = path.strip_prefix(root).unwrap().to_str().unwrap().replace('\\', "/");
                found.push((name, without_comments(&fs::read_to_string(&path).unwrap())));
            }
        }
    }
    found.sort();
    found
}

/// The names that follow `prefix` in this code, alone or in a group.
pub fn imports(code: &str, prefix: &str) -> BTreeSet<String> {
    let paths = code.split(prefix).skip(1).flat_map(|rest| match rest.strip_prefix('{') {
        Some(group) => group[..group.find(';').unwrap()].split(',').collect(),
        None => vec![rest],
    });
    let is_in_name = |letter: &char| letter.is_alphanumeric() || *letter == '_';
    paths.map(|path| path.trim_start().chars().take_while(is_in_name).collect()).collect()
}

fn without_comments(text: &str) -> String {
    text.split_inclusive('\n').filter(|line| !line.trim_start().starts_with("//")).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn finds_first_names() {
        for (text, expected) in [
            ("use crate::a::A;", &["a"][..]),
            ("use crate::{\n    Failure, a\n};", &["Failure", "a"]),
            ("crate::a::run();", &["a"]),
            ("/// See [`crate::a`].", &[]),
            ("use crate::b::a;", &["b"]),
        ] {
            assert_eq!(Vec::from_iter(imports(&without_comments(text), "crate::")), expected);
        }
    }
}
