//! Decides what to do with one key, by comparing both stores with the key's record (a three-way merge).
//!
//! This module is pure: it uses no clock, randomness or I/O.

use super::record::{
    Change, Expiry, Fingerprint, KeyRecord, Observation, Pair, PendingWrite, Presence, Side, SideRecord,
};

/// A key that disappears less than this long before its expiry counts as expired, to allow for clock drift.
const EXPIRY_MARGIN_MS: u64 = 1_000;
const EXTENSION_TOLERANCE_MS: u64 = 250;
/// Libraries round TTLs to seconds, which must not look like a shortened TTL.
const SHORTENING_TOLERANCE_MS: u64 = 2_000;

#[derive(Clone, Copy, Debug)]
pub(super) struct Policy {
    pub(super) source: Side,
    /// Whether the source wins over changes in the target. A tombstone in Sojourn still wins.
    pub(super) overwrites: bool,
    /// Whether a key that disappeared before its expiry was logged out, as opposed to lost.
    pub(super) loss_is_logout: bool,
}

#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) enum Action {
    /// Both stores have the same content.
    InSync,
    /// The source has nothing to copy or delete.
    Ignore,
    /// The key changed in the target only.
    Keep,
    /// The key changed in both stores, and the target's version stays.
    Conflict,
    /// Copy the content. An expiry of `None` keeps the target's TTL.
    Copy(Option<Expiry>),
    SetExpiry(Expiry),
    Delete,
}

/// Returns the action for a key, and the record to store before the action runs.
pub(super) fn plan(
    record: Option<&KeyRecord>,
    observed: &Pair<Observation>,
    policy: Policy,
    now_ms: u64,
) -> (Action, KeyRecord) {
    let source = policy.source;
    let target = source.other();
    let mut sides = match record {
        Some(record) => update(resolve_pending(record, observed, now_ms), observed, policy, now_ms),
        None => Pair(observed.0.map(|observation| first_sighting(&observation))),
    };
    sides[source].offered_expiry_ms = 0;
    if policy.overwrites {
        if observed[target].presence != Presence::Deleted {
            sides[target].change = None;
            sides[target].was_shortened = false;
            sides[target].offered_expiry_ms = 0;
        }
        if observed[source].presence == Presence::Expired {
            sides[source].change = Some(Change::Logout);
        }
    }
    let action = choose_action(&sides, observed, source);
    let mut settled = sides;
    settled[source].change = None;
    settled[target].change = None;
    let pending = match action {
        Action::InSync => {
            sides = settled;
            None
        }
        Action::Ignore => {
            if !sides[target].is_live() {
                sides = settled;
            }
            None
        }
        // The target's version supersedes the source's, also for a later migration in the other direction.
        Action::Keep | Action::Conflict => {
            sides[source].change = None;
            None
        }
        Action::Copy(_) | Action::SetExpiry(_) | Action::Delete => {
            let if_applied = record_after_write(settled, action, source, observed[target].last_delete);
            Some(Box::new(PendingWrite { target, if_applied }))
        }
    };
    (action, KeyRecord { sides, pending })
}

fn choose_action(sides: &Pair<SideRecord>, observed: &Pair<Observation>, source: Side) -> Action {
    let target = source.other();
    let target_changed = sides[target].change.is_some();
    let new_expiry = choose_expiry(&sides[source], &sides[target]);
    match (observed[source].presence, observed[target].presence) {
        (Presence::Live { digest, .. }, Presence::Live { digest: other, .. }) if digest == other => {
            new_expiry.map_or(Action::InSync, Action::SetExpiry)
        }
        (Presence::Live { .. }, _) if target_changed => match sides[source].change {
            Some(_) => Action::Conflict,
            None => Action::Keep,
        },
        (Presence::Live { .. }, Presence::Live { .. }) => Action::Copy(new_expiry),
        (Presence::Live { expiry, .. }, _) => Action::Copy(Some(expiry)),
        (_, Presence::Live { is_set, .. }) if sides[source].change == Some(Change::Logout) => {
            // A set is an index that sessions share, so deleting it would drop other users' entries.
            if is_set && target_changed { Action::Conflict } else { Action::Delete }
        }
        _ => Action::Ignore,
    }
}

fn choose_expiry(source: &SideRecord, target: &SideRecord) -> Option<Expiry> {
    let is_new_offer = source.expiry.earliest > target.offered_expiry_ms || source.was_shortened;
    let extends = source.expiry.is_after(target.expiry, EXTENSION_TOLERANCE_MS)
        && is_new_offer
        && !target.was_shortened;
    let shortens = source.was_shortened && target.expiry.is_after(source.expiry, EXTENSION_TOLERANCE_MS);
    (extends || shortens).then_some(source.expiry)
}

