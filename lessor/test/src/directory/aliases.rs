//! Stable words for the paths in a directory, some of which differ from run to run.

use std::collections::BTreeMap;
use std::ffi::OsStr;
use std::path::Path;

/// The random names, each with its number in the order of their creation.
#[derive(Default)]
pub(super) struct Aliases(BTreeMap<String, usize>);

impl Aliases {
    /// Notes a new name. `tempfile` and `mkstemp` create private files with six random letters or
    /// digits. Any other name with them is known only by the default prefix of `tempfile`.
    pub(super) fn handle_name(&mut self, name: &OsStr, is_private: bool) {
        let name = name.to_string_lossy();
        let mut words = name.split(|it: char| !it.is_ascii_alphanumeric());
        let is_default = name.starts_with(".tmp");
        let least = if is_default { "tmp".len() + 6 } else { 6 };
        if (is_private || is_default) && words.any(|word| word.len() >= least) {
            let number = self.0.len() + 1;
            self.0.entry(name.into()).or_insert(number);
        }
    }

    pub(super) fn quoted(&self, path: &Path) -> String {
        let names = path.iter().map(|name| {
            let name = name.to_string_lossy();
            self.0.get(&*name).map_or_else(|| name.into(), alias)
        });
        format!("`{}`", Vec::from_iter(names).join("/"))
    }

    /// Replaces the random names in a text of the user's.
    pub(super) fn replace(&self, text: String) -> String {
        self.0.iter().fold(text, |text, (name, number)| {
            if text.contains(name) { text.replace(name, &alias(number)) } else { text }
        })
    }
}

fn alias(number: &usize) -> String {
    format!("TEMPORARY-{number}")
}
