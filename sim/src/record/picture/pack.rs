//! Packs an events file for the page. Lines that differ only in their numbers share a shape, and
//! each position in a shape is a delta-encoded column. `unpack` in model.js is the inverse.

use std::collections::BTreeMap;

/// Packs JSON lines, which contain no control characters.
///
/// The output has the length and text of all shapes, the number of lines, each line's shape, and
/// each shape's columns.
pub(super) fn pack(events: &str) -> Vec<u8> {
    let mut shapes = BTreeMap::new();
    let mut columns: Vec<Vec<Column>> = Vec::new();
    let mut texts = Vec::new();
    let mut order = Vec::new();
    for line in events.lines() {
        let (shape, numbers) = take_apart(line);
        let position = *shapes.entry(shape).or_insert_with_key(|shape| {
            texts.push(shape.clone());
            columns.push(numbers.iter().map(|_| Column::default()).collect());
            columns.len() - 1
        });
        order.push(position as u64);
        for (column, number) in columns[position].iter_mut().zip(numbers) {
            column.push(number);
        }
    }
    let texts = texts.join("\n");
    let mut packed = Vec::new();
    push(&mut packed, texts.len() as u64);
    packed.extend(texts.as_bytes());
    push(&mut packed, order.len() as u64);
    order.into_iter().for_each(|position| push(&mut packed, position));
    packed.extend(columns.into_iter().flatten().flat_map(|column| column.changes));
    packed
}

/// The numbers at one position of a shape.
#[derive(Default)]
struct Column {
    last: i64,
    changes: Vec<u8>,
}

impl Column {
    fn push(&mut self, number: i64) {
        let change = number - self.last;
        self.last = number;
        // Zigzag encoding keeps small deltas small.
        push(&mut self.changes, (change.unsigned_abs() << 1) - u64::from(change < 0));
    }
}

/// Replaces each number in a line by a placeholder, and returns the numbers. They are integers
/// without leading zeros. Longer ones are split, so that each is exact in JavaScript.
fn take_apart(line: &str) -> (String, Vec<i64>) {
    let mut shape = String::new();
    let mut numbers = Vec::new();
    let mut rest = line;
    while let Some(start) = rest.find(|c: char| c.is_ascii_digit()) {
        let digits = rest[start..].bytes().take(DIGITS).take_while(u8::is_ascii_digit).count();
        let end = start + if rest[start..].starts_with('0') { 1 } else { digits };
        numbers.push(rest[start..end].parse().expect("these are few digits"));
        shape.push_str(&rest[..start]);
        shape.push(MARK);
        rest = &rest[end..];
    }
    shape.push_str(rest);
    (shape, numbers)
}

/// Appends a LEB128 varint.
fn push(bytes: &mut Vec<u8>, mut number: u64) {
    while number >= 128 {
        bytes.push(number.to_le_bytes()[0] | 128);
        number >>= 7;
    }
    bytes.push(number.to_le_bytes()[0]);
}

/// The placeholder for a number in a shape. This character never appears unescaped in JSON.
const MARK: char = '\u{1}';
/// The maximum number of digits per number. Doubled by zigzag encoding, such a number is still exact in JavaScript.
const DIGITS: usize = 15;
