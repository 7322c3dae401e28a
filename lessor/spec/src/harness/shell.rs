//! Quoting for commands that the user pastes into a POSIX shell.

use std::path::Path;

/// Quotes a word, if necessary.
pub fn quote(word: &str) -> String {
    let is_safe = |c: char| c.is_ascii_alphanumeric() || "_-./:,+@".contains(c);
    if !word.is_empty() && word.chars().all(is_safe) {
        return word.to_owned();
    }
    format!("'{}'", word.replace('\'', r"'\''"))
}

/// Quotes a path, and keeps it from being parsed as a flag or a seed.
pub fn quote_path(path: impl AsRef<Path>) -> String {
    let path = path.as_ref().to_string_lossy();
    let prefix = if path.starts_with('-') || seed(&path).is_ok() { "./" } else { "" };
    quote(&format!("{prefix}{path}"))
}

/// Parses a seed, in decimal or hexadecimal.
pub fn seed(text: &str) -> Result<u64, String> {
    let (digits, radix) = text.strip_prefix("0x").map_or((text, 10), |digits| (digits, 16));
    // `from_str_radix` also accepts a sign.
    let number = u64::from_str_radix(digits, radix).ok().filter(|_| !digits.starts_with('+'));
    number.ok_or_else(|| {
        "a seed is a number from 0 to 2^64 - 1 = 18446744073709551615, or 0x followed by up to 16 \
         hexadecimal digits"
            .into()
    })
}
