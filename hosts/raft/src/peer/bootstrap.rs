//! The log with which a member starts: a new one, or the saved one reconciled with the lease store.

use lessor::driver::LogEvent;
use lessor::{Entry, LogIndex, Term};
use raft::eraftpb::{ConfState, HardState};

use super::Founding;
use crate::codec::decode_entry;
use crate::directory::Directory;
use crate::identity::Stores;
use crate::storage::disk::{Batch, Saved, Voters};
use crate::storage::snapshot;
use crate::{RaftError, Settings};

/// Every group starts after an entry that no log has. So a member that joins always gets a snapshot, and with it the
/// configuration.
pub(super) const INITIAL_BASE: (u64, u64) = (1, 1);

pub(super) fn bootstrap(
    settings: &Settings,
    founding: &Founding,
    applied: LogIndex,
    batch: &mut Batch,
) -> Result<Saved, RaftError> {
    let recovered = |is_alone| {
        founding
            .origin
            .map_or(settings.group, |it| it.group_id(settings.group, founding.tag, is_alone))
    };
    let (base, group) = match (settings.founders.len(), applied.0) {
        (0, 0) => ((0, 0), 0),
        (_, 0) => (INITIAL_BASE, settings.group),
        // The term equals the index, so it is at least as high as the terms of `LocalLog`, none of which exceeds its
        // index.
        (1, applied) => ((applied, applied), recovered(true)),
        (2.., applied) if founding.has_unique_index => ((applied, applied), recovered(false)),
        _ => return Err(RaftError::NotEmpty),
    };
    let hard_state = HardState { term: base.1, commit: base.0, ..HardState::default() };
    let voters = settings.founders.iter().map(|founder| founder.0);
    let voters = Voters { at: base.0, members: ConfState::from((voters, [])) };
    batch.base = Some(base);
    batch.hard_state = Some(hard_state.clone());
    batch.voters = Some(voters.clone());
    Ok(Saved {
        member: settings.member,
        refused: None,
        base,
        entries: Vec::new(),
        hard_state,
        voters,
        stores: Stores { group, ..Stores::default() },
        directory: Directory::default(),
        installing: None,
        inline_snapshot: None,
        journalled: None,
    })
}

/// Completes or abandons an interrupted snapshot installation. Returns the event that brings the lease store up to the
/// start of the log, if it is behind that.
pub(super) fn reconcile(
    saved: &mut Saved,
    applied: LogIndex,
    batch: &mut Batch,
) -> Result<Option<LogEvent>, RaftError> {
    if let Some(snapshot) = saved.installing.take() {
        batch.installing = Some(None);
        if applied.0 >= snapshot.index {
            batch.restore(&snapshot);
            saved.base = (snapshot.index, snapshot.term);
            saved.voters = Voters::of(&snapshot);
            saved.entries.clear();
        }
    }
    let index = LogIndex(saved.base.0);
    let term = Term(saved.base.1);
    if applied >= index {
        return Ok(None);
    }
    match &saved.inline_snapshot {
        Some(inline) => match snapshot::decode(inline.get_metadata().index, &inline.data) {
            Ok(state) => Ok(Some(LogEvent::Installed(state))),
            Err(error) => Err(RaftError::Corrupt(format!("snapshot at {index}: {error}"))),
        },
        None if saved.base == INITIAL_BASE => {
            Ok(Some(LogEvent::Committed(vec![Entry { index, term, proposal: None }])))
        }
        None => Err(RaftError::Corrupt(format!(
            "it starts after {index}, but the applied index is {applied}"
        ))),
    }
}

/// Returns the events for everything that the log has and the lease store lacks, as if it were all committed.
pub(crate) fn unapplied(mut saved: Saved, applied: LogIndex) -> Result<Vec<LogEvent>, RaftError> {
    let mut events = Vec::from_iter(reconcile(&mut saved, applied, &mut Batch::default())?);
    let entries = saved.entries.iter().filter(|entry| entry.index > applied.0);
    let entries: Vec<Entry> = entries.map(decode_entry).collect::<Result<_, _>>()?;
    if !entries.is_empty() {
        events.push(LogEvent::Committed(entries));
    }
    Ok(events)
}
