//! Runs a request that has to wait: reads or locks its keys, calls its function, and commits the writes.
//!
//! The function runs at the node of the client, so owners need to know nothing about Redis commands. A write of one key
//! first runs against this node's replica and is committed if the owner has the same version. Everything else takes
//! locks at the owners before it runs (two-phase locking), which makes it atomic across the region.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::TryFutureExt;
use futures::future::{join_all, try_join_all};
use sojourn_base::env::Rng;
use sojourn_base::status::{Failure, Reason};
use sojourn_base::telemetry::Method;
use sojourn_model::command::KeyWrite;
use sojourn_model::session::{Generation, Key, SessionView};
use sojourn_replication::{MESSAGE_BYTES, Owner};
use tokio::sync::SemaphorePermit;

use super::legacy::Resolution;
use super::locks::LOCK_TIME;
use super::owner::{Commit, Operation, Request, Response, partly_applied};
use super::record::version;
use super::write::method_of;
use super::{Context, KeyAccess, KeyLimits, KeyStatus, Keys, Opened, Wait, name, wire};
use crate::access::Role;
use crate::coordinator::{Deadline, KeyPolicy};
use crate::service::Permit;

const KEYS_MAX: usize = 65_536;
/// The records that one request holds in memory, and that all large requests of a node hold together.
pub(super) const RECORD_BYTES_MAX: usize = 256 << 20;
/// A request that holds more is large. One key never is.
const SMALL_RECORD_BYTES: usize = 2 << 20;
/// How often a script may discover further keys.
const ROUNDS_MAX: usize = 32;
/// After so many conflicts a request pauses between tries, so that a conflict that persists does not occupy a core.
const IMMEDIATE_RETRIES: usize = 8;

/// What a function makes of its keys.
pub enum Decision {
    /// The writes, each with the index of its key.
    Commit(Vec<(usize, KeyWrite)>),
    /// It uses further keys. It is called again, with these after the others.
    Needs(Vec<Bytes>),
}

/// One key of a request.
pub(super) struct Slot {
    pub(super) name: Bytes,
    pub(super) key: Key,
    pub(super) resolution: Option<Resolution>,
    /// Empty if there is none.
    record: Bytes,
    owner: Owner,
}

struct Transaction<'a> {
    keys: &'a Arc<Keys>,
    namespace: Arc<str>,
    deadline: Deadline,
    id: u64,
    slots: Vec<Slot>,
    /// Where locks may be held. They are released on drop.
    locked: Vec<(Owner, Vec<Key>)>,
    /// Its share of `Keys::record_memory`.
    memory: Vec<SemaphorePermit<'a>>,
}

impl Keys {
    /// Calls `run` with the keys of these distinct names, and commits its writes atomically. `run` may be called several
    /// times, and only its last call counts. `wait` is the outcome of an earlier attempt.
    pub async fn execute(
        self: &Arc<Self>,
        permit: &Permit<'_>,
        names: Vec<Bytes>,
        mut access: KeyAccess,
        wait: Option<Wait>,
        run: impl FnMut(Vec<(&[u8], Opened<'_>)>, &Context<'_>) -> Decision + Send,
    ) -> Result<(), Failure> {
        permit.require(Role::Read)?;
        let began = self.now();
        access.locks_first |= wait == Some(Wait::Lock);
        let execute = async {
            let _limit = permit.caller().enter()?;
            let transact = |deadline| async move {
                let namespace = permit.namespace().into();
                let mut transaction = Transaction {
                    keys: self,
                    namespace,
                    deadline,
                    id: 0,
                    slots: Vec::new(),
                    locked: Vec::new(),
                    memory: Vec::new(),
                };
                transaction.add(names)?;
                transaction.run(permit, access, run).await
            };
            self.coordinator.admitted(None, transact).await
        };
        let executed = execute.await;
        let counters = &self.coordinator.counters;
        let method = *executed.as_ref().unwrap_or(if access.writes { &Method::Update } else { &Method::Get });
        counters.durations().add(method, executed.is_ok(), self.now().saturating_sub(began));
        match &executed {
            Ok(Method::Get) => counters.add_reads(1),
            Ok(_) => counters.add_write(),
            Err(failure) => counters.add_error(failure.reason().as_str()),
        }
        executed.map(drop)
    }

    /// The record of a key from a current replica; empty if there is none.
    pub(super) async fn read_record(
        &self,
        namespace: &Arc<str>,
        key: Key,
        looks_up: bool,
        deadline: Deadline,
    ) -> Result<Bytes, Failure> {
        let partition = self.coordinator.engine.partition(&key);
        let operation = Operation::Read { transaction: 0, is_lookup: looks_up };
        let request = Request { namespace: namespace.clone(), keys: vec![key], operation };
        // The owner does the lookup, so that a write that follows this read finds the key.
        let is_unknown = self.coordinator.engine.try_inspect(key, |record| record.is_none()) == Some(true);
        let prefers_owner = looks_up && is_unknown && self.replication.region(self.now()).has_other_regions();
        match self.read_anywhere(partition, &request, prefers_owner, deadline).await? {
            Response::Records(mut records) => records.pop().ok_or_else(wire::malformed),
            _ => Err(wire::malformed()),
        }
    }
}

impl Transaction<'_> {
    fn add(&mut self, names: Vec<Bytes>) -> Result<(), Failure> {
        if self.slots.len() + names.len() > KEYS_MAX {
            return Err(Failure::new(
                Reason::LimitExceeded,
                format!("a command may use at most {KEYS_MAX} keys"),
            ));
        }
        let slot = |name: Bytes| {
            let key = self.keys.locate(&self.namespace, &name);
            Slot { name, key, resolution: None, record: Bytes::new(), owner: Owner::Nobody }
        };
        self.slots.extend(names.into_iter().map(slot).collect::<Vec<_>>());
        Ok(())
    }

