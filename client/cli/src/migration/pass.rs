//! One pass of a migration: revisit the known keys, carry over deletions, and then scan for new keys.

use std::collections::{BTreeMap, HashSet};
use std::sync::mpsc::{Receiver, RecvTimeoutError};
use std::time::Duration;

use bytes::Bytes;
use sojourn_node::redis::internal::is_principal_index;
use sojourn_toolkit::error::CliError;
use sojourn_toolkit::host;
use sojourn_toolkit::output::Output;
use sojourn_toolkit::progress::ProgressSpinner;
use tokio::time::Instant;

use super::deployment::{KEYS_PER_BATCH, ScanProgress};
use super::endpoint::Address;
use super::error::{MigrationError, MigrationResult};
use super::plan::{Action, Policy, confirm_write, is_before_expiry, is_lost, is_mass_deletion, plan};
use super::record::{Change, KeyRecord, Pair, Presence, Side};
use super::report::{PassReport, Reason};
use super::state::State;
use super::store::{Snapshot, Store, Write, check_key_name, is_receipt};
use crate::args::{MassDeletion, MigrationArgs};

/// How often a key is read again within a pass if it changes during the copy.
const ATTEMPTS_PER_KEY_MAX: usize = 5;
const RECONNECT_PAUSE: Duration = Duration::from_millis(500);
const SINGLE_PASS_RECONNECT_TIMEOUT: Duration = Duration::from_secs(60);
const PROGRESS_NOTE_INTERVAL: Duration = Duration::from_secs(10);

pub(super) struct Migration<'a> {
    pub(super) args: &'a MigrationArgs,
    pub(super) source: Side,
    pub(super) stores: Pair<Store>,
    pub(super) state: State,
    pub(super) output: &'a Output,
    /// How many keys a pass may replace or delete, if the operator has seen a plan.
    pub(super) endings_max: Option<u64>,
    /// Disconnected on Ctrl-C.
    pub(super) interrupt: Receiver<()>,
}

/// The known keys of one server that are still there, and the number that disappeared before their expiry.
#[derive(Default)]
struct ServerTally {
    remaining: Vec<Bytes>,
    lost: usize,
}

struct Pass<'m, 'a> {
    migration: &'m mut Migration<'a>,
    is_read_only: bool,
    report: PassReport,
    visited: HashSet<Bytes>,
    /// The keys that disappeared, which wait for the check against mass deletions.
    deferred: Vec<Bytes>,
    /// Spring's indexes, which come last, because a session takes its user from an index that is copied after it.
    principal_indexes: Vec<Bytes>,
    tallies: BTreeMap<(Side, Address), ServerTally>,
    spinner: ProgressSpinner,
    last_note_at: Instant,
}

impl Migration<'_> {
    /// Waits for `duration`, and fails on Ctrl-C.
    pub(super) fn pause(&self, duration: Duration) -> MigrationResult<()> {
        match self.interrupt.recv_timeout(duration) {
            Err(RecvTimeoutError::Timeout) => Ok(()),
            _ => Err(MigrationError::Interrupted),
        }
    }

    pub(super) fn run_pass(&mut self, is_read_only: bool) -> MigrationResult<PassReport> {
        let mut pass = Pass {
            spinner: ProgressSpinner::new(self.output),
            migration: self,
            is_read_only,
            report: PassReport::default(),
            visited: HashSet::new(),
            deferred: Vec::new(),
            principal_indexes: Vec::new(),
            tallies: BTreeMap::new(),
            last_note_at: host::now(),
        };
        pass.run()?;
        Ok(pass.report)
    }

    fn discover(&mut self) -> MigrationResult<()> {
        self.stores.0.iter_mut().try_for_each(|store| store.deployment.discover())
    }
}

