//! Checks that the tests and scenarios named in docs/internals/parity.md exist.

use std::fs;
use std::path::Path;

#[test]
fn parity_table_references_exist() {
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).parent().expect("in the workspace");
    let table = fs::read_to_string(root.join("docs/internals/parity.md")).expect("it exists");
    let named = table.split('`').skip(1).step_by(2);
    let missing: Vec<_> = named.clone().filter(|word| exists(root, word) == Some(false)).collect();
    assert!(missing.is_empty(), "docs/internals/parity.md names what is not there: {missing:?}");
    assert!(named.filter(|word| exists(root, word).is_some()).count() > 80, "it names its tests");
}

#[test]
fn canary_missing_reference() {
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).parent().expect("in the workspace");
    let found = |word| exists(root, word);
    assert_eq!(found("docs::canary_missing_reference"), Some(true));
    assert_eq!(found("requests::read_keys_during_attach_and_detach"), Some(true));
    assert_eq!(found("docs::exists"), Some(false), "no test");
    assert_eq!(found("conformnce::grant_and_lookup"), Some(false));
    assert_eq!(found("scenarios/none.toml"), Some(false));
    assert_eq!(found("Lessor::renew"), None);
    assert_eq!(found("member.rs"), None);
}

/// Whether the scenario or the test (`file::name`) exists; `None` if the word names neither.
fn exists(root: &Path, word: &str) -> Option<bool> {
    if word.starts_with("scenarios/") {
        return Some(root.join(word).is_file());
    }
    let (file, test) = word.split_once("::")?;
    let plain =
        |name: &str| name.chars().all(|c| c.is_ascii_lowercase() || c.is_ascii_digit() || c == '_');
    // `lessor::x` is a module of the crate.
    if file == "lessor" || !plain(file) || !plain(test) {
        return None;
    }
    let read =
        |group| fs::read_to_string(root.join(format!("lessor/tests/it/{group}/{file}.rs"))).ok();
    let tests = [".", "core", "driver", "epoch", "member", "store"]
        .into_iter()
        .find_map(read)
        .unwrap_or_default();
    let lines: Vec<_> = tests.lines().map(str::trim).collect();
    let is_test = |line: &str| line.starts_with("#[test]") || line.starts_with("#[tokio::test");
    let found = lines.windows(2).any(|pair| {
        is_test(pair[0])
            && pair[1].trim_start_matches("async ").starts_with(&format!("fn {test}()"))
    });
    Some(found)
}
