//! Instructions and cache lines per operation, and their comparison with the baseline.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

/// The counts by path and number of leases. They are instructions per operation, or cache lines if the path ends with
/// [`LINES`].
#[derive(Clone, PartialEq, Debug, Default)]
pub(crate) struct Figures {
    /// The compiler version and the platform.
    pub(crate) build: String,
    pub(crate) rows: BTreeMap<String, BTreeMap<u64, f64>>,
}

/// A count that differs from the baseline.
#[derive(Clone, PartialEq, Debug)]
pub(crate) struct Difference {
    pub(crate) path: String,
    pub(crate) leases: u64,
    pub(crate) kind: Kind,
}

#[derive(Clone, Copy, PartialEq, Debug)]
pub(crate) enum Kind {
    Increased {
        from: f64,
        to: f64,
    },
    Decreased {
        from: f64,
        to: f64,
    },
    /// Counted, but not in the baseline.
    New,
    /// In the baseline, but not counted.
    Missing,
}

impl Figures {
    pub(crate) fn add(&mut self, path: &str, leases: u64, count: f64) {
        self.rows.entry(path.to_owned()).or_default().insert(leases, count);
    }

    /// Reads what [`Display`](fmt::Display) writes.
    ///
    /// # Errors
    ///
    /// The number of a malformed line, and its expected form.
    pub(crate) fn parse(text: &str) -> Result<Self, String> {
        let (build, table) = text.split_once('\n').unwrap_or_default();
        let mut lines = table.lines();
        let head = lines.next().and_then(|line| line.strip_prefix("leases"));
        let sizes = head.map(|head| head.split_whitespace().map(str::parse).collect());
        let Some(Ok(sizes)) = sizes else {
            return Err("line 2 should be `leases` and numbers of leases".to_owned());
        };
        let sizes: Vec<u64> = sizes;
        let mut figures = Self { build: build.to_owned(), ..Self::default() };
        for (number, line) in (3..).zip(lines) {
            let mut words = line.split_whitespace();
            let path = words.next().unwrap_or_default();
            let count = |word| if word == NONE { Ok(None) } else { str::parse(word).map(Some) };
            let counts: Result<Vec<Option<f64>>, _> = words.map(count).collect();
            let counts = counts.ok().filter(|counts| counts.len() == sizes.len());
            let counts = counts
                .ok_or(format!("line {number} should be a path and {} numbers", sizes.len()))?;
            for (leases, count) in sizes.iter().zip(counts) {
                if let Some(count) = count {
                    figures.add(path, *leases, count);
                }
            }
        }
        Ok(figures)
    }

    /// Everything in `found` that is not within the [`TOLERANCE`] of this baseline.
    pub(crate) fn differences(&self, found: &Self) -> Vec<Difference> {
        let mut differences = Vec::new();
        for (path, leases, to) in found.each() {
            let from = self.rows.get(path).and_then(|row| row.get(&leases)).copied();
            let kind = match from {
                None => Kind::New,
                Some(from) if (to - from).abs() <= (from * TOLERANCE).max(NOISE_FLOOR) => continue,
                Some(from) if to > from => Kind::Increased { from, to },
                Some(from) => Kind::Decreased { from, to },
            };
            differences.push(Difference { path: path.to_owned(), leases, kind });
        }
        for (path, leases, _) in self.each() {
            if found.rows.get(path).is_none_or(|row| !row.contains_key(&leases)) {
                differences.push(Difference { path: path.to_owned(), leases, kind: Kind::Missing });
            }
        }
        differences
    }

    fn each(&self) -> impl Iterator<Item = (&str, u64, f64)> {
        let rows = self.rows.iter();
        rows.flat_map(|(path, row)| {
            row.iter().map(|(leases, count)| (path.as_str(), *leases, *count))
        })
    }
}

impl fmt::Display for Figures {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}\n{:<24}", self.build, "leases")?;
        let sizes: BTreeSet<&u64> = self.rows.values().flat_map(BTreeMap::keys).collect();
        for leases in &sizes {
            write!(f, "{leases:>10}")?;
        }
        for (path, row) in &self.rows {
            write!(f, "\n{path:<24}")?;
            for leases in &sizes {
                match row.get(leases) {
                    Some(count) => write!(f, "{count:>10.1}")?,
                    None => write!(f, "{NONE:>10}")?,
                }
            }
        }
        writeln!(f)
    }
}