impl Pass<'_, '_> {
    fn run(&mut self) -> MigrationResult<()> {
        let source = self.migration.source;
        self.with_reconnects(|pass| pass.migration.discover())?;
        let needs_visit = |record: &KeyRecord| {
            let known = &record.sides[source];
            known.is_live() || known.change == Some(Change::Logout) || record.pending.is_some()
        };
        let records = self.migration.state.records.iter();
        let known: Vec<Bytes> =
            records.filter(|(_, record)| needs_visit(record)).map(|(key, _)| key.clone()).collect();
        self.visited.extend(known.iter().cloned());
        let known = self.postpone_principal_indexes(known);
        self.sync_keys(&known, true)?;
        if self.migration.args.mass_deletion.is_none() {
            self.with_reconnects(Self::check_for_mass_deletion)?;
        }
        let deferred = std::mem::take(&mut self.deferred);
        self.sync_keys(&deferred, false)?;
        self.scan(source)?;
        if source == Side::Sojourn {
            // Redis may have sessions that were logged out in Sojourn and that the state does not know.
            self.scan(Side::Redis)?;
        }
        let indexes = std::mem::take(&mut self.principal_indexes);
        self.sync_keys(&indexes, false)
    }

    /// Returns the other keys.
    fn postpone_principal_indexes(&mut self, keys: Vec<Bytes>) -> Vec<Bytes> {
        let (indexes, others): (Vec<_>, Vec<_>) = keys.into_iter().partition(|key| is_principal_index(key));
        self.principal_indexes.extend(indexes);
        others
    }

    fn with_reconnects<T>(
        &mut self,
        mut step: impl FnMut(&mut Self) -> MigrationResult<T>,
    ) -> MigrationResult<T> {
        self.migration.pause(Duration::ZERO)?;
        let mut outcome = step(self);
        let failed_at = host::now();
        let args = self.migration.args;
        let timeout =
            args.reconnect_timeout.or(args.every.is_none().then_some(SINGLE_PASS_RECONNECT_TIMEOUT));
        let mut last_message = String::new();
        while let Err(MigrationError::Unavailable(message)) = &outcome {
            if timeout.is_some_and(|timeout| host::now() - failed_at >= timeout) {
                break;
            }
            if *message != last_message {
                self.migration.output.print_note(format!("{message}; reconnecting"));
                last_message.clone_from(message);
            }
            self.report.counts.reconnects += 1;
            self.migration.stores.0.iter_mut().for_each(|store| store.deployment.disconnect());
            self.migration.pause(RECONNECT_PAUSE)?;
            outcome = self.migration.discover().and_then(|()| step(self));
        }
        outcome
    }

    fn check_for_mass_deletion(&mut self) -> MigrationResult<()> {
        for ((side, address), tally) in self.tallies.iter().filter(|(_, tally)| tally.lost > 0) {
            if self.migration.args.overwrite && *side != self.migration.source {
                continue;
            }
            // A flush during the pass hits only the keys that were read after it, so sample the earlier ones.
            let sample = &tally.remaining[..tally.remaining.len().min(KEYS_PER_BATCH)];
            let snapshots = self.migration.stores[*side].read(sample)?;
            let now_ms = host::now_unix_ms();
            let is_gone = |(key, snapshot): &(&Bytes, &Result<Snapshot, Reason>)| {
                let known = self.migration.state.records.get(*key).zip(snapshot.as_ref().ok());
                known.is_some_and(|(record, snapshot)| {
                    is_lost(&record.sides[*side], &snapshot.observation, now_ms)
                })
            };
            let gone_in_sample = sample.iter().zip(&snapshots).filter(is_gone).count();
            let gone = gone_in_sample * tally.remaining.len() / sample.len().max(1);
            if is_mass_deletion(tally.lost + gone, tally.remaining.len() - gone) {
                return Err(CliError::ChecksFailed(format!(
                    "{} of {} keys disappeared from {address} before their expiry, so it may have been flushed or \
                     replaced; none of them was deleted or copied. Run one pass with `--mass-deletion apply` if these \
                     are logouts, or with `--mass-deletion ignore` to keep the sessions",
                    tally.lost + gone,
                    tally.lost + tally.remaining.len()
                ))
                .into());
            }
        }
        Ok(())
    }

