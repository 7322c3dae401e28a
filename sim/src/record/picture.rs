//! A run's timeline as a self-contained HTML file, which opens from disk and makes no network
//! requests.

use std::io::Write;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use flate2::Compression;
use flate2::write::GzEncoder;

use serde_json::{Value, json};

use super::evidence::Evidence;
use super::fulfilment::Miss;
use super::report::Report;

mod pack;

/// Renders the events of a report, and lists its evidence. `more` are further fields for the header.
pub(crate) fn timeline(report: &Report, more: &[(&str, Value)]) -> String {
    let events = report.events.as_deref().expect("the replay has logged its events");
    let (header, rest) = events.split_once('\n').expect("an event log has a header");
    let mut header: Value = serde_json::from_str(header).expect("the header is JSON");
    if !report.trace.failures().is_empty() {
        header["evidence"] = Evidence::of(report).to_json();
    }
    let miss = |it: &Miss| json!({ "line": it.line, "found": it.found, "expected": it.expected });
    header["misses"] = report.trace.fulfilment.missed.iter().map(miss).collect();
    for (name, value) in more {
        header[*name] = value.clone();
    }
    picture(&format!("{header}\n{rest}"))
}

/// Renders an events file as an HTML page. Equal events give equal pages.
#[must_use]
pub fn picture(events: &str) -> String {
    let mut packed = GzEncoder::new(Vec::new(), Compression::best());
    packed.write_all(&pack::pack(events)).expect("memory takes everything");
    let packed = packed.finish().expect("memory takes everything");
    // No substituted text contains a placeholder: the data is base64, and the rest is static.
    PAGE.replace("@@STYLE@@", STYLE)
        .replace("@@SCRIPT@@", &SCRIPTS.concat())
        .replace("@@DATA@@", &STANDARD.encode(packed))
}

const PAGE: &str = include_str!("picture/page.html");
const STYLE: &str = include_str!("picture/style.css");
const SCRIPTS: [&str; 5] = [
    include_str!("picture/model.js"),
    include_str!("picture/story.js"),
    include_str!("picture/draw.js"),
    include_str!("picture/selftest.js"),
    include_str!("picture/page.js"),
];
