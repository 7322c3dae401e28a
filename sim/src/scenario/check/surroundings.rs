//! Validates the tables for settings, log, disks, network, clocks and liveness phase.

use std::collections::BTreeMap;
use std::time::Duration;

use lessor::{Config, MemberId};
use toml::Spanned;

use super::{Checker, Diagnostic, default_offset, diagnostic, positive};
use crate::scenario::capability::check_raft_election_timeout;
use crate::scenario::fault;
use crate::scenario::file;
use crate::scenario::settings::Delays;
use crate::scenario::span::Span;
use crate::scenario::{
    Clocks, Configs, DELAYS, Disks, Ending, MemberClock, NetworkSettings, PartName, Upkeep,
};

pub(super) fn delays(file: &file::Log) -> Delays {
    let or = |span: Option<Span>, default| span.map_or(default, |span| span.0);
    Delays {
        commit: or(file.commit_delay, DELAYS.commit),
        apply: or(file.apply_delay, DELAYS.apply),
        confirm: or(file.confirm_delay, DELAYS.confirm),
    }
}

pub(super) fn disks(file: &file::Disk) -> Disks {
    Disks { latency: file.latency.map_or(Disks::default().latency, |span| span.0) }
}

pub(super) fn network(file: &file::Network) -> Result<NetworkSettings, Diagnostic> {
    Ok(NetworkSettings {
        latency: file.latency.map_or(Duration::ZERO, |span| span.0),
        jitter: file.jitter.map_or(Duration::ZERO, |span| span.0),
        loss_ppm: share("loss_ppm", file.loss_ppm.as_ref())?,
        duplicate_ppm: share("duplicate_ppm", file.duplicate_ppm.as_ref())?,
    })
}

/// A probability in parts per million; 0 if absent.
fn share(name: &str, ppm: Option<&Spanned<u32>>) -> Result<u32, Diagnostic> {
    let Some(ppm) = ppm else { return Ok(0) };
    match fault::share(name, *ppm.get_ref()) {
        Some(message) => Err(diagnostic(ppm.span(), message)),
        None => Ok(*ppm.get_ref()),
    }
}

/// A clock drift in parts per million.
pub(super) fn rate(name: &str, ppm: &Spanned<i32>) -> Result<i32, Diagnostic> {
    match fault::rate(name, *ppm.get_ref()) {
        Some(message) => Err(diagnostic(ppm.span(), message)),
        None => Ok(*ppm.get_ref()),
    }
}

/// Applies a table's overrides to `default`.
fn config(file: &file::Config, default: &Config) -> Config {
    let or = |span: Option<Span>, default| span.map_or(default, |span| span.0);
    // The ID salt stays that of the simulated store, which has none.
    let mut config = default.clone();
    config.lock_ttl = file.lock_ttl.map(|span| span.0).or(default.lock_ttl);
    config
        .with_min_ttl(file.min_ttl.map_or(default.min_ttl, |span| span.0.into()))
        .with_revoke_rate(file.revoke_rate.unwrap_or(default.revoke_rate))
        .with_retry_interval(
            file.retry_interval.as_ref().map_or(default.retry_interval, |it| it.get_ref().0),
        )
        .with_checkpoint_interval(
            file.checkpoint_interval
                .as_ref()
                .map_or(default.checkpoint_interval, |it| it.get_ref().0),
        )
        .with_extend(or(file.extend, default.extend))
        .with_request_timeout(or(file.request_timeout, default.request_timeout))
        .with_subscriber_timeout(or(file.subscriber_patience, default.subscriber_patience))
        .with_queue(file.queue.unwrap_or(default.queue))
        .with_chunk_size(file.piece.unwrap_or(default.chunk_size))
}

/// Refuses the intervals that the engine would raise to 1 ms.
pub(super) fn check_intervals(file: &file::Config) -> Result<(), Diagnostic> {
    if let Some(zero) = file.checkpoint_interval.as_ref().filter(|it| it.get_ref().0.is_zero()) {
        let message = "`checkpoint_interval` is 0s, but must be longer; to do without checkpoints, write \"off\"";
        return Err(diagnostic(zero.span(), message));
    }
    file.retry_interval.iter().try_for_each(|it| positive("retry_interval", it).map(drop))
}

