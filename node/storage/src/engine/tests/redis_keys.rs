//! Tests concurrent writes to one Redis key in different regions.

use sojourn_base::env::{Rng, SharedRng};
use sojourn_model::command::{
    NewRedisKeyProperties, RedisKeyAction, RedisKeyCreationCause, RedisKeyWrite, SetMemberChanges, TtlChange,
};
use sojourn_model::internal::carry_over::recreate_as_rewrite;

use sojourn_model::session::retention::UNLIMITED_TIMEOUT_MS;
use sojourn_model::session::{AuthState, RedisKeyGeneration, ReplicaId, SessionValidity};

use super::*;

pub(super) const DAY_MS: u64 = 86_400_000;
/// The time after `START_MS` at which the garbage collection horizon advances.
const BOUNDARY_MS: u64 = 30 * DAY_MS - START_MS % (30 * DAY_MS);

pub(super) struct Region {
    pub(super) node: TestNode,
    pub(super) engine: Arc<Engine>,
}

pub(super) fn field(name: &str, value: &str) -> Changes {
    set_attribute(name, value).changes().unwrap().clone()
}

fn creation(ttl_ms: u64) -> RedisKeyAction {
    RedisKeyAction::CreateOrReplace(NewRedisKeyProperties {
        namespace: "web".into(),
        creation_cause: RedisKeyCreationCause::WriteToAbsentKey,
        idle_timeout_ms: ttl_ms,
        absolute_timeout_ms: UNLIMITED_TIMEOUT_MS,
        redis_after_delete_rule_code: 1,
    })
}

impl Region {
    pub(super) fn new(id: u16) -> Self {
        let mut node = TestNode::new(id);
        node.config.verify_excerpts = true;
        Self { engine: node.open(), node }
    }

    pub(super) fn at(&self, after_ms: u64) -> &Self {
        self.node.clock.0.store(START_MS + after_ms, Ordering::Relaxed);
        self
    }

    fn now_ms(&self) -> u64 {
        self.node.clock.0.load(Ordering::Relaxed)
    }

    pub(super) async fn state(&self) -> Option<Session> {
        let record = self.engine.read(key(1)).await.unwrap()?;
        Some(Session::decode(&record.state, &DecodeLimits::default()).unwrap())
    }

    async fn write(&self, action: RedisKeyAction, changes: Changes, ttl_change: TtlChange) {
        let observed_generation =
            self.state().await.map_or(RedisKeyGeneration::NONE, |it| it.birth.redis_key_generation);
        let write = RedisKeyWrite { action, observed_generation, now_ms: self.now_ms(), changes, ttl_change };
        let command = Command::WriteRedisKey(write);
        let options = ExecuteOptions::default();
        self.engine.try_write_redis_key(key(1), &command, &options).unwrap().unwrap();
    }

    pub(super) async fn set(&self, changes: Changes, ttl_ms: u64) {
        if self.state().await.is_some_and(|it| it.liveness(self.now_ms()) == SessionValidity::Live) {
            self.write(RedisKeyAction::Update, changes, TtlChange::Set(ttl_ms)).await;
        } else {
            self.write(creation(ttl_ms), changes, TtlChange::Keep).await;
        }
    }

    pub(super) async fn delete(&self) {
        let action = RedisKeyAction::Delete { namespace: "web".into(), allows_recreating_key: true };
        self.write(action, Changes::default(), TtlChange::Keep).await;
    }

    pub(super) async fn receive_log(&self, from: &Self) -> AppliedEntries {
        self.engine.apply_remote_entries(all_log_entries(&from.engine).await).await.unwrap()
    }

    pub(super) async fn receive_transfer(&self, from: &Self) {
        let records = from.engine.scan(Partition(0), None, 9).await.unwrap();
        let coverage = partition_coverage(from.engine.version_vector_for_peers(Partition(0)));
        self.engine.merge_peer_records(Partition(0), records, coverage).await.unwrap();
    }

    async fn fields(&self) -> Vec<String> {
        let state = self.state().await.unwrap();
        let attributes = state.body().into_iter().flat_map(|body| &body.attributes);
        attributes.filter(|(_, it)| it.value().is_some()).map(|(name, _)| name.to_string()).collect()
    }
}

/// Delivers all entries in a random order, until the regions have the same record.
async fn heal(regions: &[Region], rng: &SharedRng) {
    let now_ms = regions.iter().map(Region::now_ms).max().unwrap();
    let mut has_news = true;
    while std::mem::take(&mut has_news) {
        let mut entries = Vec::new();
        for region in regions {
            entries.extend(all_log_entries(&region.at(now_ms - START_MS).engine).await);
        }
        for region in regions {
            entries.sort_by_cached_key(|_| rng.with(|rng| rng.random_range(0..u32::MAX)));
            let applied = region.engine.apply_remote_entries(entries.clone()).await.unwrap();
            assert_eq!(applied.refused, []);
            has_news |= !applied.new.is_empty();
        }
    }
    for region in regions {
        assert_eq!(region.state().await, regions[0].state().await);
    }
}