impl fmt::Display for Difference {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} with {} leases: ", self.path, self.leases)?;
        let unit = if self.path.ends_with(LINES) { "cache lines" } else { "instructions" };
        match self.kind {
            Kind::Increased { from, to } | Kind::Decreased { from, to } => {
                let percent = 100.0 * (to - from).abs() / from;
                let change = if to > from { "more" } else { "less" };
                write!(f, "{percent:.1} % {change}, {from:.1} {unit} before and {to:.1} now")
            }
            Kind::New => write!(f, "not in the baseline"),
            Kind::Missing => write!(f, "in the baseline, but not counted"),
        }
    }
}

/// The relative change that needs a new baseline. A decrease counts too, because it could hide a later regression.
pub(crate) const TOLERANCE: f64 = 0.1;

/// Absolute changes up to this are noise.
const NOISE_FLOOR: f64 = 0.2;
/// The placeholder for a missing count.
const NONE: &str = "-";
/// The suffix of the rows that count cache lines.
pub(crate) const LINES: &str = "-lines";

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn tolerance_is_ten_per_cent() {
        assert_eq!(kinds(&[("renew", 100.0)], &[("renew", 109.0)]), []);
        assert_eq!(kinds(&[("renew", 100.0)], &[("renew", 91.0)]), []);
        let increased = Kind::Increased { from: 100.0, to: 111.0 };
        assert_eq!(kinds(&[("renew", 100.0)], &[("renew", 111.0)]), [increased]);
        let decreased = Kind::Decreased { from: 100.0, to: 89.0 };
        assert_eq!(kinds(&[("renew", 100.0)], &[("renew", 89.0)]), [decreased]);
    }

    #[test]
    fn new_and_missing_paths_differ() {
        assert_eq!(kinds(&[("renew", 1.0)], &[("renew", 1.0), ("grant", 1.0)]), [Kind::New]);
        assert_eq!(kinds(&[("renew", 1.0), ("grant", 1.0)], &[("renew", 1.0)]), [Kind::Missing]);
        assert_eq!(kinds(&[("renew", 1.0)], &[]), [Kind::Missing]);
    }

    #[test]
    fn sizes_are_compared_separately() {
        let mut baseline = Figures::default();
        let mut found = Figures::default();
        for (leases, from, to) in [(1_000, 100.0, 100.0), (100_000, 200.0, 300.0)] {
            baseline.add("renew", leases, from);
            found.add("renew", leases, to);
        }
        let kind = Kind::Increased { from: 200.0, to: 300.0 };
        let difference = Difference { path: "renew".to_owned(), leases: 100_000, kind };
        assert_eq!(baseline.differences(&found), [difference]);
    }

    #[test]
    fn text_round_trips() {
        let mut figures = figures(&[("grant", 868.4), ("renew", 300.5)]);
        figures.add("renew-lines", 100_000, 2.5);
        figures.build = "rustc 1.95.0, x86_64".to_owned();
        assert_eq!(Figures::parse(&figures.to_string()), Ok(figures));
    }

    #[test]
    fn malformed_lines_are_rejected() {
        let text = figures(&[("renew", 300.5)]).to_string();
        for (valid, malformed) in [("leases", "sizes"), ("300.5", "30o.5"), ("300.5", "300.5 1.0")]
        {
            let malformed = text.replace(valid, malformed);
            assert!(Figures::parse(&malformed).is_err(), "{malformed}");
        }
    }

    fn kinds(baseline: &[(&str, f64)], found: &[(&str, f64)]) -> Vec<Kind> {
        let differences = figures(baseline).differences(&figures(found));
        differences.into_iter().map(|difference| difference.kind).collect()
    }

    fn figures(rows: &[(&str, f64)]) -> Figures {
        let mut figures = Figures::default();
        for (path, count) in rows {
            figures.add(path, 1_000, *count);
        }
        figures
    }
}
