//! Quoting for commands that the user pastes into a POSIX shell.

use std::path::Path;

use super::input::seed;

/// Quotes a word, if it needs that.
pub(crate) fn quote(word: &str) -> String {
    let is_safe = |c: char| c.is_ascii_alphanumeric() || "_-./:,+@".contains(c);
    if !word.is_empty() && word.chars().all(is_safe) {
        return word.to_owned();
    }
    format!("'{}'", word.replace('\'', r"'\''"))
}

/// Quotes a path, and keeps it from being parsed as a flag or a seed.
pub(crate) fn quote_path(path: impl AsRef<Path>) -> String {
    let path = path.as_ref().to_string_lossy();
    let prefix = if path.starts_with('-') || seed(&path).is_ok() { "./" } else { "" };
    quote(&format!("{prefix}{path}"))
}