#[tokio::test(start_paused = true)]
async fn last_set_wins_with_its_ttl_unless_a_delete_was_concurrent() {
    for seed in 0..100 {
        let rng = SharedRng::from_seed(seed);
        let pick = |count: usize| rng.with(|rng| rng.random_range(0..count));
        let regions = [1, 2, 3].map(Region::new);
        let mut now_ms = [0, BOUNDARY_MS - 400][pick(2)];
        let mut ttl_ms = 0;
        for _ in 0..=pick(8) {
            now_ms += 100;
            let [writer, source] = [pick(3), pick(3)].map(|index| regions[index].at(now_ms));
            if pick(3) == 0 {
                writer.receive_log(source).await;
            }
            ttl_ms = [50, 50, 250, DAY_MS, UNLIMITED_TIMEOUT_MS][pick(5)];
            writer.set(field("value", &now_ms.to_string()), ttl_ms).await;
        }
        let is_deleted = pick(5) == 0;
        if is_deleted {
            regions[0].at(now_ms + 1).delete().await;
            regions[1].at(now_ms + 500).set(field("value", "stale"), DAY_MS).await;
        }
        heal(&regions, &rng).await;
        let expected = (!is_deleted).then(|| Bytes::from(now_ms.to_string()));
        assert_eq!(read_attribute(&regions[0].engine, 1, "value").await, expected, "seed {seed}");
        let state = regions[0].state().await.unwrap();
        if let Some(body) = state.body() {
            assert_eq!(
                (body.last_seen_ms, state.idle_timeout_ms()),
                (START_MS + now_ms, ttl_ms),
                "seed {seed}"
            );
        }
    }
}

#[tokio::test(start_paused = true)]
async fn hashes_created_on_both_sides_of_the_horizon_merge() {
    for seed in 0..8 {
        let regions = [1, 2].map(Region::new);
        regions[0].at(BOUNDARY_MS - 1).set(field("a", ""), DAY_MS).await;
        regions[1].at(BOUNDARY_MS).set(field("b", ""), DAY_MS).await;
        regions[1].set(field("c", ""), DAY_MS).await;
        heal(&regions, &SharedRng::from_seed(seed)).await;
        assert_eq!(regions[0].fields().await, ["a", "b", "c"]);
    }
}

/// Displaces the record in `eu` with a write from `us` that overtakes the creation of its generation.
async fn displace_record(eu: &Region, us: &Region) {
    eu.at(BOUNDARY_MS - 1).set(field("a", ""), DAY_MS).await;
    us.at(BOUNDARY_MS).set(field("b", ""), DAY_MS).await;
    us.set(field("c", ""), DAY_MS).await;
    let overtaking = all_log_entries(&us.engine).await.split_off(1);
    eu.engine.apply_remote_entries(overtaking).await.unwrap();
    assert_eq!(eu.fields().await, ["c"]);
}

fn count_stored_displaced_records(engine: &Engine) -> usize {
    engine.shared.store.scan(crate::store::Tree::Partitions, &[0xff], &[0xff; 3], 9).unwrap().len()
}

#[tokio::test(start_paused = true)]
async fn copy_that_waits_to_be_carried_over_survives_a_restart() {
    for has_checkpoint in [true, false] {
        let [eu, us] = [1, 2].map(Region::new);
        displace_record(&eu, &us).await;
        let log = &eu.engine.shared.log;
        log.wait_until_synced(log.newest_block_number().unwrap()).await.unwrap();
        if has_checkpoint {
            eu.engine.persist().await.unwrap();
        }
        let eu = Region { engine: eu.node.crash_and_reopen(eu.engine), node: eu.node };
        eu.receive_log(&us).await;
        assert_eq!(eu.fields().await, ["a", "b", "c"], "checkpoint: {has_checkpoint}");
        eu.engine.persist().await.unwrap();
        assert_eq!(count_stored_displaced_records(&eu.engine), 0);
    }
}

