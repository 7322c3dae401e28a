//! Decides whether a candidate still shows the failure that is being shrunk.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use crate::campaign::fingerprint::fails_like;
use crate::host::{Job, Options, Testbed};
use crate::record::report::Report;
use crate::scenario::Script;

pub(crate) struct Goal<'a> {
    testbed: &'a Testbed,
    fingerprint: &'a str,
    original: Report,
}

impl<'a> Goal<'a> {
    pub(crate) fn new(
        testbed: &'a Testbed,
        scenario: &Script,
        fingerprint: &'a str,
        cancelled: &Arc<AtomicBool>,
    ) -> Self {
        Self { testbed, fingerprint, original: replay(testbed, scenario, cancelled) }
    }

    pub(super) fn failed_at(&self) -> Duration {
        self.original.failed_at()
    }

    pub(crate) fn fails(&self, candidate: &Script, cancelled: &Arc<AtomicBool>) -> bool {
        let Self { testbed, fingerprint, original } = self;
        testbed.validate_script(candidate).is_ok()
            && fails_like(&replay(testbed, candidate, cancelled), fingerprint, original)
            && !cancelled.load(Ordering::Relaxed)
    }
}

fn replay(testbed: &Testbed, scenario: &Script, cancelled: &Arc<AtomicBool>) -> Report {
    let options = Options { give_up: Some(cancelled.clone()), ..Options::default() };
    testbed.run(scenario, Job::Verdict(&options))
}
