//! Parses a file's text, and gives its keys and words their standard spelling: `renew-every` becomes `renew_every`,
//! `slow_disk` becomes `slow-disk`, and `"Leader"` becomes `"leader"`.

use toml::Spanned;
use toml::de::{DeTable, DeValue};

use super::notation::elements;

/// The keys that hold a user's text.
const TEXT_KEYS: [&str; 12] = [
    "after", "call", "client", "fault", "holder", "item", "items", "key", "lessee", "lock", "name",
    "payload",
];

pub(super) fn parse(text: &str) -> Result<Spanned<DeTable<'_>>, toml::de::Error> {
    let mut document = DeTable::parse(text)?;
    respell("", document.get_mut());
    Ok(document)
}

/// Whether this key of a table holds a user's text.
pub(super) fn is_text(table: &str, key: &str) -> bool {
    match (table, key) {
        ("log", "name") | ("herd", "client") => false,
        // The other fields of a user's fault mean what the user says.
        ("inject", key) => !["for", "member"].contains(&key),
        _ => TEXT_KEYS.contains(&key),
    }
}

fn respell(name: &str, table: &mut DeTable<'_>) {
    for (mut key, mut value) in std::mem::take(table) {
        // The keys of these tables are actions.
        let is_action = ["step", "faults"].contains(&name);
        let standard = with_separator(key.get_ref(), if is_action { "-" } else { "_" });
        if !["inject", "knobs"].contains(&name) {
            // A key in two spellings is refused as unknown.
            if let Some((_, earlier)) = table.remove_entry(&*standard) {
                let other = format!("{standard} (twice)");
                table.insert(Spanned::new(key.span(), other.into()), earlier);
            }
            *key.get_mut() = standard.into();
        }
        let is_word = !is_text(name, key.get_ref());
        for element in elements(&mut value) {
            if let DeValue::String(word) = element.get_mut()
                && is_word
            {
                *word = with_separator(word, "-").into();
            } else if let DeValue::Table(inner) = element.get_mut()
                && name != "inject"
            {
                respell(key.get_ref(), inner);
            }
        }
        table.insert(key, value);
    }
}

fn with_separator(word: &str, separator: &str) -> String {
    word.to_ascii_lowercase().replace(['-', '_'], separator)
}