#[tokio::test(start_paused = true)]
async fn displaced_record_is_deleted_from_disk_with_its_partition() {
    let [eu, us] = [1, 2].map(Region::new);
    displace_record(&eu, &us).await;
    eu.engine.persist().await.unwrap();
    for (released, remaining) in [(Partition(1), 1), (Partition(0), 0)] {
        eu.engine.delete_reassigned_partitions(vec![released]);
        super::release::wait_for_cleanup(&eu.engine).await;
        assert_eq!(count_stored_displaced_records(&eu.engine), remaining, "{released:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn pruning_keeps_concurrent_writes_and_removals() {
    let removal = |name: &str| Changes { remove_attributes: vec![name.into()], ..Changes::default() };
    let regions = [1, 2].map(Region::new);
    let [eu, us] = &regions;
    eu.set(field("removed", ""), DAY_MS).await;
    us.receive_log(eu).await;
    us.set(field("added", ""), DAY_MS).await;
    us.set(removal("removed"), DAY_MS).await;
    for name in (0..70).map(|number| number.to_string()) {
        eu.set(field(&name, ""), DAY_MS).await;
        eu.set(removal(&name), DAY_MS).await;
    }
    heal(&regions, &SharedRng::from_seed(1)).await;
    assert_eq!(eu.fields().await, ["added"]);
    assert!(eu.state().await.unwrap().body().unwrap().attributes.len() < 10);
}

#[tokio::test(start_paused = true)]
async fn outdated_copy_is_not_carried_over() {
    for ending in ["expired", "flushed", "deleted", "previous format"] {
        let [eu, us] = [1, 2].map(Region::new);
        eu.set(field("old", ""), UNLIMITED_TIMEOUT_MS).await;
        us.receive_log(&eu).await;
        match ending {
            "expired" => eu.at(1).set(Changes::default(), 0).await,
            "deleted" => eu.at(1).delete().await,
            _ => {}
        }
        // By then, the horizon hides that there was a delete.
        let later_ms = BOUNDARY_MS + 60 * DAY_MS;
        eu.engine.shutdown().await;
        let eu = Region { engine: eu.node.open(), node: eu.node };
        eu.at(later_ms).write(creation(1), field("first", ""), TtlChange::Keep).await;
        eu.at(later_ms + 1).set(field("new", ""), DAY_MS).await;
        if ending != "expired" {
            us.at(later_ms + 2).set(field("stale", ""), DAY_MS).await;
        }
        let mut state = eu.state().await.unwrap();
        // Data format 7 did not record a key's predecessor.
        if let (sojourn_model::session::SessionState::Live(body), "previous format") =
            (&mut state.root, ending)
        {
            body.sets.clear();
        }
        let coverage = partition_coverage(eu.engine.version_vector_for_peers(Partition(0)));
        us.at(later_ms + 2)
            .engine
            .merge_peer_records(Partition(0), vec![(key(1), state.encode())], coverage)
            .await
            .unwrap();
        assert_eq!(us.fields().await, ["new"], "{ending}");
    }
}

#[tokio::test(start_paused = true)]
async fn login_is_carried_over_only_if_it_is_later_than_the_new_generation() {
    for (login_ms, fields, discarded) in
        [(BOUNDARY_MS - 1, &["eu"][..], 1), (BOUNDARY_MS + 1, &["cart", "eu", "us"], 0)]
    {
        let regions = [1, 2].map(Region::new);
        let [eu, us] = &regions;
        let login = AuthState { principal: "ada".into(), level: 1, ..AuthState::default() };
        us.at(BOUNDARY_MS - 2).set(field("cart", ""), DAY_MS).await;
        us.at(login_ms).set(Changes { set_auth: Some(login), ..field("us", "") }, DAY_MS).await;
        eu.at(BOUNDARY_MS).set(field("eu", ""), DAY_MS).await;
        heal(&regions, &SharedRng::from_seed(1)).await;
        assert_eq!(eu.fields().await, fields);
        assert_eq!(us.engine.foreign_write_count(), discarded);
        let state = eu.state().await.unwrap();
        assert!(state.complete);
        assert_eq!(state.body().unwrap().auth.is_empty(), discarded == 1);
    }
}

#[tokio::test(start_paused = true)]
async fn tombstone_is_kept_for_an_absent_replica() {
    let [present, absent] = [1, 2].map(Region::new);
    present.set(field("value", ""), UNLIMITED_TIMEOUT_MS).await;
    run_command(&present.engine, 2, create_command()).await.unwrap();
    absent.receive_log(&present).await;
    present.delete().await;
    trust_clock(&present.at(120 * DAY_MS).engine);
    let sweep = async |allowed_days: u64| {
        present.engine.maintenance().allow_tombstone_collection_until(START_MS + allowed_days * DAY_MS);
        present.engine.shared.sweep_expired_records(Partition(0), u64::MAX).await.unwrap();
    };
    sweep(1).await;
    assert!(present.engine.read(key(2)).await.unwrap().is_none(), "a fixed deadline needs no other replica");
    present.receive_transfer(&absent).await;
    assert!(present.state().await.unwrap().has_ended());
    sweep(121).await;
    assert_eq!(present.state().await, None);
}

#[tokio::test(start_paused = true)]
async fn key_that_was_flushed_and_has_expired_is_not_carried_over() {
    let regions = [1, 2].map(Region::new);
    let [eu, us] = &regions;
    eu.set(field("old", ""), 10).await;
    us.receive_log(eu).await;
    us.at(5).set(field("concurrent", ""), DAY_MS).await;
    let recreation = RedisKeyWrite {
        action: creation(DAY_MS),
        observed_generation: eu.state().await.unwrap().birth.redis_key_generation,
        now_ms: eu.at(20).now_ms(),
        changes: field("new", ""),
        ttl_change: TtlChange::Keep,
    };
    let command = Command::WriteRedisKey(recreate_as_rewrite(&recreation).unwrap());
    eu.engine.try_write_redis_key(key(1), &command, &ExecuteOptions::default()).unwrap().unwrap();
    heal(&regions, &SharedRng::from_seed(1)).await;
    assert_eq!(eu.fields().await, ["new"]);
    assert_eq!(regions.map(|region| region.engine.abandoned_carry_over_count()), [1, 0]);
}

#[tokio::test(start_paused = true)]
async fn late_delete_of_an_evicted_node_erases_no_later_write() {
    for seed in 0..40 {
        let case = ["deleted", "recreated", "other region", "logged in", "not written"][seed % 5];
        let nodes = [1, 2, 3].map(Region::new);
        let [evicted, owner, replica] = &nodes;
        let login = AuthState { principal: "ada".into(), level: 1, ..AuthState::default() };
        evicted
            .set(
                Changes { set_auth: (case == "logged in").then_some(login), ..field("value", "first") },
                DAY_MS,
            )
            .await;
        for member in [owner, replica] {
            member.receive_log(evicted).await;
            let absent = ReplicaId(if case == "other region" { 4 } else { 1 });
            member.engine.set_serving_majority([2, 3].map(ReplicaId).into(), [absent].into(), true);
        }
        evicted.at(10).delete().await;
        if case == "recreated" {
            evicted.set(field("value", "unacknowledged"), DAY_MS).await;
        }
        if case != "not written" {
            owner.at(20).set(field("value", "second"), DAY_MS).await;
            replica.at(20).receive_log(owner).await;
            replica.receive_log(evicted).await;
            owner.at(30).set(field("value", "third"), DAY_MS).await;
        }
        heal(&nodes, &SharedRng::from_seed(seed as u64)).await;
        let expected = matches!(case, "deleted" | "recreated").then(|| Bytes::from("third"));
        assert_eq!(read_attribute(&owner.engine, 1, "value").await, expected, "{case}, seed {seed}");
    }
}

#[tokio::test(start_paused = true)]
async fn late_delete_loses_to_later_writes_without_a_later_timestamp() {
    let member = SetMemberChanges { name: "members".into(), add: vec!["new".into()], remove: Vec::new() };
    for changes in [field("value", "second"), Changes { change_sets: vec![member], ..Changes::default() }] {
        for (deleted_at_ms, minority_may_serve, is_kept) in
            [(400, true, true), (9_000, false, true), (9_000, true, false)]
        {
            let nodes = [1, 2].map(Region::new);
            let [evicted, owner] = &nodes;
            evicted.set(field("value", "first"), DAY_MS).await;
            owner.receive_log(evicted).await;
            owner.engine.set_serving_majority(
                [2, 3].map(ReplicaId).into(),
                [ReplicaId(1)].into(),
                minority_may_serve,
            );
            evicted.at(deleted_at_ms).delete().await;
            owner.at(20).write(RedisKeyAction::Update, changes.clone(), TtlChange::Keep).await;
            let written = owner.at(deleted_at_ms).state().await.unwrap();
            heal(&nodes, &SharedRng::from_seed(1)).await;
            assert_eq!(
                evicted.state().await.unwrap().body(),
                written.body().filter(|_| is_kept),
                "{deleted_at_ms}"
            );
        }
    }
}

#[tokio::test]
async fn write_changes_nothing_once_its_lease_has_expired() {
    let eu = Region::new(1);
    let command = Command::WriteRedisKey(RedisKeyWrite {
        action: creation(DAY_MS),
        observed_generation: RedisKeyGeneration::NONE,
        now_ms: START_MS,
        changes: field("count", "1"),
        ttl_change: TtlChange::Keep,
    });
    let options = ExecuteOptions::default();
    assert!(eu.at(300).state().await.is_none());
    for (lease_ms, seq) in [(300, None), (301, Some(1))] {
        let expires_at = Duration::from_millis(START_MS + lease_ms);
        let logged = eu.engine.try_write_redis_key_under_lease(key(1), &command, &options, expires_at);
        assert_eq!(logged.unwrap().map(|logged| logged.dot.seq), seq);
        assert_eq!(eu.state().await.is_some(), seq.is_some());
    }
}
