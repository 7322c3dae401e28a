//! The stored [`Bar`]: a text, whose presence bars the store in every release, and a code, from which the advice follows.
//! The code is the format and then a [`Code`], in postcard. Releases up to 0.1.5 neither read nor write it.

use serde::{Deserialize, Serialize};

use super::row::Row;
use crate::RaftError;
use crate::advice::Reader;
use crate::bar::{Bar, BarCause};
use crate::codec::to_postcard;

const CODE: Row = Row { table: "bar", format: 1 };
/// Releases up to 0.1.5 would resume a half-left store that has any other text.
const HALF_LEFT: &str = "the store has half left its group; repeat that operation";

/// Stored in this layout.
#[derive(Serialize, Deserialize)]
struct Code {
    cause: BarCause,
    condition: String,
    /// The text that the code belongs to. An earlier release leaves the code behind when it resumes the store, and may
    /// then bar it for another cause.
    text: String,
}

/// Returns the text and the code.
pub(super) fn encode(bar: &Bar) -> (String, Vec<u8>) {
    let text = if bar.cause == BarCause::HalfLeft {
        HALF_LEFT.to_owned()
    } else {
        bar.diagnosis().render(Reader::Any(None))
    };
    let code = Code { cause: bar.cause, condition: bar.condition.clone(), text: text.clone() };
    (text, to_postcard(&(CODE.format, code)))
}

pub(super) fn decode(text: &str, code: Option<&[u8]>) -> Result<Bar, RaftError> {
    Ok(match code.map(|code| CODE.decode::<Code>(code)).transpose()? {
        Some(code) if code.text == text => Bar { cause: code.cause, condition: code.condition },
        Some(_) | None => decode_released(text),
    })
}

/// Reads the texts of releases up to 0.1.5, which can no longer change. Their advice is dropped, because it may say to
/// discard the only full copy.
fn decode_released(text: &str) -> Bar {
    let condition = text.split_once("; ").map_or(text, |(condition, _)| condition);
    let condition = condition.trim_start_matches("this member was removed: ");
    let is_of_0_1_5 = text.ends_with("resume` on this store");
    let causes = [
        ("has half left its group", BarCause::HalfLeft),
        ("but its log ends at", BarCause::Truncated),
        ("store ID mismatch", BarCause::StoreMismatch),
        ("has lost its store: member", BarCause::StoreLost),
        ("by a recovered one", BarCause::Superseded),
        ("still serves", if is_of_0_1_5 { BarCause::StillServing } else { BarCause::Diverged }),
    ];
    let found = causes.into_iter().find(|(words, _)| condition.contains(words));
    Bar {
        cause: found.map_or(BarCause::Other, |(_, cause)| cause),
        condition: condition.to_owned(),
    }
}

#[cfg(test)]
mod tests {
    use super::BarCause::*;
    use super::*;

    const FORMAT_1: &[u8] = include_bytes!("../../tests/fixtures/bar-1");
    /// In the order of their stored numbers.
    const CAUSES: [BarCause; 8] =
        [Other, HalfLeft, Truncated, StoreMismatch, StoreLost, Superseded, StillServing, Diverged];

    /// Each text that a release has stored, after the name of its cause.
    fn released() -> impl Iterator<Item = (&'static str, &'static str)> {
        let lines = include_str!("../../tests/fixtures/bar-texts.txt").lines();
        lines.map(|line| line.split_once(' ').unwrap())
    }

    #[test]
    fn format_1() {
        let mut code = FORMAT_1.to_vec();
        for (cause, number) in CAUSES.into_iter().zip(0..) {
            code[1] = number;
            let bar = decode("what; how", Some(&code)).unwrap();
            assert_eq!(bar, Bar { cause, condition: "what".into() });
        }
        code[0] = 2;
        assert!(matches!(decode("what; how", Some(&code)), Err(RaftError::Unsupported(_))));
    }

    #[test]
    fn released_texts_with_no_code_or_a_stale_one() {
        for (cause, text) in released() {
            for code in [None, Some(FORMAT_1)] {
                let bar = decode(text, code).unwrap();
                assert_eq!(format!("{:?}", bar.cause), cause, "{text}");
                assert!(!bar.condition.contains(';'), "{bar:?}");
            }
        }
    }

    #[test]
    fn wording_decides_nothing() {
        for cause in CAUSES {
            for (_, misleading) in released() {
                let bar = Bar { cause, condition: misleading.into() };
                let (text, code) = encode(&bar);
                assert_eq!(decode(&text, Some(&code)).unwrap(), bar);
                assert_eq!(released().any(|it| it == ("HalfLeft", &text)), cause == HalfLeft);
            }
        }
    }
}