impl Checker {
    pub(super) fn configs(
        &self,
        defaults: Config,
        all: &file::Config,
        members: &[file::Member],
    ) -> Result<Configs, Diagnostic> {
        // Nothing observable depends on the hash key, but a simulation must not use system randomness.
        let all = config(all, &defaults.with_hash_key(0));
        let mut own = BTreeMap::new();
        for file::Member { number, config: file } in members {
            let member = self.member(number)?;
            if own.insert(member, config(file, &all)).is_some() {
                let message = format!("member {member} has two sets of settings; leave one out");
                return Err(diagnostic(number.span(), message));
            }
        }
        Ok(Configs { all, own })
    }

    /// Validates the `[log]` table. Only the modelled log accepts the modelled log's settings.
    pub(super) fn log(&self, file: Option<Spanned<file::Log>>) -> Result<file::Log, Diagnostic> {
        let Some(file) = file else { return Ok(file::Log::default()) };
        let location = file.span();
        let log = file.into_inner();
        let Some(name) = log.name.as_ref().filter(|name| **name != PartName::MODELLED) else {
            return Ok(log);
        };
        if *name == PartName::LOCAL && self.members > 1 {
            let members = self.members;
            let message = format!("the log \"{name}\" is for one member, but members is {members}");
            return Err(diagnostic(location, message));
        }
        let is_raft = *name == PartName::RAFT;
        if let Some(timeout) = log.election_timeout.as_ref().filter(|_| is_raft) {
            check_raft_election_timeout(Some(timeout.get_ref().0))
                .map_err(|message| diagnostic(timeout.span(), message))?;
        }
        let settings = [
            ("commit_delay", log.commit_delay.is_some()),
            ("apply_delay", log.apply_delay.is_some()),
            ("confirm_delay", log.confirm_delay.is_some()),
            ("election_timeout", log.election_timeout.is_some() && !is_raft),
            ("compact_every", log.compact_every.is_some()),
        ];
        match settings.iter().find(|(_, is_there)| *is_there) {
            Some((setting, _)) => {
                let message = format!(
                    "`{setting}` is for the modelled log, but the log is \"{name}\"; leave it out"
                );
                Err(diagnostic(location, message))
            }
            None => Ok(log),
        }
    }

    pub(super) fn upkeep(&self, file: &file::Log) -> Result<Upkeep, Diagnostic> {
        let stated = file.election_timeout.as_ref().filter(|it| it.get_ref().0 != Duration::MAX);
        let election_timeout = stated.map(|it| Spanned::new(it.span(), Span(it.get_ref().0)));
        Ok(Upkeep {
            election_timeout: election_timeout
                .map(|timeout| positive("election_timeout", &timeout))
                .transpose()?,
            compact_every: file.compact_every.map(|entries| entries.get().into()),
        })
    }

    pub(super) fn clocks(
        &self,
        file: &file::Clocks,
        members: &[file::Clock],
    ) -> Result<Clocks, Diagnostic> {
        let mut clocks = Clocks {
            bound_ppm: share("bound_ppm", file.bound_ppm.as_ref())?,
            lessees_ppm: file.lessees_ppm.as_ref().map_or(Ok(0), |ppm| rate("lessees_ppm", ppm))?,
            members: Vec::new(),
        };
        for clock in members {
            let member = self.member(&clock.member)?;
            if clocks.members.iter().any(|other| other.member == member) {
                let message = format!("member {member} has two clocks; keep one of them");
                return Err(diagnostic(clock.member.span(), message));
            }
            let drift_ppm = clock.drift_ppm.as_ref().map_or(Ok(0), |ppm| rate("drift_ppm", ppm))?;
            let offset = clock.offset.map_or(default_offset(member), |span| span.0);
            clocks.members.push(MemberClock { member, offset, drift_ppm });
        }
        clocks.members.sort_by_key(|clock| clock.member);
        Ok(clocks)
    }

    pub(super) fn ending(&self, file: &file::Ending) -> Result<Ending, Diagnostic> {
        let at = self.moment("at", &file.at)?;
        let core = file.core.iter().map(|member| self.member(member)).collect::<Result<_, _>>()?;
        let core: Vec<MemberId> = std::collections::BTreeSet::into_iter(core).collect();
        if !core.is_empty() && 2 * core.len() <= usize::from(self.members) {
            let location = file.core.first().map_or(0..0, Spanned::span);
            return Err(diagnostic(location, "`core` must name more than half of the members"));
        }
        Ok(Ending { at, core })
    }
}
