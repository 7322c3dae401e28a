//! Why a test has failed.

use std::any::{TypeId, type_name};
use std::fmt;

use crate::{Leases, Model, Step, Transcript};

/// A property, by its ID and its title.
pub(crate) type Property = (&'static str, &'static str);

/// A broken promise.
#[derive(Debug)]
pub(crate) struct Violation {
    pub(crate) property: Property,
    pub(crate) message: String,
}

impl Violation {
    pub(crate) fn new(
        property: Property,
        expected: impl fmt::Display,
        got: impl fmt::Display,
    ) -> Self {
        Self { property, message: format!("expected {expected}, got {got}") }
    }
}

impl fmt::Display for Violation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} [{}, {}]", self.message, self.property.0, self.property.1)
    }
}

impl std::error::Error for Violation {}

/// A host has broken a promise. It displays what was promised, what happened, and a plain test that repeats it.
pub struct Failure {
    pub(crate) violation: Violation,
    pub(crate) note: Option<&'static str>,
    pub(crate) transcript: Transcript,
    pub(crate) test: String,
}

impl Failure {
    /// The ID of the property in `docs/use/property-tests.md`, such as `S38`.
    #[must_use]
    pub fn property(&self) -> &'static str {
        self.violation.property.0
    }
}

impl fmt::Display for Failure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(f, "{}\n\n{}", self.violation, self.transcript.with_tracing())?;
        if let Some(note) = self.note {
            writeln!(f, "{note}\n")?;
        }
        f.write_str(&self.test)
    }
}

/// A plain test that takes these steps.
pub(crate) fn pasted_test<M: Model>(host: &str, steps: &[Step<M::Choice>]) -> String {
    let host = short_name(host);
    let (imports, check) = if TypeId::of::<M>() == TypeId::of::<Leases>() {
        ("    use lessor::*;\n", format!("check::<{host}>"))
    } else {
        ("", format!("check_model::<{host}, {}>", short_name(type_name::<M>())))
    };
    let steps = String::from_iter(steps.iter().map(|step| format!("        {step:?},\n")));
    format!(
        "#[test]\nfn regression() {{\n{imports}    use lessor_test::Step;\n    let steps = [\n{steps}    ];\n    lessor_test::{check}(&steps).unwrap();\n}}\n"
    )
}

/// A type's path begins with the test's own crate, by which name that crate cannot refer to itself.
pub(crate) fn short_name(path: &str) -> &str {
    let name = path.find('<').unwrap_or(path.len());
    &path[path[..name].rfind(':').map_or(0, |colon| colon + 1)..]
}

/// The same as `Display`, because `unwrap` prints this.
impl fmt::Debug for Failure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

impl std::error::Error for Failure {}
