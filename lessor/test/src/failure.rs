//! Why a test has failed.

use std::fmt;

use crate::{Step, Transcript};

/// A property, by its ID and its title.
pub(crate) type Property = (&'static str, &'static str);

/// A broken promise.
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

/// A host has broken a promise. It displays what was promised, what happened, and a plain test that repeats it.
pub struct Failure {
    pub(crate) violation: Violation,
    pub(crate) note: Option<&'static str>,
    pub(crate) transcript: Transcript,
    pub(crate) host: &'static str,
    pub(crate) steps: Vec<Step>,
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
        let Violation { property: (id, title), message } = &self.violation;
        writeln!(f, "{message} [{id}, {title}]\n\n{}", self.transcript.with_tracing())?;
        if let Some(note) = self.note {
            writeln!(f, "{note}\n")?;
        }
        // The path begins with the test's own crate, by which name that crate cannot refer to itself.
        let name = self.host.find('<').unwrap_or(self.host.len());
        let host = &self.host[self.host[..name].rfind(':').map_or(0, |colon| colon + 1)..];
        writeln!(f, "#[test]\nfn regression() {{\n    use lessor::*;\n    use lessor_test::Step;")?;
        writeln!(f, "    let steps = [")?;
        self.steps.iter().try_for_each(|step| writeln!(f, "        {step:?},"))?;
        writeln!(f, "    ];\n    lessor_test::check::<{host}>(&steps).unwrap();\n}}")
    }
}

/// The same as `Display`, because `unwrap` prints this.
impl fmt::Debug for Failure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

impl std::error::Error for Failure {}
