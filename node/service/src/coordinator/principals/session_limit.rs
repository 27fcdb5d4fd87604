//! Enforces the limit on a principal's sessions. Only sessions that may still be in use count toward it.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use sojourn_base::status::{Failure, Reason};
use sojourn_model::directory::{NamespacePolicy, SessionLimitAction, SessionListEntry};
use sojourn_model::session::Key;

use super::Principals;
use super::list::EntryState;
use super::renamed_entry::{first_login_ms, previous_key};
use super::{EffectivePolicy, PrincipalDataToLoad, PrincipalName};
use crate::coordinator::Deadline;
use crate::coordinator::end_reasons::SESSION_LIMIT_REASON;
use crate::coordinator::pending::DisplacedSessions;

/// How long after a policy change logins also count the entries in shards. The scan needs much less time to copy them.
const NEW_LIMIT_PERIOD_MS: u64 = 24 * 3_600_000;

/// A session that must leave the list for the limit to hold.
type Excess<'a> = (&'a SessionListEntry, EntryState);

/// How a listed session counts toward the limit. The first variant is evicted first.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Usage {
    Gone,
    /// It may be in use in an unreachable region, but the alternative is to evict a session that is known to be valid.
    Inactive,
    Active,
    /// A login that is not known to have taken effect. If it has, the check after its arrival counts it.
    Uncounted,
}

impl Usage {
    fn of(state: &EntryState) -> Self {
        match state {
            EntryState::Ended(_) | EntryState::Left | EntryState::LoggedOutAt(_) => Self::Gone,
            EntryState::Idle(_) | EntryState::Missing => Self::Inactive,
            EntryState::Valid(_) | EntryState::InFlight | EntryState::Unavailable => Self::Active,
        }
    }
}

/// Puts the sessions that the limit keeps first. A rename does not change a session's rank.
fn rank_by_first_login(listed: &mut [SessionListEntry], effective: &EffectivePolicy) {
    let as_first_login =
        |it: &SessionListEntry| SessionListEntry { login_ms: first_login_ms(it), ..it.clone() };
    let mut logins: Vec<_> = listed.iter().map(as_first_login).collect();
    logins.sort_by_key(|it| Reverse(it.login_ms));
    effective.history.rank_for_session_limit(&effective.policy, &mut logins);
    let ranks: BTreeMap<Key, usize> = logins.iter().enumerate().map(|(rank, it)| (it.key, rank)).collect();
    listed.sort_by_key(|it| ranks.get(&it.key));
}

