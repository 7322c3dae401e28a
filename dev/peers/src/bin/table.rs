//! Prints the given files of samples as one table.

use std::process::ExitCode;

use lessor_peers::samples::{ETCD, ETCD_NO_STORE, ETCD_SAME_IDS, HEAP, OPERATIONS, OURS, Samples};

fn main() -> ExitCode {
    match Samples::read(std::env::args().skip(1)).map(Tables).map(|tables| tables.table()) {
        Ok(tables) => {
            print!("{tables}");
            ExitCode::SUCCESS
        }
        Err(why) => {
            eprintln!("dev/peers: {why}");
            ExitCode::FAILURE
        }
    }
}

/// The samples as tables.
struct Tables(Samples);

impl Tables {
    /// A row for each operation and number of leases, a column for each peer.
    fn table(&self) -> String {
        let mut table = format!("| | {OURS} | {ETCD} | {ETCD} / {OURS} |");
        for peer in OTHERS {
            table += &format!(" {peer} |");
        }
        table += &format!("\n|{}\n", "---|".repeat(4 + OTHERS.len()));
        for (operation, label) in OPERATIONS {
            for leases in self.0.sizes(operation) {
                let ratio =
                    self.ratio(operation, leases).map_or("-".into(), |ratio| format!("{ratio:.1}"));
                let cell = |peer| self.cell(operation, leases, peer);
                let ours = cell(OURS);
                let etcd = cell(ETCD);
                table += &format!("| {label}, {} | {ours} | {etcd} | {ratio} |", grouped(leases));
                for peer in OTHERS {
                    table += &format!(" {} |", cell(peer));
                }
                table += "\n";
            }
        }
        table
    }

    /// Returns etcd's median divided by lessor's. If etcd with a store was not measured, etcd without one is used.
    fn ratio(&self, operation: &str, leases: u64) -> Option<f64> {
        let etcd = self.0.median(operation, leases, ETCD);
        let etcd = etcd.or_else(|| self.0.median(operation, leases, ETCD_NO_STORE))?;
        Some(etcd / self.0.median(operation, leases, OURS)?)
    }

    /// The median, and the range of the samples.
    fn cell(&self, operation: &str, leases: u64, peer: &str) -> String {
        match self.0.of(operation, leases, peer) {
            [] => "-".into(),
            [value] => format!("{value:.0}"),
            values @ [least, .., most] => {
                format!("{:.0} ({least:.0}..{most:.0})", values[values.len() / 2])
            }
        }
    }
}

/// The columns after the ratio.
const OTHERS: [&str; 3] = [ETCD_NO_STORE, ETCD_SAME_IDS, HEAP];

/// Formats a number with thousands separators.
fn grouped(number: u64) -> String {
    if number < 1_000 {
        return number.to_string();
    }
    format!("{},{:03}", grouped(number / 1_000), number % 1_000)
}
