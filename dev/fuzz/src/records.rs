//! Arbitrary bytes as a member's inputs or stored data. The first byte selects the type. For serialised values, a
//! lower-case letter selects JSON and a capital postcard.

use lessor::{
    Command, Config, Input, Instant, Item, LeaseId, Lessor, Member, MemberInput, Snapshot, StateAt,
    Ttl,
};
use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::{Canary, stores};

/// Decodes and checks one input.
pub fn run(bytes: &[u8], canary: Canary) {
    let Some((kind, bytes)) = bytes.split_first() else { return };
    let decoder = if kind.is_ascii_uppercase() { Decoder::Postcard } else { Decoder::Json };
    match kind.to_ascii_lowercase() {
        b's' => decoder.decode(bytes).iter().for_each(|snapshot| recover(snapshot, canary)),
        b't' => {
            decoder.decode(bytes).into_iter().for_each(|all| stores::compare_backends(all, canary))
        }
        b'i' => decoder.decode(bytes).into_iter().for_each(handle_inputs),
        // A member's valid inputs depend on its log, so these are only round-tripped.
        b'm' => drop(decoder.decode::<Vec<(Instant, MemberInput)>>(bytes)),
        b'j' => stores::arbitrary_journal(bytes, canary),
        b'd' => stores::corrupt_journal(bytes, canary),
        b'r' => stores::corrupt_redb(bytes, canary),
        _ => {}
    }
}

enum Decoder {
    Json,
    Postcard,
}

impl Decoder {
    /// Decodes a value, and checks that it round-trips through both formats.
    fn decode<T: DeserializeOwned + Serialize + PartialEq>(&self, bytes: &[u8]) -> Option<T> {
        let value: T = match self {
            Self::Json => serde_json::from_slice(bytes).ok()?,
            Self::Postcard => postcard::from_bytes(bytes).ok()?,
        };
        let text = serde_json::to_vec(&value).expect("no map has a non-string key");
        let again: T = serde_json::from_slice(&text).expect("an encoded value decodes");
        assert!(again == value, "JSON changed the value: {}", String::from_utf8_lossy(&text));
        let packed = postcard::to_allocvec(&value).expect("all lengths are known");
        let again: T = postcard::from_bytes(&packed).expect("an encoded value decodes");
        assert!(again == value, "postcard changed the value: {packed:?}");
        Some(value)
    }
}

/// Checks that recovery from a snapshot is atomic.
pub(crate) fn recover(snapshot: &Snapshot, canary: Canary) {
    let mut lessor = Lessor::new(&Config::default());
    lessor.promote(Instant::ZERO, std::time::Duration::ZERO);
    let id = LeaseId::new(7).expect("the ID is not 0");
    let items = vec![Item::from("a")];
    for command in [Command::Grant { id, ttl: Ttl::MIN }, Command::Attach { id, items }] {
        lessor.apply(Instant::ZERO, command).expect("the lessor is new");
    }
    let before = (lessor.snapshot(), lessor.digest(), lessor.poll_timeout());
    let result = lessor.recover(Instant::from_secs(1), snapshot);
    if result.is_err() && canary == Canary::HalfRecovered {
        lessor.apply(Instant::ZERO, Command::Revoke { id }).expect("the lease exists");
    }
    lessor.check();
    let mut found = lessor.snapshot();
    if result.is_err() {
        assert_eq!((found, lessor.digest(), lessor.poll_timeout()), before, "{result:?}");
        assert!(lessor.is_primary(), "{result:?}");
    } else {
        if canary == Canary::LostLease {
            found.leases.pop();
        }
        let mut expected = snapshot.clone();
        expected.leases.sort_unstable();
        expected.items.sort_unstable();
        assert_eq!(found, expected, "the recovered state is the sorted snapshot");
        assert!(!lessor.is_primary());
        run_as_primary(&mut lessor);
        assert_eq!(lessor.snapshot(), expected, "timeouts change no stored state");
    }
    let state = StateAt {
        applied: lessor::LogIndex(u64::MAX),
        snapshot: snapshot.clone(),
        ..StateAt::default()
    };
    assert_eq!(Member::new(&Config::default(), &state).err(), result.err(), "Member disagrees");
}

/// Promotes the lessor and fires its timers, dropping all proposals.
fn run_as_primary(lessor: &mut Lessor) {
    lessor.promote(Instant::from_secs(2), std::time::Duration::ZERO);
    for _ in 0..8 {
        let Some(next) = lessor.poll_timeout().filter(|at| *at < Instant::MAX) else { break };
        lessor.handle_timeout(next);
        lessor.check();
        while lessor.poll_effect().is_some() {}
    }
}

/// Checks only that arbitrary inputs cause no panic and keep the invariants.
fn handle_inputs(inputs: Vec<(Instant, Input)>) {
    let mut lessor = Lessor::new(&Config::default());
    for (now, input) in inputs {
        let _rejected = lessor.handle_input(now, input);
        lessor.check();
        while lessor.poll_effect().is_some() {}
    }
}