fn record_after_write(
    mut sides: Pair<SideRecord>,
    action: Action,
    source: Side,
    target_last_delete: u64,
) -> Pair<SideRecord> {
    let target = source.other();
    sides[source].was_shortened = false;
    sides[target].seen = match sides[source].seen {
        Fingerprint::Live { digest, .. } => Fingerprint::Live { digest, last_delete: target_last_delete },
        Fingerprint::Absent { .. } => Fingerprint::Absent { stamp: 0 },
    };
    if let Action::Copy(Some(expiry)) | Action::SetExpiry(expiry) = action {
        sides[target].expiry = expiry;
        sides[target].offered_expiry_ms = expiry.latest;
        sides[target].was_shortened = false;
    }
    sides
}

/// Returns the record of a key whose pending write was acknowledged. `read_back` is the target's state after
/// the write, which an application may already have changed again.
pub(super) fn confirm_write(pending: &PendingWrite, read_back: &Observation) -> Pair<SideRecord> {
    let mut sides = pending.if_applied;
    let written = &mut sides[pending.target];
    match read_back.expiry() {
        Some(expiry) if written.seen == read_back.fingerprint() => written.expiry = expiry,
        None if !written.is_live() => written.seen = read_back.fingerprint(),
        _ => {}
    }
    sides
}

/// Infers whether a write with an unknown outcome was applied. If in doubt, assumes that it was, so that an
/// application's later change is never overwritten.
fn resolve_pending(record: &KeyRecord, observed: &Pair<Observation>, now_ms: u64) -> Pair<SideRecord> {
    let Some(pending) = &record.pending else { return record.sides };
    let before = &record.sides[pending.target];
    let current = &observed[pending.target];
    let was_applied = if pending.if_applied[pending.target].is_live() {
        // A write to Redis leaves a receipt, which shows in the stamp.
        let has_no_trace = current.presence == Presence::Expired
            || current.presence == Presence::Missing && current.absence_stamp == 0;
        let expired_first = before.is_live() && has_no_trace && !is_before_expiry(before, now_ms);
        current.fingerprint() != before.seen && !expired_first
    } else {
        current.expiry().is_none()
    };
    if was_applied {
        return confirm_write(pending, current);
    }
    // A write of only the TTL may have been applied, and must not look like an application's change.
    let mut sides = record.sides;
    sides[pending.target].expiry = current.expiry().unwrap_or(before.expiry);
    sides
}

/// Without a record, any trace of a key may be an application's change.
fn first_sighting(observation: &Observation) -> SideRecord {
    SideRecord {
        seen: observation.fingerprint(),
        expiry: observation.expiry().unwrap_or_default(),
        change: match observation.presence {
            Presence::Live { .. } | Presence::Expired => Some(Change::Write),
            Presence::Deleted => Some(Change::Logout),
            Presence::Unknown | Presence::Missing => None,
        },
        was_shortened: false,
        offered_expiry_ms: 0,
    }
}

/// Adds the changes that applications have made since the key was last observed.
fn update(
    mut sides: Pair<SideRecord>,
    observed: &Pair<Observation>,
    policy: Policy,
    now_ms: u64,
) -> Pair<SideRecord> {
    let is_shortened = Pair(Side::BOTH.map(|side| {
        let expiry = observed[side].expiry().filter(|_| sides[side].is_live());
        expiry.is_some_and(|expiry| sides[side].expiry.is_after(expiry, SHORTENING_TOLERANCE_MS))
    }));
    for side in Side::BOTH {
        let record = &mut sides[side];
        let current = &observed[side];
        let differs = current.fingerprint() != record.seen;
        record.change = match current.presence {
            Presence::Live { .. } if differs => Some(Change::Write),
            Presence::Deleted if differs => Some(Change::Logout),
            Presence::Unknown => None,
            _ if policy.loss_is_logout && is_lost(record, current, now_ms) => Some(Change::Logout),
            Presence::Expired | Presence::Missing if differs && record.was_shortened => Some(Change::Write),
            _ => record.change,
        };
        // If both TTLs seem shorter, this machine's clock was set back.
        record.was_shortened |= is_shortened[side] && !is_shortened[side.other()];
        record.was_shortened &= current.expiry().is_some();
        record.seen = current.fingerprint();
        // Ignore measurement jitter, so that an idle key does not rewrite its record.
        if let Some(expiry) = current.expiry()
            && (expiry.is_after(record.expiry, 0) || record.expiry.is_after(expiry, 0))
        {
            record.expiry = expiry;
        }
    }
    sides
}

