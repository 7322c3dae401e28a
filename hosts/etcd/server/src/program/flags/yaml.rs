//! Builds a YAML document as etcd's go-yaml 2 does. `YamlLoader` has no merges, and rejects repeated keys.

use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;
use std::str::Chars;

use yaml_rust2::parser::{Event, Parser};
use yaml_rust2::scanner::{Marker, ScanError, TScalarStyle};

/// Collections are shared, so that aliases do not multiply them.
#[derive(Clone)]
pub(super) enum Value {
    Null,
    /// An unquoted scalar, which may be a number or a boolean.
    Plain(String),
    Quoted(String),
    Sequence(Rc<[Value]>),
    Mapping(Rc<Mapping>),
}

pub(super) type Mapping = BTreeMap<String, Value>;

impl Value {
    /// Returns the items of a sequence, or else the value itself.
    pub(super) fn items(&self) -> &[Self] {
        if let Self::Sequence(items) = self { items } else { std::slice::from_ref(self) }
    }
}

/// Returns the first document, and warns of later documents and overridden keys, which are ignored.
pub(super) fn load(text: &str, warnings: &mut Vec<String>) -> Result<Value, ScanError> {
    let mut loader =
        Loader { parser: Parser::new_from_str(text), anchors: BTreeMap::new(), warnings };
    let Some((first, _)) = loader.next()? else { return Ok(Value::Null) };
    while let Some((value, at)) = loader.next()? {
        if !matches!(value, Value::Null) {
            loader.warn(at, "only the first document counts; remove the `---` before this one");
        }
    }
    Ok(first)
}

struct Loader<'a> {
    parser: Parser<Chars<'a>>,
    anchors: BTreeMap<usize, Value>,
    warnings: &'a mut Vec<String>,
}

impl Loader<'_> {
    /// Returns the next value, or `None` at the end of a collection or of the text.
    fn next(&mut self) -> Result<Option<(Value, Marker)>, ScanError> {
        let (event, at) = self.parser.next_token()?;
        let (value, anchor) = match event {
            Event::Nothing | Event::StreamStart | Event::DocumentStart | Event::DocumentEnd => {
                return self.next();
            }
            Event::SequenceEnd | Event::MappingEnd | Event::StreamEnd => return Ok(None),
            Event::Alias(anchor) => {
                let value = self.anchors.get(&anchor).cloned();
                (
                    value.ok_or_else(|| ScanError::new(at, "an anchor contains its own alias"))?,
                    anchor,
                )
            }
            Event::Scalar(text, style, anchor, tag) => {
                let is_typed =
                    |name: &str| ["bool", "float", "int", "merge", "null"].contains(&name);
                let is_plain =
                    tag.map_or(style == TScalarStyle::Plain, |tag| is_typed(&tag.suffix));
                let value = match &*text {
                    _ if !is_plain => Value::Quoted(text),
                    "" | "~" | "null" | "Null" | "NULL" => Value::Null,
                    _ => Value::Plain(text),
                };
                (value, anchor)
            }
            Event::SequenceStart(anchor, _) => {
                let mut items = Vec::new();
                while let Some((item, _)) = self.next()? {
                    items.push(item);
                }
                (Value::Sequence(items.into()), anchor)
            }
            Event::MappingStart(anchor, _) => (Value::Mapping(self.mapping()?.into()), anchor),
        };
        self.anchors.insert(anchor, value.clone());
        Ok(Some((value, at)))
    }

    /// Reads a mapping. The later value of a key wins; contrary to YAML's specification, so does a later merged value.
    fn mapping(&mut self) -> Result<Mapping, ScanError> {
        let mut mapping = Mapping::new();
        let mut written = BTreeSet::new();
        while let Some((key, at)) = self.next()?
            && let Some((value, _)) = self.next()?
        {
            let (entries, own_key) = match key {
                Value::Plain(key) if key == "<<" => (merged(&value, at)?, None),
                Value::Plain(key) | Value::Quoted(key) => (vec![(key.clone(), value)], Some(key)),
                Value::Null | Value::Sequence(_) | Value::Mapping(_) => {
                    return Err(ScanError::new(at, "expected the name of a setting"));
                }
            };
            for (key, value) in entries {
                // Overriding one merged value is the purpose of a merge. Losing a whole section rarely is.
                if written.contains(&key) || matches!(mapping.get(&key), Some(Value::Mapping(_))) {
                    self.warn(at, &format!("this replaces all of the earlier {key}; set it once"));
                }
                mapping.insert(key, value);
            }
            written.extend(own_key);
        }
        Ok(mapping)
    }

    fn warn(&mut self, at: Marker, text: &str) {
        self.warnings
            .push(format!("line {} of the configuration file: as in etcd, {text}", at.line()));
    }
}

/// The entries that `<<` stands for. Of several mappings the first wins, so it comes last.
fn merged(value: &Value, at: Marker) -> Result<Vec<(String, Value)>, ScanError> {
    let mut entries = Vec::new();
    for source in value.items().iter().rev() {
        let Value::Mapping(source) = source else {
            return Err(ScanError::new(at, "`<<` needs a mapping, or a list of mappings"));
        };
        entries.extend(Mapping::clone(source));
    }
    Ok(entries)
}