    fn scan(&mut self, side: Side) -> MigrationResult<()> {
        let before = self.with_reconnects(|pass| pass.migration.stores[side].deployment.layout())?;
        self.scan_masters(side)?;
        let after = self.with_reconnects(|pass| pass.migration.stores[side].deployment.layout())?;
        // A scan misses a key that moves to a master that was already scanned.
        if before != after || after.is_resharding {
            self.scan_masters(side)?;
        }
        Ok(())
    }

    fn scan_masters(&mut self, side: Side) -> MigrationResult<()> {
        let pattern = prefix_to_glob_pattern(&self.migration.args.prefix);
        let mut progress = ScanProgress::default();
        while let Some(mut keys) =
            self.with_reconnects(|pass| pass.migration.stores[side].deployment.scan(&pattern, &mut progress))?
        {
            keys.retain(|key| !is_receipt(key) && self.visited.insert(key.clone()));
            keys.retain(|key| check_key_name(key).map_err(|reason| self.report.add(key, reason)).is_ok());
            let keys = self.postpone_principal_indexes(keys);
            self.sync_keys(&keys, false)?;
        }
        Ok(())
    }

    fn sync_keys(&mut self, keys: &[Bytes], defers_losses: bool) -> MigrationResult<()> {
        for batch in keys.chunks(KEYS_PER_BATCH) {
            let mut remaining = batch.to_vec();
            for _ in 0..ATTEMPTS_PER_KEY_MAX {
                if !remaining.is_empty() {
                    remaining = self.with_reconnects(|pass| pass.sync_batch(&remaining, defers_losses))?;
                }
            }
            remaining.iter().for_each(|key| self.report.add(key, Reason::Busy));
            let progress = self.report.counts.describe();
            if !self.migration.output.is_interactive()
                && host::now() - self.last_note_at >= PROGRESS_NOTE_INTERVAL
            {
                self.migration.output.print_note(format!("so far: {progress}"));
                self.last_note_at = host::now();
            }
            self.spinner.set_message(progress);
        }
        Ok(())
    }

    /// Reads, plans, writes and reads back one batch, and returns the keys to try again. It is safe to repeat
    /// after an error, because results are counted only at the end.
    fn sync_batch(&mut self, keys: &[Bytes], defers_losses: bool) -> MigrationResult<Vec<Bytes>> {
        let Migration { args, source, stores, state, endings_max, .. } = &mut *self.migration;
        let source = *source;
        let target = source.other();
        let in_redis = stores[Side::Redis].read(keys)?;
        let in_sojourn = stores[Side::Sojourn].read(keys)?;
        let now_ms = host::now_unix_ms();
        let loss_is_logout = args.mass_deletion != Some(MassDeletion::Ignore);
        let policy = Policy { source, overwrites: args.overwrite, loss_is_logout };
        let mut outcomes: Vec<(&Bytes, Result<Action, Reason>)> = Vec::new();
        let mut sightings = Vec::new();
        let mut records = Vec::new();
        let mut writes = Vec::new();
        let mut planned = self.report.planned;
        for ((key, redis), sojourn) in keys.iter().zip(&in_redis).zip(&in_sojourn) {
            let snapshots = match (redis, sojourn) {
                (Ok(redis), Ok(sojourn)) => Pair([redis, sojourn]),
                (Err(reason), _) | (_, Err(reason)) => {
                    outcomes.push((key, Err(*reason)));
                    continue;
                }
            };
            let observed = Pair(snapshots.0.map(|snapshot| snapshot.observation));
            let record = state.records.get(key);
            if let Some(record) = record.filter(|_| defers_losses) {
                let mut is_deferred = false;
                for side in
                    Side::BOTH.into_iter().filter(|side| is_before_expiry(&record.sides[*side], now_ms))
                {
                    let is_gone = is_lost(&record.sides[side], &observed[side], now_ms);
                    // Only a key that the other store still has can log anyone out.
                    if observed[side.other()].expiry().is_some() {
                        sightings.push((key, side, stores[side].deployment.master_of(key)?.clone(), is_gone));
                        is_deferred |= is_gone;
                    }
                }
                if is_deferred {
                    continue;
                }
            }
            let (action, record) = plan(record, &observed, policy, now_ms);
            planned.add(action, observed[target].expiry().is_some());
            if record.pending.is_none() {
                outcomes.push((key, Ok(action)));
            } else if self.is_read_only {
                outcomes.push((key, Err(Reason::Different)));
            } else {
                writes.push(Write { key, action, source: snapshots[source], target: snapshots[target] });
            }
            records.push((key.clone(), record));
        }
        if endings_max.is_some_and(|max| planned.ending_count() > max) {
            return Err(CliError::ChecksFailed(format!(
                "far more keys have changed than the plan showed, so the pass has stopped after {}; run the command again",
                self.report.counts.describe()
            ))
            .into());
        }
        if !self.is_read_only {
            state.save(records)?;
            outcomes.extend(write_and_read_back(&mut stores[target], state, &writes)?);
        }
        self.report.planned = planned;
        for (key, side, address, is_gone) in sightings {
            let tally = self.tallies.entry((side, address)).or_default();
            if is_gone {
                tally.lost += 1;
                self.deferred.push(key.clone());
            } else {
                tally.remaining.push(key.clone());
            }
        }
        let mut retries = Vec::new();
        for (key, outcome) in outcomes {
            match outcome {
                Ok(Action::Ignore) => {}
                Ok(Action::InSync | Action::SetExpiry(_)) => self.report.counts.unchanged += 1,
                Ok(Action::Keep) => self.report.counts.kept += 1,
                Ok(Action::Copy(_)) => self.report.counts.copied += 1,
                Ok(Action::Delete) => self.report.counts.ended += 1,
                Ok(Action::Conflict) => self.report.add(key, Reason::Conflict),
                Err(Reason::Busy) => retries.push(key.clone()),
                Err(reason) => self.report.add(key, reason),
            }
        }
        Ok(retries)
    }
}

