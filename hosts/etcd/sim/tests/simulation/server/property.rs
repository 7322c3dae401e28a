//! What is checked. docs/reference/properties.md describes each property.

use std::fmt;

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Property {
    Linearizable,
    KeyLifetime,
    Agreement,
    Exclusion,
    Ordered,
    Unique,
    Reliable,
    Atomic,
    Resumable,
    Bookmarkable,
    PrevKv,
    IsCreate,
    Filter,
    Refusal,
    Validation,
    Quota,
    Availability,
    Monotonic,
    Leases,
    Membership,
    Tenure,
    Leader,
    Stream,
    Protocol,
    Limits,
    Monitoring,
    Retention,
    Durable,
    Native,
}

impl Property {
    pub(crate) const ALL: [Self; 29] = [
        Self::Linearizable,
        Self::KeyLifetime,
        Self::Agreement,
        Self::Exclusion,
        Self::Ordered,
        Self::Unique,
        Self::Reliable,
        Self::Atomic,
        Self::Resumable,
        Self::Bookmarkable,
        Self::PrevKv,
        Self::IsCreate,
        Self::Filter,
        Self::Refusal,
        Self::Validation,
        Self::Quota,
        Self::Availability,
        Self::Monotonic,
        Self::Leases,
        Self::Membership,
        Self::Tenure,
        Self::Leader,
        Self::Stream,
        Self::Protocol,
        Self::Limits,
        Self::Monitoring,
        Self::Retention,
        Self::Durable,
        Self::Native,
    ];

    pub(crate) fn require(
        self,
        holds: bool,
        what: impl FnOnce() -> String,
    ) -> Result<(), Violation> {
        if holds { Ok(()) } else { Err(Violation(self, what())) }
    }
}

#[derive(Debug)]
pub(crate) struct Violation(pub(crate) Property, pub(crate) String);

/// Leaves out the fields that have their default, which are most of a message.
impl fmt::Display for Violation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let is_default =
            |word: &&str| ["0", "false", "[]", "None"].contains(&word.trim_end_matches([',', ' ']));
        let text = quote_bytes(&self.1);
        let mut words = text.split_inclusive(' ').peekable();
        while let Some(word) = words.next() {
            if !word.ends_with(": ") || words.next_if(is_default).is_none() {
                f.write_str(word)?;
            }
        }
        Ok(())
    }
}

/// Rewrites the keys and values in the `Debug` text of etcd's messages as strings.
fn quote_bytes(text: &str) -> String {
    let mut parts = text.split('[');
    let mut quoted = parts.next().unwrap_or_default().to_owned();
    for part in parts {
        let names = ["key ", "key: ", "range_end: ", "name: ", "value: ", "Value("];
        let list = part.split_once(']').filter(|_| names.iter().any(|it| quoted.ends_with(it)));
        let string = list.and_then(|(list, rest)| {
            let bytes: Option<Vec<u8>> = list.split(", ").map(|it| it.parse().ok()).collect();
            Some(format!("\"{}\"{rest}", bytes?.escape_ascii()))
        });
        quoted += &string.unwrap_or_else(|| format!("[{part}"));
    }
    quoted
}

pub(crate) fn violated(result: Result<(), Violation>) -> Option<Property> {
    result.err().map(|violation| violation.0)
}

#[test]
fn keys_are_shown_as_text() {
    let debug = "KeyValue { key: [99, 255], value: [], leases: [7, 8] }";
    let shown = Violation(Property::Reliable, debug.into()).to_string();
    assert_eq!(shown, r#"KeyValue { key: "c\xff", leases: [7, 8] }"#);
}