    async fn run(
        &mut self,
        permit: &Permit<'_>,
        mut access: KeyAccess,
        mut run: impl FnMut(Vec<(&[u8], Opened<'_>)>, &Context<'_>) -> Decision + Send,
    ) -> Result<Method, Failure> {
        let keys = self.keys;
        let has_generations = access.writes && keys.enable_generations(self.deadline).await?;
        let mut rounds = 0;
        let mut conflicts = 0;
        for attempt in 0.. {
            self.abort();
            self.id = keys.coordinator.env.rng.with(|rng| rng.random_range(1..=u64::MAX));
            let Some(locked_at) = self.read(&mut access, attempt).await? else {
                self.abort();
                keys.pause(self.deadline).await?;
                continue;
            };
            let policy = keys.coordinator.key_policy(&self.namespace).await?;
            let now_ms = keys.coordinator.engine.trusted_wall_ms()?;
            let statuses = self.judge(&policy, now_ms).await?;
            if self.resolve(&statuses, &policy, access, has_generations).await? {
                continue;
            }
            let may_miss_keys = keys.replication.region(keys.now()).may_miss_keys();
            let context =
                Context { namespace: &self.namespace, now_ms, limits: KeyLimits::of(&policy), may_miss_keys };
            let opened = self
                .slots
                .iter()
                .zip(statuses)
                .map(|(slot, status)| Ok((&*slot.name, self.open(slot, status, has_generations)?)));
            match run(opened.collect::<Result<_, Failure>>()?, &context) {
                Decision::Needs(_) if rounds >= ROUNDS_MAX => {
                    let message = format!(
                        "a script may be rerun at most {ROUNDS_MAX} times to discover undeclared keys; pass \
                         them in KEYS"
                    );
                    return Err(Failure::new(Reason::LimitExceeded, message));
                }
                Decision::Needs(names) => {
                    rounds += 1;
                    self.add(names)?;
                }
                Decision::Commit(_) if !access.writes => return Ok(Method::Get),
                // A commit at several owners must find all its locks, or it would be applied in part.
                Decision::Commit(_)
                    if self.locked.len() > 1 && keys.now() > locked_at + LOCK_TIME * 3 / 4 => {}
                Decision::Commit(writes) => {
                    let method = writes.first().map_or(Method::Get, |(_, write)| method_of(write));
                    match self.commit(permit, writes).await? {
                        Response::Done => return Ok(method),
                        Response::NotOwner => keys.pause(self.deadline).await?,
                        _ if conflicts >= IMMEDIATE_RETRIES => keys.pause(self.deadline).await?,
                        _ => {
                            conflicts += 1;
                            access.locks_first = true;
                        }
                    }
                }
            }
            // Nothing else lets the timeout of the request fire if all of this ran without a wait.
            tokio::task::yield_now().await;
        }
        Err(wire::malformed())
    }

    /// Reads all records, and returns when the first lock was requested. `None`: an owner has changed.
    async fn read(&mut self, access: &mut KeyAccess, attempt: usize) -> Result<Option<Duration>, Failure> {
        let keys = self.keys;
        let mut is_current = true;
        for slot in &mut self.slots {
            let partition = keys.coordinator.engine.partition(&slot.key);
            slot.owner = keys.owner_of(partition, attempt);
            is_current &= keys.replication.region(keys.now()).may_read(partition, keys.now());
        }
        let takes_locks = access.locks_first || self.slots.len() > 1 || access.writes && !is_current;
        let looks_up = std::mem::take(&mut access.looks_up);
        let needs_lookup = looks_up && keys.may_need_lookup(&self.namespace).await?;
        if !takes_locks || needs_lookup {
            // With locks the records are read again below, where their memory is accounted for.
            let keep = |record| if takes_locks { Bytes::new() } else { record };
            let read = |slot: &Slot| {
                keys.read_record(&self.namespace, slot.key, looks_up, self.deadline).map_ok(keep)
            };
            let mut records = Vec::new();
            for slots in self.slots.chunks(256) {
                records = try_join_all(slots.iter().map(read)).await?;
            }
            if !takes_locks {
                self.slots.iter_mut().zip(records).for_each(|(slot, record)| slot.record = record);
                return Ok(Some(keys.now()));
            }
        }
        let locked_at = keys.now();
        let mut bytes = 0;
        for (owner, indexes) in self.by_owner() {
            self.locked.push((owner, indexes.iter().map(|index| self.slots[*index].key).collect()));
            let mut left = &indexes[..];
            while !left.is_empty() {
                let operation = Operation::Read { transaction: self.id, is_lookup: false };
                let response = keys.send(owner, self.request(left, operation), &[], self.deadline).await?;
                let Response::Records(records) = response else { return Ok(None) };
                let (read, rest) = left.split_at_checked(records.len().max(1)).ok_or_else(wire::malformed)?;
                for (index, record) in read.iter().zip(records) {
                    bytes += record.len();
                    self.slots[*index].record = record;
                }
                self.reserve_memory(bytes)?;
                left = rest;
            }
        }
        Ok(Some(locked_at))
    }

    /// Accounts for holding `bytes` of records in total.
    fn reserve_memory(&mut self, bytes: usize) -> Result<(), Failure> {
        if bytes > RECORD_BYTES_MAX {
            let message =
                format!("the keys in one command may contain at most {RECORD_BYTES_MAX} bytes in total");
            return Err(Failure::new(Reason::LimitExceeded, message));
        }
        let reserved: usize = self.memory.iter().map(SemaphorePermit::num_permits).sum();
        let missing = bytes.saturating_sub(SMALL_RECORD_BYTES + reserved);
        if missing > 0 {
            let overloaded =
                |_| Failure::new(Reason::Overloaded, "too many large commands are running on this node");
            self.memory.push(self.keys.record_memory.try_acquire_many(missing as u32).map_err(overloaded)?);
        }
        Ok(())
    }

    /// The indexes of the slots in the global order of locks: by owner, then by key.
    fn by_owner(&self) -> Vec<(Owner, Vec<usize>)> {
        let mut groups = BTreeMap::new();
        for (index, slot) in self.slots.iter().enumerate() {
            let replica = match slot.owner {
                Owner::Here => Some(self.keys.coordinator.router.own()),
                Owner::Peer(replica) | Owner::Outdated(replica) => Some(replica),
                Owner::Nobody => None,
            };
            groups.entry(replica).or_insert_with(|| (slot.owner, Vec::new())).1.push(index);
        }
        let mut groups: Vec<_> = groups.into_values().collect();
        groups.iter_mut().for_each(|(_, indexes)| indexes.sort_by_key(|index| self.slots[*index].key));
        groups
    }

    fn request(&self, indexes: &[usize], operation: Operation) -> Request {
        let keys = indexes.iter().map(|index| self.slots[*index].key).collect();
        Request { namespace: self.namespace.clone(), keys, operation }
    }

    async fn judge(&self, policy: &KeyPolicy, now_ms: u64) -> Result<Vec<KeyStatus>, Failure> {
        let mut statuses = Vec::with_capacity(self.slots.len());
        for slot in &self.slots {
            statuses.push(match slot.record.is_empty() {
                true => KeyStatus::Unknown,
                false => self.keys.coordinator.judge_key(slot.key, &slot.record, policy, now_ms).await?,
            });
        }
        Ok(statuses)
    }

    /// Redirects the slots whose content may be in another record. Returns whether they must be read again.
    async fn resolve(
        &mut self,
        statuses: &[KeyStatus],
        policy: &KeyPolicy,
        access: KeyAccess,
        has_generations: bool,
    ) -> Result<bool, Failure> {
        let mut unresolved = Vec::new();
        for (index, (slot, status)) in self.slots.iter().zip(statuses).enumerate() {
            let is_needed = match (status, &slot.resolution) {
                (KeyStatus::Unknown, resolution) => {
                    resolution.is_none() && !self.keys.id_secrets.others.is_empty()
                }
                (_, Some(resolution)) if resolution.version == version(&slot.record) => false,
                (status, _) => self.open_record(slot, *status)?.may_have_later_life(),
            };
            unresolved.extend(is_needed.then_some(index));
        }
        if unresolved.is_empty() {
            return Ok(false);
        }
        self.abort();
        for index in unresolved {
            let slot = &mut self.slots[index];
            let is_home_usable = has_generations || !access.writes;
            self.keys.resolve(&self.namespace, slot, policy, is_home_usable, self.deadline).await?;
        }
        Ok(true)
    }

    fn open_record<'r>(&self, slot: &'r Slot, status: KeyStatus) -> Result<Opened<'r>, Failure> {
        if slot.record.is_empty() {
            return Ok(Opened::unknown());
        }
        let mut view = SessionView::open(&slot.record, &self.keys.coordinator.decode_limits)?;
        let principal = view.take_login()?.map_or("", |auth| auth.principal);
        Ok(Opened::new(&slot.record, view, status, principal))
    }

    fn open<'r>(
        &self,
        slot: &'r Slot,
        status: KeyStatus,
        has_generations: bool,
    ) -> Result<Opened<'r>, Failure> {
        let mut opened = self.open_record(slot, status)?;
        let life = slot.resolution.as_ref().map_or(0, |resolution| resolution.life);
        opened.is_reusable = opened.generation != Generation::NONE || has_generations && life == 0;
        if let Some(resolution) = slot.resolution.as_ref().filter(|it| it.version == version(&slot.record)) {
            opened.status = resolution.last_end.unwrap_or(opened.status);
            opened.must_end_ms = resolution.must_end_ms;
        }
        Ok(opened)
    }

    async fn commit(
        &mut self,
        permit: &Permit<'_>,
        writes: Vec<(usize, KeyWrite)>,
    ) -> Result<Response, Failure> {
        let mut entries = Vec::new();
        for (index, write) in &writes {
            entries.extend(self.keys.authorize(permit, self.slots[*index].key, write)?);
        }
        let mut parts = self.split(writes.into_iter().collect());
        let outcome = match parts.pop() {
            None => Ok(Response::Done),
            Some((owner, request, ids)) if parts.is_empty() => {
                self.keys.send(owner, request, &ids, self.deadline).await
            }
            Some(last) => {
                let outcomes =
                    join_all(parts.into_iter().chain([last]).map(|part| self.commit_decided(part))).await;
                outcomes.into_iter().collect::<Result<(), Failure>>().map(|()| Response::Done)
            }
        };
        if matches!(outcome, Ok(Response::Done)) {
            // The commits have released the locks.
            self.locked.clear();
        }
        if !matches!(outcome, Ok(Response::Conflict | Response::NotOwner)) {
            let failed = outcome.as_ref().err().map(|failure| failure.reason().as_str());
            entries.into_iter().for_each(|entry| permit.caller().ended(Some(entry), failed));
        }
        outcome
    }

    /// One commit for each owner, or several if its writes do not fit into one message.
    fn split(&self, mut writes: BTreeMap<usize, KeyWrite>) -> Vec<(Owner, Request, Vec<String>)> {
        let mut chunks = Vec::new();
        for (owner, indexes) in self.by_owner() {
            let mut bytes = 0;
            let is_same_chunk = |index: &usize, _: &usize| {
                bytes += writes.get(index).map_or(0, write_bytes);
                let has_room = owner == Owner::Here || bytes < MESSAGE_BYTES;
                bytes *= usize::from(has_room);
                has_room
            };
            chunks.extend(indexes.chunk_by(is_same_chunk).map(|chunk| (owner, chunk.to_vec())));
        }
        let is_decided = chunks.len() > 1;
        let part = |(owner, indexes): (Owner, Vec<usize>)| {
            let slots = || indexes.iter().map(|index| &self.slots[*index]);
            let versions = slots().map(|slot| version(&slot.record)).collect();
            let taken =
                indexes.iter().enumerate().filter_map(|(at, index)| Some((at, writes.remove(index)?)));
            let commit = Commit { transaction: self.id, versions, writes: taken.collect(), is_decided };
            let id = |slot: &Slot| {
                name::id_of_life(&slot.name, slot.resolution.as_ref().map_or(0, |it| it.life)).into_owned()
            };
            let ids =
                if matches!(owner, Owner::Outdated(_)) { slots().map(id).collect() } else { Vec::new() };
            (owner, self.request(&indexes, Operation::Commit(commit)), ids)
        };
        chunks.into_iter().map(part).collect()
    }

    /// Commits one part of several. If its owner has changed, each key goes to its new owner, which compares the version.
    async fn commit_decided(
        &self,
        (owner, request, ids): (Owner, Request, Vec<String>),
    ) -> Result<(), Failure> {
        let keys = self.keys;
        let response = keys.send(owner, request.clone(), &ids, self.deadline).await?;
        let (Response::NotOwner | Response::Conflict, Operation::Commit(commit)) =
            (response, request.operation)
        else {
            return Ok(());
        };
        for (at, write) in commit.writes {
            let key = request.keys[at];
            let versions = vec![commit.versions[at]];
            let commit =
                Commit { transaction: self.id, versions, writes: vec![(0, write)], is_decided: true };
            let single = Request {
                namespace: self.namespace.clone(),
                keys: vec![key],
                operation: Operation::Commit(commit),
            };
            for attempt in 0.. {
                let owner = keys.owner_of(keys.coordinator.engine.partition(&key), attempt);
                match keys
                    .send(owner, single.clone(), ids.get(at..).unwrap_or_default(), self.deadline)
                    .await?
                {
                    Response::Done => break,
                    Response::NotOwner => keys.pause(self.deadline).await.map_err(|_| partly_applied())?,
                    _ => return Err(partly_applied()),
                }
            }
        }
        Ok(())
    }

    /// Releases all locks without waiting. Those that this does not reach expire.
    fn abort(&mut self) {
        for (owner, keys) in self.locked.drain(..) {
            match owner {
                Owner::Here => self.keys.locks.release(&keys, self.id),
                Owner::Peer(_) => {
                    let request = Request {
                        namespace: self.namespace.clone(),
                        keys,
                        operation: Operation::Abort { transaction: self.id },
                    };
                    let service = self.keys.clone();
                    let release =
                        async move { drop(service.send(owner, request, &[], service.deadline()).await) };
                    self.keys.coordinator.env.spawn.spawn("keys.abort", Box::pin(release));
                }
                Owner::Outdated(_) | Owner::Nobody => {}
            }
        }
    }
}

impl Drop for Transaction<'_> {
    fn drop(&mut self) {
        self.abort();
    }
}

impl Keys {
    /// Whether a read command may have to ask other replicas.
    async fn may_need_lookup(&self, namespace: &str) -> Result<bool, Failure> {
        let level = self.coordinator.key_policy(namespace).await?.read_level();
        Ok(level != sojourn_replication::Consistency::LocalOne
            || self.replication.region(self.now()).has_other_regions())
    }
}

/// About the size of a write in a message.
fn write_bytes(write: &KeyWrite) -> usize {
    let changes = &write.changes;
    let set = changes.set_attributes.iter().map(|(name, value)| name.len() + value.bytes.len());
    let removed = changes.remove_attributes.iter().map(|name| name.len());
    let members =
        changes.change_sets.iter().flat_map(|set| set.add.iter().chain(&set.remove)).map(Bytes::len);
    64 + set.chain(removed).chain(members).map(|bytes| bytes + 8).sum::<usize>()
}