/// Sends writes that `state` records as pending, verifies them, and records their outcomes.
fn write_and_read_back<'k>(
    target: &mut Store,
    state: &mut State,
    writes: &[Write<'k>],
) -> MigrationResult<Vec<(&'k Bytes, Result<Action, Reason>)>> {
    let replies = target.write(writes)?;
    let keys: Vec<Bytes> = writes.iter().map(|write| write.key.clone()).collect();
    let read_back = target.read(&keys)?;
    let mut outcomes = Vec::new();
    let mut confirmed = Vec::new();
    for ((write, reply), snapshot) in writes.iter().zip(replies).zip(read_back) {
        let pending = state.records.get(write.key).and_then(|record| record.pending.as_ref());
        let outcome = match (reply.and(snapshot), pending) {
            (Ok(Snapshot { observation, .. }), Some(pending)) => {
                let sides = confirm_write(pending, &observation);
                confirmed.push((write.key.clone(), KeyRecord { sides, pending: None }));
                match observation.presence {
                    _ if sides[pending.target].seen == observation.fingerprint() => Ok(write.action),
                    Presence::Expired => Ok(Action::Ignore),
                    Presence::Deleted => Err(Reason::LoggedOut),
                    // An application changed the key again.
                    _ => Ok(Action::Conflict),
                }
            }
            // The record stays pending, because a repeated command may have been applied the first time.
            (Err(reason), _) => Err(reason),
            (Ok(_), None) => Err(Reason::Busy),
        };
        outcomes.push((write.key, outcome));
    }
    let confirmed_keys: Vec<Bytes> = confirmed.iter().map(|(key, _)| key.clone()).collect();
    state.save(confirmed)?;
    target.delete_receipts(&confirmed_keys)?;
    Ok(outcomes)
}

/// Returns the `SCAN` pattern that matches all keys starting with the literal text `prefix`.
pub(super) fn prefix_to_glob_pattern(prefix: &str) -> String {
    let mut pattern = String::new();
    for character in prefix.chars() {
        if r"*?[]\^-".contains(character) {
            pattern.push('\\');
        }
        pattern.push(character);
    }
    pattern + "*"
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn escapes_glob_characters_in_prefix() {
        assert_eq!(prefix_to_glob_pattern("sess:"), "sess:*");
        assert_eq!(prefix_to_glob_pattern("a*[b]\\"), "a\\*\\[b\\]\\\\*");
    }
}
