//! `cargo sim properties`: the properties and their preconditions.

use std::fmt::Write as _;
use std::path::PathBuf;

use clap::Args;
use serde_json::json;

use crate::compat::successor;
use crate::judge::{Property, known_bugs};

use super::Tool;
use super::output::{Target, print};

#[derive(Args)]
pub(crate) struct PropertiesArgs {
    /// Writes the properties as JSON to a file, or to standard output (`-`) instead of the table
    #[arg(long, value_name = "FILE|-")]
    json: Option<PathBuf>,
}

/// Prints the catalogue, and returns the exit code.
pub(crate) fn run(tool: &Tool, args: &PropertiesArgs) -> u8 {
    let properties = tool.testbed.checkers.properties().map(|property| {
        let known = Property::of_id(property.id);
        let needs = known.map_or("", Property::needs);
        let broken_by = known.map(Property::broken_by).or(known_bugs(property.id)).unwrap_or("");
        (property.id, property.title, needs, broken_by)
    });
    if args.json.is_some() {
        let target = match Target::open(args.json.as_deref()) {
            Ok(target) => target,
            Err(code) => return code,
        };
        let properties = properties.map(|(id, title, needs, broken_by)| {
            json!({
                "id": id, "title": title, "needs": needs, "broken_by": broken_by, "covered_by": successor(id),
            })
        });
        let document = json!({ "schema": 1, "properties": properties.collect::<Vec<_>>() });
        return target.write_json(0, &document);
    }
    let mut text = String::new();
    let mut retired = String::from("\nRetired:\n");
    for (id, title, needs, broken_by) in properties {
        if let Some(successor) = successor(id) {
            let _ = writeln!(retired, "{title} ({id}): covered by {successor}");
            continue;
        }
        let _ = writeln!(text, "{title} ({id})");
        for (label, value) in [("needs", needs), ("violated by", broken_by)] {
            if !value.is_empty() {
                let _ = writeln!(text, "    {label} {value}");
            }
        }
    }
    print(&(text + &retired));
    0
}

pub(crate) const PROPERTIES_HELP: &str = "\
Examples:
  cargo sim properties
  cargo sim properties --json - | jq -r '.properties[].id'

docs/reference/properties.md says when each is checked; the exact statement is in its file in sim/src/judge/invariant.";
