//! The slow path for Redis requests: reads or locks the keys, calls the handler, and commits its writes.
//!
//! The handler runs on the node that the client is connected to, so owners need to know nothing about Redis
//! commands. A single-key write first runs optimistically against the local replica, and is committed if the
//! owner has the same version. Multi-key requests and retries after a conflict first lock their keys at the
//! owners (two-phase locking), which makes them atomic across the region.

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
/// The maximum size of the records that one request holds in memory, in bytes. All large requests on a node
/// also share a budget of this size.
pub(super) const RECORD_BYTES_MAX: usize = 256 << 20;
/// The record bytes that a request may hold without using the shared memory budget. A single key always fits.
const SMALL_RECORD_BYTES: usize = 2 << 20;
/// The maximum number of times that a script is rerun because it used undeclared keys.
const ROUNDS_MAX: usize = 32;
/// The number of conflicts after which a request pauses between retries, so that a persistent conflict does
/// not occupy a core.
const IMMEDIATE_RETRIES: usize = 8;

/// The result of running a request's handler on its keys.
pub enum Decision {
    /// Commit these writes, each of which has the index of its key.
    Commit(Vec<(usize, KeyWrite)>),
    /// The handler needs these additional keys. It is called again with them appended to the list.
    Needs(Vec<Bytes>),
}

/// One key of a transaction, with its record and its owner.
pub(super) struct Slot {
    pub(super) name: Bytes,
    pub(super) key: Key,
    pub(super) resolution: Option<Resolution>,
    /// The encoded record. Empty if the key has no record.
    record: Bytes,
    owner: Owner,
}

/// The state of one slow-path request. Dropping it releases its locks.
struct Transaction<'a> {
    keys: &'a Arc<Keys>,
    namespace: Arc<str>,
    deadline: Deadline,
    id: u64,
    slots: Vec<Slot>,
    /// The owners and keys for which this transaction may hold locks. The locks are released on drop.
    locked: Vec<(Owner, Vec<Key>)>,
    /// This transaction's share of `KeyService::record_memory_budget`.
    memory: Vec<SemaphorePermit<'a>>,
}

impl Keys {
    /// Calls `handler` on the keys in `names`, which must be distinct, and commits its writes atomically.
    /// `handler` may be called several times, and only its last result is committed. `wait` is what an
    /// earlier fast-path attempt returned, if there was one.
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
        // The key is contended, so an optimistic commit would probably conflict.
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

    /// Reads a key's record from an up-to-date replica. Returns empty bytes if there is none.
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
        // Let the owner do the lookup, so that a write that follows this read finds the key there.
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

    /// Reads the keys, calls the handler and commits, retrying after conflicts and owner changes. Returns the
    /// method to count in the metrics.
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
            // Release the previous attempt's locks. The new attempt gets a new ID, so a delayed abort cannot
            // release its locks.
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
                // The locks are about to expire, so start over. A commit on several owners that has lost a
                // lock could be applied only in part.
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
            // Yield so that the request's timeout can fire even if this iteration never had to wait.
            tokio::task::yield_now().await;
        }
        Err(wire::malformed())
    }

    /// Reads the records of all keys, locking them if necessary. Returns when the first lock was requested,
    /// or `None` if an owner has changed.
    async fn read(&mut self, access: &mut KeyAccess, attempt: usize) -> Result<Option<Duration>, Failure> {
        let keys = self.keys;
        let mut is_current = true;
        for slot in &mut self.slots {
            let partition = keys.coordinator.engine.partition(&slot.key);
            slot.owner = keys.owner_of(partition, attempt);
            is_current &= keys.replication.region(keys.now()).may_read(partition, keys.now());
        }
        let takes_locks = access.locks_first || self.slots.len() > 1 || access.writes && !is_current;
        // Clear the flag, so that retries do not repeat the lookup.
        let looks_up = std::mem::take(&mut access.looks_up);
        let needs_lookup = looks_up && keys.may_need_lookup(&self.namespace).await?;
        if !takes_locks || needs_lookup {
            // With locks, the records are read again below, where they count against the memory budget.
            let keep = |record| if takes_locks { Bytes::new() } else { record };
            let read = |slot: &Slot| {
                keys.read_record(&self.namespace, slot.key, looks_up, self.deadline).map_ok(keep)
            };
            // Without locks there is at most one key, so overwriting `records` for each chunk loses nothing.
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
            // Register the locks before requesting them, so that they are released even if the request fails
            // or is canceled.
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

    /// Reserves enough of the shared memory budget to hold `bytes` of records in total.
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

    /// Groups the slot indexes by owner, in the global lock order: by the owner's replica ID, and then by
    /// key.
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

    /// Redirects the slots whose content may be in another record, because of format 5 or a rotated ID
    /// secret. Returns whether the keys must be read again.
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

    /// Builds the handler's view of a key, including the result of any legacy record search.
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
        // Authorize every write before sending any, so that a denied write leaves all keys unchanged.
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
        // After a conflict or an owner change, nothing was written. The retry creates its own audit entries.
        if !matches!(outcome, Ok(Response::Conflict | Response::NotOwner)) {
            let failed = outcome.as_ref().err().map(|failure| failure.reason().as_str());
            entries.into_iter().for_each(|entry| permit.caller().ended(Some(entry), failed));
        }
        outcome
    }

    /// Splits the writes into one commit request per owner, or several if an owner's writes do not fit into
    /// one message.
    fn split(&self, mut writes: BTreeMap<usize, KeyWrite>) -> Vec<(Owner, Request, Vec<String>)> {
        let mut chunks = Vec::new();
        for (owner, indexes) in self.by_owner() {
            let mut bytes = 0;
            let is_same_chunk = |index: &usize, _: &usize| {
                bytes += writes.get(index).map_or(0, write_bytes);
                let has_room = owner == Owner::Here || bytes < MESSAGE_BYTES;
                // Reset the byte count when a new chunk starts.
                bytes *= usize::from(has_room);
                has_room
            };
            chunks.extend(indexes.chunk_by(is_same_chunk).map(|chunk| (owner, chunk.to_vec())));
        }
        // With several parts, one may be applied while another is rejected, so the transaction can no longer
        // restart.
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

    /// Commits one part of a multi-part transaction. If the owner rejects it, sends each write separately to
    /// its key's current owner, which checks the version.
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

    /// Releases all locks without waiting for a response. A lock whose release message is lost expires on its
    /// own.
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
    /// Returns whether a read command may have to query other replicas.
    async fn may_need_lookup(&self, namespace: &str) -> Result<bool, Failure> {
        let level = self.coordinator.key_policy(namespace).await?.read_level();
        Ok(level != sojourn_replication::Consistency::LocalOne
            || self.replication.region(self.now()).has_other_regions())
    }
}

/// Estimates the encoded size of a write, in bytes.
fn write_bytes(write: &KeyWrite) -> usize {
    let changes = &write.changes;
    let set = changes.set_attributes.iter().map(|(name, value)| name.len() + value.bytes.len());
    let removed = changes.remove_attributes.iter().map(|name| name.len());
    let members =
        changes.change_sets.iter().flat_map(|set| set.add.iter().chain(&set.remove)).map(Bytes::len);
    64 + set.chain(removed).chain(members).map(|bytes| bytes + 8).sum::<usize>()
}