impl Principals<'_> {
    /// Selects the sessions that must end for a login to fit within the limit, or fails if the policy rejects it. The login
    /// replaces the entries of `own_keys`.
    pub(super) async fn make_room_for_login(
        self,
        name: PrincipalName<'_>,
        own_keys: [Option<Key>; 2],
        policy: &NamespacePolicy,
        deadline: Deadline,
    ) -> Result<Option<DisplacedSessions>, Failure> {
        if policy.sessions_max() == 0 {
            return Ok(None);
        }
        let mut others = self.load_sessions_to_count(name, deadline).await?;
        others.retain(|entry| !own_keys.contains(&Some(entry.key)));
        let excess = self.find_excess_for_logins(name, &others, 1, policy, deadline).await?;
        // These are not in use, and could otherwise outrank the new login.
        let (unused, active): (Vec<_>, Vec<_>) = excess.into_iter().partition(|(_, state)| {
            state.is_gone() || policy.session_limit_action() == SessionLimitAction::Refuse
        });
        self.evict(name, unused, deadline).await?;
        Ok((!active.is_empty()).then(|| DisplacedSessions {
            namespace: name.namespace.to_owned(),
            principal: name.principal.to_owned(),
            entries: active.into_iter().map(|(entry, _)| entry.clone()).collect(),
        }))
    }

    /// Fails if the policy rejects any of `login_count` logins of one transaction, which overwrites or deletes the keys
    /// `written`. Their owners would each check one login, and miss the others.
    pub(crate) async fn check_room_for_logins(
        self,
        name: PrincipalName<'_>,
        login_count: usize,
        written: &BTreeSet<Key>,
        deadline: Deadline,
    ) -> Result<(), Failure> {
        let policy = self.coordinator.policies().load_policy(name.namespace).await?;
        if policy.sessions_max() == 0 {
            return Ok(());
        }
        let mut others = self.load_sessions_to_count(name, deadline).await?;
        others.retain(|entry| !written.contains(&entry.key));
        self.find_excess_for_logins(name, &others, login_count, &policy, deadline).await.map(drop)
    }

    /// Returns the entries that count toward the limit at a login. Logins before the limit have theirs in shards, until a
    /// read or the scan after the policy change copies them to the global partition.
    async fn load_sessions_to_count(
        self,
        name: PrincipalName<'_>,
        deadline: Deadline,
    ) -> Result<Vec<SessionListEntry>, Failure> {
        let set_at_ms = self
            .coordinator
            .policies()
            .load_effective_policy(name.namespace)
            .await?
            .history
            .limit_set_at_ms();
        let list = if self.engine.trusted_wall_ms()? < set_at_ms.saturating_add(NEW_LIMIT_PERIOD_MS) {
            Box::pin(self.load_reachable_list(self.list_of(name), deadline)).await?
        } else {
            self.load_principal(self.list_of(name), PrincipalDataToLoad::SessionList).await?
        };
        let mut entries = self.newest_first(&list)?;
        entries.sort_by_key(|it| Reverse(first_login_ms(it)));
        Ok(entries)
    }

    /// Enforces the limit for a session that is not in the global list, unless it is in no list at all.
    pub(in crate::coordinator) async fn enforce_limit_on_sharded_session(
        self,
        name: PrincipalName<'_>,
        key: Key,
        deadline: Deadline,
    ) -> Result<Vec<Key>, Failure> {
        match self.read_entry(name, key, deadline.fraction(4, &*self.coordinator.env.clock)).await {
            Ok(Some(_)) => self.enforce_session_limit(name, deadline).await,
            // An unlisted session cannot be ranked against the other logins.
            Ok(None) | Err(_) => Ok(Vec::new()),
        }
    }

    /// Selects the sessions among `others` that must end for `login_count` more to fit, or fails if the policy rejects those.
    async fn find_excess_for_logins<'a>(
        self,
        name: PrincipalName<'_>,
        others: &'a [SessionListEntry],
        login_count: usize,
        policy: &NamespacePolicy,
        deadline: Deadline,
    ) -> Result<Vec<Excess<'a>>, Failure> {
        let kept_max = policy.sessions_max().saturating_sub(login_count);
        let excess = self.find_excess(name, others, kept_max, |_, state| Usage::of(state), deadline).await?;
        let active_count = excess.iter().filter(|(_, state)| Usage::of(state) == Usage::Active).count();
        let actual = kept_max + active_count + login_count;
        if actual > policy.sessions_max() && policy.session_limit_action() == SessionLimitAction::Refuse {
            let message = "the principal has reached the session limit of the namespace's policy";
            let failure =
                Failure::new(Reason::TooManySessions, message).with_metadata("limit", policy.sessions_max());
            return Err(failure.with_metadata("actual", actual));
        }
        Ok(excess)
    }

    /// A failure must not fail the login, which has taken effect. The sessions then end when they are next checked.
    pub(crate) async fn evict_displaced_sessions(self, displaced: DisplacedSessions, deadline: Deadline) {
        let name = PrincipalName { namespace: &displaced.namespace, principal: &displaced.principal };
        let until = deadline.fraction(4, &*self.coordinator.env.clock);
        let evict = async {
            let mut excess = Vec::new();
            for entry in &displaced.entries {
                // It may have ended or changed its user since it was selected.
                let wait = until.remaining(&*self.coordinator.env.clock);
                excess.push((entry, self.check_entry(Some(name.principal), entry, wait).await?));
            }
            self.evict(name, excess, deadline).await
        };
        if let Err(failure) = evict.await {
            sojourn_base::debug!(reason = failure.reason().as_str(), "cannot evict a session after a login");
        }
    }

    /// Evicts the sessions beyond the limit, after concurrent logins or a lowered limit. Returns their keys.
    pub(in crate::coordinator) async fn enforce_session_limit(
        self,
        name: PrincipalName<'_>,
        deadline: Deadline,
    ) -> Result<Vec<Key>, Failure> {
        let effective = self.coordinator.policies().load_effective_policy(name.namespace).await?;
        let sessions_max = effective.policy.sessions_max();
        if sessions_max == 0 {
            return Ok(Vec::new());
        }
        let list = self.list_of(name);
        // Reading this first keeps an entry that is removed meanwhile from looking like one that is only in a shard.
        let global = self.load_principal(list, PrincipalDataToLoad::SessionList).await?;
        let mut listed = self.newest_first(&*Box::pin(self.load_reachable_list(list, deadline)).await?)?;
        let current = self.load_principal(list, PrincipalDataToLoad::SessionList).await?;
        let (evicted, removed) = if listed.len() > sessions_max {
            self.evict_excess(name, &mut listed, &effective, deadline).await?
        } else {
            Default::default()
        };
        // Reads check the limit against the global partition only.
        let is_only_in_shard =
            |it: &&SessionListEntry| global.entry(&it.key).is_none() && current.entry(&it.key).is_none();
        let kept = listed.iter().filter(is_only_in_shard).filter(|it| !removed.contains(&it.key));
        self.list_globally(list, kept.collect(), deadline).await?;
        Ok(evicted)
    }

    /// Returns the keys of the evicted sessions, and of all that have left the list.
    async fn evict_excess(
        self,
        name: PrincipalName<'_>,
        listed: &mut [SessionListEntry],
        effective: &EffectivePolicy,
        deadline: Deadline,
    ) -> Result<(Vec<Key>, BTreeSet<Key>), Failure> {
        rank_by_first_login(listed, effective);
        // When a partition heals, a list can arrive before its sessions, so a missing record proves nothing.
        // A restore, however, omits the sessions that have expired since the backup.
        let restored = self.load_restored_sessions(name, listed, deadline).await?;
        // A restore must not displace a login that this cluster has accepted.
        listed.sort_by_key(|entry| restored.contains(&entry.key));
        let classify = |key, state: &EntryState| match state {
            EntryState::Missing | EntryState::InFlight if restored.contains(&key) => Usage::Inactive,
            // The entry may also be that of a rejected login, which must not displace a valid session.
            EntryState::Missing | EntryState::InFlight => Usage::Uncounted,
            state => Usage::of(state),
        };
        let excess =
            self.find_excess(name, listed, effective.policy.sessions_max(), classify, deadline).await?;
        let removed = excess.iter().map(|(entry, _)| entry.key).collect();
        Ok((self.evict(name, excess, deadline).await?, removed))
    }

    /// Selects all but `kept_max` of `ranked`: first the sessions that are gone, then the inactive ones, and
    /// then the last.
    async fn find_excess<'a>(
        self,
        name: PrincipalName<'_>,
        ranked: &'a [SessionListEntry],
        kept_max: usize,
        classify: impl Fn(Key, &EntryState) -> Usage,
        deadline: Deadline,
    ) -> Result<Vec<Excess<'a>>, Failure> {
        let mut excess_count = ranked
            .len()
            .saturating_sub(kept_max + usize::from(sojourn_model::injected_bug!(SessionsMaxSparesOne)));
        // Leave most of the time for the request itself.
        let until = deadline.fraction(4, &*self.coordinator.env.clock);
        let mut checked: Vec<(usize, Excess<'a>)> = Vec::new();
        let mut gone_count = 0;
        // A renamed key is checked after its previous name, so a concurrent commit cannot make both look absent.
        let mut oldest_first: Vec<_> = ranked.iter().enumerate().rev().collect();
        oldest_first.sort_by_key(|(_, entry)| entry.login_ms);
        for (rank, entry) in oldest_first {
            if gone_count >= excess_count {
                break;
            }
            let state = self
                .check_entry(Some(name.principal), entry, until.remaining(&*self.coordinator.env.clock))
                .await?;
            let previous = previous_key(entry);
            // Until a rename commits, the session counts under its previous name. The commit may reach that name first.
            let is_pending_rename = previous.is_some()
                && matches!(state, EntryState::InFlight)
                && !checked.iter().any(|(_, (it, state))| Some(it.key) == previous && state.is_gone());
            if is_pending_rename || classify(entry.key, &state) == Usage::Uncounted {
                excess_count -= 1;
                continue;
            }
            if previous.is_some() && state.record().is_some() {
                let is_outdated =
                    |(_, (it, state)): &mut (_, Excess<'a>)| Some(it.key) == previous && !state.is_gone();
                excess_count -= checked.extract_if(.., is_outdated).count();
            }
            gone_count += usize::from(state.is_gone());
            checked.push((rank, (entry, state)));
        }
        checked.sort_by_key(|(rank, (entry, state))| (classify(entry.key, state), Reverse(*rank)));
        Ok(checked.into_iter().take(excess_count).map(|(_, excess)| excess).collect())
    }

    async fn evict(
        self,
        name: PrincipalName<'_>,
        excess: Vec<Excess<'_>>,
        deadline: Deadline,
    ) -> Result<Vec<Key>, Failure> {
        let mut evicted = Vec::new();
        for (entry, state) in &excess {
            if !state.is_gone() {
                self.coordinator
                    .endings()
                    .end_session_by_key(name, entry.key, state.record(), SESSION_LIMIT_REASON, deadline)
                    .await?;
                evicted.push(entry.key);
            }
        }
        self.remove_entries(
            self.list_of(name),
            excess.into_iter().map(|(entry, _)| entry).collect(),
            deadline,
        )
        .await;
        Ok(evicted)
    }
}