pub(super) fn is_before_expiry(record: &SideRecord, now_ms: u64) -> bool {
    record.is_live() && now_ms.saturating_add(EXPIRY_MARGIN_MS) < record.expiry.earliest
}

/// Returns whether a key disappeared before its expiry without a tombstone: by a logout in Redis, or by a
/// flush or a loss of data in either store.
pub(super) fn is_lost(record: &SideRecord, current: &Observation, now_ms: u64) -> bool {
    matches!(current.presence, Presence::Missing | Presence::Expired) && is_before_expiry(record, now_ms)
}

/// Returns whether one server has lost so many of its keys that logouts are an unlikely cause.
pub(super) fn is_mass_deletion(lost: usize, remaining: usize) -> bool {
    lost >= 2 && remaining == 0 || lost >= 10 && lost > remaining
}

#[cfg(test)]
mod tests {
    use rand::rngs::StdRng;
    use rand::{Rng, SeedableRng};

    use super::*;

    /// A key without a TTL in one store. `stamp` counts tombstones in Sojourn, and receipts in Redis.
    #[derive(Clone, Copy, Default)]
    struct ModelKey {
        value: Option<u128>,
        stamp: u64,
    }

    fn observe(stores: &Pair<ModelKey>) -> Pair<Observation> {
        Pair(Side::BOTH.map(|side| {
            let ModelKey { value, stamp } = stores[side];
            let presence = match value {
                Some(digest) => Presence::Live { digest, is_set: false, expiry: Expiry::NEVER },
                None if side == Side::Redis => Presence::Missing,
                None if stamp == 0 => Presence::Unknown,
                None => Presence::Deleted,
            };
            let last_delete = if side == Side::Sojourn { stamp } else { 0 };
            Observation { presence, last_delete, absence_stamp: stamp }
        }))
    }

    /// Runs one pass, which may be killed before its write (0) or before the write is confirmed (1).
    fn run_pass(stores: &mut Pair<ModelKey>, record: &mut Option<KeyRecord>, source: Side, kill_point: u8) {
        let policy = Policy { source, overwrites: false, loss_is_logout: true };
        let target = source.other();
        let (action, planned) = plan(record.as_ref(), &observe(stores), policy, 0);
        *record = Some(planned.clone());
        let Some(pending) = planned.pending.filter(|_| kill_point != 0) else { return };
        stores[target].value = stores[source].value;
        stores[target].stamp += u64::from((action == Action::Delete) == (target == Side::Sojourn));
        if kill_point != 1 {
            *record =
                Some(KeyRecord { sides: confirm_write(&pending, &observe(stores)[target]), pending: None });
        }
    }

    #[test]
    fn migration_and_rollback_keep_the_last_change_despite_kills() {
        for seed in 0..20_000 {
            let mut rng = StdRng::seed_from_u64(seed);
            let mut stores = Pair::<ModelKey>::default();
            let mut record = None;
            let mut expected = None;
            for source in Side::BOTH {
                // The user is active in the source until the switch, and then in the target.
                for active in [source, source.other()] {
                    for _ in 0..rng.random_range(0..8) {
                        match rng.random_range(0..4) {
                            0 => expected = Some(rng.random()),
                            1 => expected = None,
                            _ => run_pass(&mut stores, &mut record, source, rng.random_range(0..3)),
                        }
                        let is_logout = expected.is_none() && stores[active].value.is_some();
                        stores[active].stamp += u64::from(is_logout && active == Side::Sojourn);
                        stores[active].value = expected;
                        // The session ID is reused only after a pass, because Redis has no tombstones.
                        if expected.is_none() && rng.random() {
                            break;
                        }
                    }
                    run_pass(&mut stores, &mut record, source, 2);
                    assert_eq!(stores[source.other()].value, expected, "seed {seed}");
                }
            }
        }
    }

    #[test]
    fn import_without_a_record_overwrites_and_revives_nothing() {
        for sojourn in [ModelKey { value: Some(2), stamp: 0 }, ModelKey { value: None, stamp: 1 }] {
            let mut stores = Pair([ModelKey { value: Some(1), stamp: 0 }, sojourn]);
            run_pass(&mut stores, &mut None, Side::Redis, 2);
            assert_eq!(stores[Side::Sojourn].value, sojourn.value);
        }
    }
}
