//! The time of one entry in a durable store on redb, by the number of leases. The stores take turns, so that they share
//! the machine's noise.
#![expect(clippy::disallowed_methods, reason = "a benchmark reads the wall clock")]

use std::error::Error;
use std::time::{Duration, Instant as Clock};

use lessor::epoch::{EpochLessor, Output};
use lessor::redb::{Database, Durability, TableDefinition};
use lessor::{Config, Instant, LeaseId, Snapshot, Ttl, Write};

type Outcome<T = ()> = Result<T, Box<dyn Error>>;

const LEASES: TableDefinition<i64, (u64, Option<u64>)> = TableDefinition::new("leases");
const STATE: TableDefinition<(), (u64, &[u8])> = TableDefinition::new("state");
const TTL: Ttl = Ttl::from_secs(60);
const ROUNDS: usize = 1_001;

fn main() -> Outcome {
    let directory = tempfile::tempdir_in(env!("CARGO_TARGET_TMPDIR"))?;
    let open = |count| {
        Store::with_leases(Database::create(directory.path().join(format!("{count}")))?, count)
    };
    let mut stores = [open(100)?, open(100_000)?];
    println!("{:<16} {:>12} {:>16} {:>7}", "median µs", "100 leases", "100,000 leases", "ratio");
    for (name, durability) in [("with fsync", Durability::Immediate), ("without", Durability::None)]
    {
        let mut times = [Vec::new(), Vec::new()];
        for round in 0..ROUNDS {
            for (store, times) in stores.iter_mut().zip(&mut times) {
                // Two entries replace one lease. The stride spreads the rows over the table.
                let id =
                    LeaseId::new(i64::try_from(round)? * 7_919 % store.count + 1).ok_or("no ID")?;
                let start = Clock::now();
                store.leases.revoke(Instant::ZERO, id, ());
                store.commit_proposals(durability)?;
                store.leases.grant(Instant::ZERO, Some(id), TTL, ());
                store.commit_proposals(durability)?;
                times.push(start.elapsed() / 2);
            }
        }
        let [few, many] =
            times.map(|mut times| times.select_nth_unstable(ROUNDS / 2).1.as_secs_f64() * 1e6);
        println!("{name:<16} {few:>12.0} {many:>16.0} {:>7.2}", many / few);
    }
    Ok(())
}

struct Store {
    database: Database,
    leases: EpochLessor<()>,
    applied: u64,
    count: i64,
}

impl Store {
    fn with_leases(database: Database, count: i64) -> Outcome<Self> {
        let mut leases = EpochLessor::new(&Config::default(), Duration::from_secs(1), 7);
        leases.recover(Instant::ZERO, None, &Snapshot::default())?;
        leases.set_leader(Instant::ZERO, true);
        let mut store = Self { database, leases, applied: 0, count };
        store.commit_proposals(Durability::Immediate)?;
        (1..=count).for_each(|id| store.leases.grant(Instant::ZERO, LeaseId::new(id), TTL, ()));
        store.commit_proposals(Durability::Immediate)?;
        assert_eq!(i64::try_from(store.leases.lessor().len())?, count);
        Ok(store)
    }

    /// Applies each proposal in a transaction of its own.
    fn commit_proposals(&mut self, durability: Durability) -> Outcome {
        while let Some(output) = self.leases.poll_output() {
            match output {
                Output::Propose(entry) => self.commit(&entry, durability)?,
                Output::Respond((), reply) => _ = reply?,
                Output::ReadIndex(_) => unreachable!("it is off by default"),
            }
        }
        Ok(())
    }

    fn commit(&mut self, entry: &[u8], durability: Durability) -> Outcome {
        self.applied += 1;
        self.leases.apply(Instant::ZERO, self.applied, entry)?;
        let changes = self.leases.take_changes();
        let mut transaction = self.database.begin_write()?;
        transaction.set_durability(durability)?;
        let mut rows = transaction.open_table(LEASES)?;
        for write in changes.writes {
            match write {
                Write::PutLease(lease) => rows.insert(
                    lease.id.get(),
                    (lease.ttl.as_millis(), lease.remaining.map(Ttl::as_millis)),
                )?,
                Write::DeleteLease(id) => rows.remove(id.get())?,
                Write::PutItem(..) | Write::DeleteItem(_) => {
                    unreachable!("the leases have no keys")
                }
            };
        }
        drop(rows);
        transaction.open_table(STATE)?.insert((), (self.applied, &changes.header[..]))?;
        Ok(transaction.commit()?)
    }
}
