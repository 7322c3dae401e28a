//! Shortens the `Debug` text of etcd's messages. It leaves out wrappers and the fields that have their default, which are
//! most of a message, and shows keys and values as strings.

/// Rewrites each value in a sentence that has `Debug` text.
pub fn shorten(sentence: &str) -> String {
    let mut parser = Parser(sentence);
    let mut text = String::new();
    while let Some(next) = parser.0.chars().next() {
        let start = parser.0;
        let is_word_start = !text.ends_with(char::is_alphanumeric);
        let value = (is_word_start && (next.is_uppercase() || next == '[')).then(|| parser.value());
        match value.flatten() {
            Some(value) => {
                text += &value.show(text.ends_with("key ") || text.ends_with("leader of "));
            }
            None => {
                text.push(next);
                parser.0 = &start[next.len_utf8()..];
            }
        }
    }
    text
}

enum Value<'a> {
    Atom(&'a str),
    List(Vec<Self>),
    Tuple(&'a str, Vec<Self>),
    Struct(&'a str, Vec<(&'a str, Self)>),
}

struct Parser<'a>(&'a str);

impl<'a> Parser<'a> {
    fn value(&mut self) -> Option<Value<'a>> {
        if self.eat("[") {
            return self.items("]", Self::value).map(Value::List);
        }
        let name = self.word();
        if self.eat("(") {
            self.items(")", Self::value).map(|items| Value::Tuple(name, items))
        } else if self.eat(" { ") {
            self.items(" }", Self::field).map(|fields| Value::Struct(name, fields))
        } else {
            (!name.is_empty()).then_some(Value::Atom(name))
        }
    }

    fn field(&mut self) -> Option<(&'a str, Value<'a>)> {
        let name = self.word();
        self.eat(": ").then(|| self.value())?.map(|value| (name, value))
    }

    fn items<T>(&mut self, end: &str, item: fn(&mut Self) -> Option<T>) -> Option<Vec<T>> {
        let mut items = Vec::new();
        while !self.eat(end) {
            items.push(item(self)?);
            self.eat(", ");
        }
        Some(items)
    }

    /// A name, a number or a string.
    fn word(&mut self) -> &'a str {
        let end = match self.0.strip_prefix('"') {
            Some(rest) => rest.find('"').map(|end| end + 2),
            None => self.0.find(|it: char| !it.is_alphanumeric() && !"_-#".contains(it)),
        };
        let (word, rest) = self.0.split_at(end.unwrap_or(self.0.len()));
        self.0 = rest;
        word
    }

    fn eat(&mut self, token: &str) -> bool {
        self.0.strip_prefix(token).map(|rest| self.0 = rest).is_some()
    }
}

impl Value<'_> {
    /// `is_bytes` says that a list of numbers is a key or a value.
    fn show(&self, is_bytes: bool) -> String {
        let join =
            |items: &[Self]| Vec::from_iter(items.iter().map(|it| it.show(is_bytes))).join(", ");
        match self {
            Self::Atom("None") => "none".to_owned(),
            Self::Atom(word) => (*word).to_owned(),
            Self::List(items) => match bytes(items).filter(|_| is_bytes) {
                Some(bytes) => format!("\"{}\"", bytes.escape_ascii()),
                None => format!("[{}]", join(items)),
            },
            Self::Tuple("Err", items) => format!("the error {}", join(items)),
            Self::Tuple("Value", items) => format!("value {}", items[0].show(true)),
            Self::Tuple(name, items) => match &items[..] {
                [inner] if ["Some", "Ok"].contains(name) => inner.show(is_bytes),
                [inner @ Self::Struct(..)] => inner.show(false),
                _ => format!("{name}({})", join(items)),
            },
            Self::Struct("RequestOp" | "ResponseOp", fields) => fields[0].1.show(false),
            Self::Struct("ResponseHeader", fields) => show_fields(fields),
            Self::Struct("KeyValue", fields) => format!("({})", show_fields(fields)),
            Self::Struct(name, fields) => {
                let name = name.trim_end_matches("Request").trim_end_matches("Response");
                format!("{name}({})", show_fields(fields))
            }
        }
    }

    fn is_default(&self) -> bool {
        matches!(self, Self::Atom("0" | "false" | "None" | "\"\""))
            || matches!(self, Self::List(items) if items.is_empty())
    }
}

fn show_fields(fields: &[(&str, Value<'_>)]) -> String {
    let show = |(name, value): &(&str, Value<'_>)| {
        let text = value.show(["key", "keys", "range_end", "name", "value"].contains(name));
        if ["header", "kv", "target_union"].contains(name) {
            text
        } else {
            format!("{name} {text}")
        }
    };
    Vec::from_iter(fields.iter().filter(|(_, value)| !value.is_default()).map(show)).join(", ")
}

fn bytes(items: &[Value<'_>]) -> Option<Vec<u8>> {
    items
        .iter()
        .map(|it| if let Value::Atom(word) = it { word.parse().ok() } else { None })
        .collect()
}

#[test]
fn messages_are_shortened() {
    use lessor_etcd::Error;
    use lessor_etcd::proto::etcdserverpb::RangeResponse;
    use lessor_etcd::proto::mvccpb::KeyValue;

    let kv = KeyValue { key: b"c\xff".into(), lease: 7, ..KeyValue::default() };
    let header = super::spec::header(5);
    let response = RangeResponse { header, kvs: vec![kv.clone()], ..RangeResponse::default() };
    let results = [Ok(response), Err(Error::Compacted)];
    assert_eq!(
        shorten(&format!("A watch misses {:?}, and got {results:?} [for {{x", Some(Some(kv)))),
        r#"A watch misses (key "c\xff", lease 7), and got [Range(revision 5, kvs [(key "c\xff", lease 7)]), the error Compacted] [for {x"#
    );
}
