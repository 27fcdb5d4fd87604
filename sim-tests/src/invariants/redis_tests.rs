//! Tests of the Redis invariants, using handwritten request histories.

use super::g7_one_bad_node::OneBadNodeInvariant;
use super::i28_redis_deletes::RedisDeleteInvariant;
use super::i29_redis_values::RedisValueInvariant;
use super::i30_redis_atomicity::RedisAtomicityInvariant;
use super::i31_redis_local_first::RedisRegionIndependenceInvariant;
use super::testing::TestRun;
use super::*;
use crate::internal::plan::redis::WorkloadCommand::{self, *};
use crate::internal::plan::redis::{KeyKind, WorkloadKey};
use crate::internal::plan::{Fault, MinorityPolicy, NetworkPartitionMode, NodeId, SimulationDetailLevel};
use crate::internal::record::RedisReply::{self, Array, Integer, Nil};
use crate::internal::record::{DiskLoss, NodeSample, NodeState, RecordedSimulationPhase, RedisRequest};

/// Runs all Redis invariants, and reports the ID of the first one that fails.
#[derive(Default)]
struct AllRedisInvariants(OneBadNodeInvariant);

impl Invariant for AllRedisInvariants {
    fn id(&self) -> &'static str {
        "all"
    }

    fn check_event(&mut self, at_us: u64, event: &RunEvent, oracle: &Oracle) -> Result<(), String> {
        self.0.check_event(at_us, event, oracle)
    }

    fn check_end_of_run(&mut self, oracle: &Oracle) -> Result<(), String> {
        let invariants: [&mut dyn Invariant; 5] = [
            &mut self.0,
            &mut RedisDeleteInvariant,
            &mut RedisValueInvariant,
            &mut RedisAtomicityInvariant,
            &mut RedisRegionIndependenceInvariant,
        ];
        invariants.into_iter().try_for_each(|invariant| {
            invariant.check_end_of_run(oracle).map_err(|_| invariant.id().to_owned())
        })
    }
}

const ISOLATE_REGION: usize = 0;
const SPLIT_REGION: usize = 1;

/// Builds a history of requests on one key, in a cluster of three regions with three nodes each.
struct HistoryBuilder {
    run: TestRun<AllRedisInvariants>,
    key: WorkloadKey,
    next_id: usize,
    region: usize,
    /// The connection for subsequent requests. If it is `None`, each request uses its own connection.
    connection: Option<usize>,
}

impl HistoryBuilder {
    fn new(kind: KeyKind) -> Self {
        let faults = [
            Fault::RegionCut { region: 0, cut: NetworkPartitionMode::Drop },
            Fault::Partition { left: vec![NodeId(0)], cut: NetworkPartitionMode::Drop },
        ];
        let key = WorkloadKey { kind, sole_writer_region: Some(0), number_within_kind: 0 };
        Self {
            run: TestRun::new(AllRedisInvariants::default()).with_faults(&faults),
            key,
            next_id: 0,
            region: 0,
            connection: None,
        }
    }

    fn send(&mut self, command: WorkloadCommand) -> usize {
        let id = self.next_id;
        self.next_id += 1;
        let request = RedisRequest {
            id,
            pipeline_first_request_id: id,
            connection_id: self.connection.unwrap_or(100 + id),
            region_index: self.region,
            node: NodeId(3 * self.region as u16),
            key: self.key,
            command,
        };
        self.run.record(RunEvent::RedisRequestSent(request)).unwrap();
        id
    }

    fn complete(&mut self, id: usize, reply: RedisReply) -> &mut Self {
        self.run.record(RunEvent::RedisRequestCompleted { id, reply }).unwrap();
        self
    }

    fn execute(&mut self, command: WorkloadCommand, reply: RedisReply) -> &mut Self {
        let id = self.send(command);
        self.complete(id, reply)
    }

    fn set(&mut self) -> &mut Self {
        self.execute(Set(None), text_reply("OK"))
    }

    fn execute_concurrently(
        &mut self,
        command: WorkloadCommand,
        first: RedisReply,
        second: RedisReply,
    ) -> &mut Self {
        let ids = [self.send(command), self.send(command)];
        self.complete(ids[0], first).complete(ids[1], second)
    }

    fn in_region(&mut self, region: usize) -> &mut Self {
        // Selecting a region before the first request makes the key one that all regions may write.
        self.key.sole_writer_region = self.key.sole_writer_region.filter(|_| self.next_id > 0);
        self.region = region;
        self
    }

    fn on_connection(&mut self, connection: Option<usize>) -> &mut Self {
        self.connection = connection;
        self
    }

    fn apply(
        &mut self,
        event: impl FnOnce(&mut TestRun<AllRedisInvariants>) -> &mut TestRun<AllRedisInvariants>,
    ) -> &mut Self {
        event(&mut self.run);
        self
    }

    fn final_read(&mut self, reply: RedisReply) -> &mut Self {
        self.apply(|run| run.enter_phase(RecordedSimulationPhase::ReplicaComparison)).execute(Read, reply)
    }

    #[track_caller]
    fn assert_passes(&mut self) {
        assert_eq!(self.run.finish(), Ok(()));
    }

    #[track_caller]
    fn assert_violates(&mut self, invariant: &str) {
        assert_eq!(self.run.finish(), Err(invariant.to_owned()));
    }
}

fn text_reply(text: &str) -> RedisReply {
    RedisReply::Text(text.to_owned())
}

fn text_array_reply(items: &[&str]) -> RedisReply {
    Array(items.iter().map(|item| text_reply(item)).collect())
}

fn error_reply() -> RedisReply {
    RedisReply::ErrorOrNoReply("TRYAGAIN".to_owned())
}

fn string_key_history() -> HistoryBuilder {
    HistoryBuilder::new(KeyKind::Text)
}

fn crash_first_node(run: &mut TestRun<AllRedisInvariants>) -> &mut TestRun<AllRedisInvariants> {
    run.crash_and_restart(NodeId(0), DiskLoss::UnsyncedWrites)
}

fn crash_first_region(run: &mut TestRun<AllRedisInvariants>) -> &mut TestRun<AllRedisInvariants> {
    crash_first_node(run)
        .crash_and_restart(NodeId(1), DiskLoss::UnsyncedWrites)
        .crash_and_restart(NodeId(2), DiskLoss::UnsyncedWrites)
}

#[test]
fn rejects_value_that_no_request_wrote() {
    string_key_history().set().execute(Read, text_reply("0")).assert_passes();
    string_key_history().set().execute(Read, text_reply("7")).assert_violates("I29");
    string_key_history().set().execute(Read, Integer(0)).assert_violates("I29");
    string_key_history()
        .set()
        .execute(SetIfAbsent(None), Nil)
        .execute(Read, text_reply("1"))
        .assert_violates("I29");
}

#[test]
fn read_your_writes_must_survive_crash_but_not_partition_within_region() {
    string_key_history()
        .set()
        .set()
        .apply(crash_first_node)
        .execute(Read, text_reply("0"))
        .assert_violates("I29");
    string_key_history()
        .set()
        .apply(|run| run.set_node_state(NodeId(0), NodeState::Paused))
        .execute(Read, Nil)
        .assert_violates("I29");
    string_key_history()
        .set()
        .apply(|run| run.start_fault(ISOLATE_REGION))
        .set()
        .execute(Read, text_reply("0"))
        .assert_violates("I29");
    string_key_history()
        .set()
        .apply(|run| run.start_fault(SPLIT_REGION))
        .set()
        .execute(Read, text_reply("0"))
        .assert_passes();
    string_key_history().set().set().in_region(1).execute(Read, text_reply("0")).assert_passes();
}

#[test]
fn failed_write_may_take_effect_later_or_never() {
    string_key_history()
        .apply(crash_first_node)
        .execute(Set(None), error_reply())
        .set()
        .execute(Read, text_reply("1"))
        .execute(Read, text_reply("0"))
        .assert_passes();
    string_key_history()
        .apply(crash_first_node)
        .set()
        .execute(Delete, error_reply())
        .set()
        .execute(Read, Nil)
        .assert_passes();
}

#[test]
fn write_may_be_lost_only_if_all_replicas_crash_before_sync() {
    string_key_history().set().apply(crash_first_region).final_read(Nil).assert_passes();
    string_key_history()
        .set()
        .apply(|run| crash_first_region(run.advance_ms(2_000)))
        .final_read(Nil)
        .assert_violates("I29");
    string_key_history().set().apply(crash_first_node).in_region(1).final_read(Nil).assert_violates("I29");
}

#[test]
fn key_must_expire_neither_early_nor_late() {
    let read_after = |ms, reply| {
        let mut script = string_key_history();
        script
            .execute(Set(Some(2_000)), text_reply("OK"))
            .apply(|run| run.advance_ms(ms))
            .execute(Read, reply);
        script
    };
    read_after(1_000, Nil).assert_violates("I29");
    read_after(2_000, Nil).assert_passes();
    read_after(2_000, text_reply("0")).assert_passes();
    read_after(3_000, text_reply("0")).assert_violates("I29");
}

#[test]
fn regions_agree_on_the_last_writer() {
    string_key_history().in_region(0).set().in_region(1).set().final_read(text_reply("0")).assert_passes();
    string_key_history()
        .in_region(0)
        .set()
        .in_region(1)
        .set()
        .final_read(text_reply("0"))
        .in_region(2)
        .final_read(text_reply("1"))
        .assert_violates("I29");
    string_key_history()
        .in_region(0)
        .set()
        .apply(|run| run.advance_ms(1_000))
        .in_region(1)
        .set()
        .final_read(text_reply("0"))
        .assert_violates("I29");
}

#[test]
fn timed_out_write_may_apply_between_final_reads() {
    string_key_history()
        .apply(crash_first_node)
        .set()
        .execute(Delete, error_reply())
        .final_read(text_reply("0"))
        .final_read(Nil)
        .assert_passes();
}

#[test]
fn hashes_merge_per_field() {
    let merged = |fields: &[&str]| {
        let mut script = HistoryBuilder::new(KeyKind::Hash);
        script
            .in_region(0)
            .execute(PutFieldOrMember(0), Integer(1))
            .in_region(1)
            .execute(PutFieldOrMember(2), Integer(1))
            .final_read(text_array_reply(fields));
        script
    };
    merged(&["2", "1", "0", "0"]).assert_passes();
    merged(&["2", "1"]).assert_violates("I29");
}

#[test]
fn delete_wins_over_concurrent_write() {
    let partitioned = || {
        let mut script = string_key_history();
        script
            .in_region(0)
            .set()
            .apply(|run| run.start_fault(ISOLATE_REGION))
            .execute(Delete, Integer(1))
            .in_region(1);
        script
    };
    partitioned().set().final_read(Nil).assert_passes();
    partitioned().set().final_read(text_reply("2")).assert_violates("I28");
    partitioned()
        .apply(|run| run.end_fault(ISOLATE_REGION))
        .set()
        .final_read(text_reply("2"))
        .assert_passes();
    partitioned().execute(Delete, Integer(1)).set().final_read(text_reply("3")).assert_passes();
}

#[test]
fn only_the_logout_rules_discard_writes() {
    let reused = |kind, reply| {
        let mut script = HistoryBuilder::new(kind);
        script.set().execute(Delete, Integer(1)).set().execute(Read, reply);
        script
    };
    reused(KeyKind::ExpressSession, Nil).assert_passes();
    reused(KeyKind::ExpressSession, text_reply("2")).assert_violates("I28");
    reused(KeyKind::PhpSession, Nil).assert_violates("I29");
    reused(KeyKind::Text, Nil).assert_violates("I29");
}

#[test]
fn write_is_stale_if_its_connection_read_session_before_delete() {
    let saved = |reply| {
        let mut script = HistoryBuilder::new(KeyKind::PhpSession);
        script
            .set()
            .on_connection(Some(1))
            .execute(Read, text_reply("0"))
            .on_connection(None)
            .execute(Delete, Integer(1));
        script.on_connection(Some(1)).set().on_connection(None).execute(Read, reply);
        script
    };
    saved(Nil).assert_passes();
    saved(text_reply("3")).assert_violates("I28");
}

#[test]
fn only_one_client_may_win_getdel_or_lock() {
    string_key_history().set().execute_concurrently(GetDel, text_reply("0"), Nil).assert_passes();
    string_key_history()
        .set()
        .execute_concurrently(GetDel, text_reply("0"), text_reply("0"))
        .assert_violates("I30");
    let acquire = SetIfAbsent(Some(2_500));
    HistoryBuilder::new(KeyKind::Lock)
        .execute_concurrently(acquire, text_reply("OK"), Nil)
        .execute(ReleaseLock(0), Integer(1))
        .assert_passes();
    HistoryBuilder::new(KeyKind::Lock)
        .execute_concurrently(acquire, text_reply("OK"), text_reply("OK"))
        .assert_violates("I30");
    HistoryBuilder::new(KeyKind::Lock)
        .apply(|run| run.start_fault(SPLIT_REGION))
        .execute_concurrently(acquire, text_reply("OK"), text_reply("OK"))
        .assert_passes();
}

#[test]
fn counter_must_be_exact() {
    let counter = || HistoryBuilder::new(KeyKind::Counter);
    counter()
        .execute_concurrently(Increment, Integer(2), Integer(1))
        .final_read(text_reply("2"))
        .assert_passes();
    counter().execute_concurrently(Increment, Integer(1), Integer(1)).assert_violates("I30");
    counter().execute(Increment, Integer(2)).assert_violates("I30");
    counter()
        .execute(Increment, Integer(1))
        .apply(crash_first_node)
        .execute(Read, Nil)
        .assert_violates("I30");
    counter()
        .apply(crash_first_node)
        .execute(Increment, error_reply())
        .execute(Increment, Integer(2))
        .assert_passes();
}

#[test]
fn transfer_must_be_atomic_even_if_it_failed() {
    let pair = || HistoryBuilder::new(KeyKind::AtomicKeyPair);
    let half = || Array(vec![text_reply("0"), Nil]);
    let empty = || Array(vec![Nil, Nil]);
    let mut torn = pair();
    let transfer = torn.send(SetTwoKeysInScript);
    torn.execute(Read, half()).complete(transfer, empty()).assert_violates("I30");
    pair()
        .apply(crash_first_node)
        .execute(SetTwoKeysInScript, error_reply())
        .execute(Read, half())
        .assert_violates("I30");
    let mut polled = pair();
    let transfer = polled.send(SetTwoKeysInScript);
    polled.execute(WorkloadCommand::ReadOneOfTwoKeys(0), text_reply("0"));
    polled
        .execute(WorkloadCommand::ReadOneOfTwoKeys(1), Nil)
        .complete(transfer, empty())
        .assert_violates("I30");
    pair()
        .execute(WatchAndReadTwoKeys, empty())
        .execute(SetTwoKeysInTransaction, empty())
        .execute(CommitTwoWatchedKeys(0), Nil)
        .assert_passes();
    pair()
        .execute(WatchAndReadTwoKeys, empty())
        .execute(SetTwoKeysInTransaction, empty())
        .execute(CommitTwoWatchedKeys(0), text_array_reply(&["OK", "OK"]))
        .assert_violates("I29");
}

#[test]
fn interrupted_rename_must_leave_one_name() {
    let renamed = |names: [RedisReply; 2]| {
        let mut history = HistoryBuilder::new(KeyKind::RenamedKey);
        history.set().apply(crash_first_node).execute(WorkloadCommand::Rename(0), error_reply());
        history.execute(Read, Array(names.into()));
        history
    };
    renamed([text_reply("0"), Nil]).assert_passes();
    renamed([Nil, text_reply("0")]).assert_passes();
    renamed([text_reply("0"), text_reply("0")]).assert_violates("I30");
    renamed([Nil, Nil]).assert_violates("I30");
}

#[test]
fn only_reads_of_unknown_keys_may_depend_on_other_regions() {
    let isolated = || {
        let mut script = string_key_history();
        script.apply(|run| run.start_fault(ISOLATE_REGION));
        script
    };
    isolated().execute(Read, error_reply()).assert_passes();
    isolated().execute(GetDel, error_reply()).assert_passes();
    isolated().set().execute(Read, error_reply()).assert_violates("I31");
    isolated().execute(Delete, error_reply()).assert_violates("I31");
    let mut slow = isolated();
    let write = slow.send(Set(None));
    slow.apply(|run| run.advance_ms(300)).complete(write, text_reply("OK")).assert_violates("I31");
}

/// Returns a history in which two clients get the same counter value under `faults`.
fn lost_increment(minority: MinorityPolicy, node_count: u16, faults: &[Fault]) -> HistoryBuilder {
    let mut history = HistoryBuilder::new(KeyKind::Counter);
    history.run = history.run.with_faults(faults).modify_plan(|plan| {
        plan.shape.minority = minority;
        plan.shape.regions[0].initial_node_count = node_count;
    });
    for index in 0..faults.len() {
        history.run.start_fault(index);
    }
    history.execute_concurrently(Increment, Integer(1), Integer(1));
    history
}

#[test]
fn only_a_serving_minority_excuses_a_network_partition() {
    let isolation = [Fault::Partition { left: vec![NodeId(0)], cut: NetworkPartitionMode::Drop }];
    lost_increment(MinorityPolicy::Stop, 3, &isolation).assert_violates("I30");
    lost_increment(MinorityPolicy::Serve, 3, &isolation).assert_passes();
    lost_increment(MinorityPolicy::Stop, 2, &isolation).assert_passes();
}

#[test]
fn third_node_must_prevent_a_split_brain_unless_it_joins_during_one() {
    enum Step {
        Split,
        Heal,
        Join,
        SplitAgain,
    }
    use Step::*;

    let lost_increment_after = |node_count, steps: &[Step]| {
        let split = Fault::Partition { left: vec![NodeId(0)], cut: NetworkPartitionMode::Drop };
        let mut history = HistoryBuilder::new(KeyKind::Counter);
        history.run = history.run.with_faults(&[split.clone(), split]).modify_plan(|plan| {
            plan.shape.minority = MinorityPolicy::Stop;
            plan.shape.regions[0].initial_node_count = node_count;
        });
        for step in steps {
            let run = history.run.advance_ms(11_000);
            match step {
                Split => _ = run.start_fault(0),
                Heal => _ = run.end_fault(0),
                Join => run.record(RunEvent::NodeAdded { node: NodeId(9), region_index: 0 }).unwrap(),
                SplitAgain => _ = run.start_fault(1),
            }
        }
        history.run.advance_ms(11_000);
        history.execute_concurrently(Increment, Integer(1), Integer(1));
        history
    };
    lost_increment_after(2, &[Split, Join]).assert_passes();
    lost_increment_after(2, &[Split, Join, SplitAgain, Heal]).assert_passes();
    lost_increment_after(2, &[Join, Split]).assert_violates("I30");
    lost_increment_after(2, &[Split, Join, Heal, SplitAgain]).assert_violates("I30");
    lost_increment_after(3, &[Split, Join]).assert_violates("I30");
}

#[test]
fn faults_that_leave_no_minority_excuse_nothing() {
    let node = NodeId(0);
    for fault in [
        Fault::Loss { permille: 250 },
        Fault::ClockStep { node, by_ms: 300 },
        Fault::ClockStep { node, by_ms: 3_600_000 },
        Fault::SlowLink { node, by_ms: 350 },
        Fault::SlowDisk { node, by_ms: 500 },
        Fault::OneWay { from: node, to: NodeId(1) },
    ] {
        lost_increment(MinorityPolicy::Serve, 3, &[fault]).assert_violates("I30");
    }
}

#[test]
fn unready_node_does_not_excuse_itself() {
    string_key_history()
        .apply(|run| run.set_node_state(NodeId(0), NodeState::Unready))
        .execute(Delete, error_reply())
        .assert_violates("I31");
}

/// Returns a history in which `nodes` have had slow links for `ms` milliseconds. Requests go to node 0.
fn with_slow_links(nodes: &[u16], ms: u64) -> HistoryBuilder {
    let faults: Vec<_> =
        nodes.iter().map(|node| Fault::SlowLink { node: NodeId(*node), by_ms: 350 }).collect();
    let mut history = string_key_history();
    history.run =
        history.run.with_faults(&faults).modify_plan(|plan| plan.level = SimulationDetailLevel::FullStack);
    for index in 0..faults.len() {
        history.run.start_fault(index).observe_fault(index);
    }
    history.run.advance_ms(ms);
    history
}

#[test]
fn neighbors_of_one_bad_node_must_serve_after_two_seconds() {
    with_slow_links(&[1], 2_100).execute(Delete, error_reply()).assert_violates("G7");
    with_slow_links(&[1], 1_900).execute(Delete, error_reply()).assert_passes();
    with_slow_links(&[0], 2_100).execute(Delete, error_reply()).assert_passes();
    with_slow_links(&[1, 2], 2_100).execute(Delete, error_reply()).assert_passes();
    let mut rejected = with_slow_links(&[1], 2_100);
    let event =
        RunEvent::NodeFailedToServe { node: NodeId(0), asked_at_us: 2_100_000, failure: String::new() };
    rejected.run.record(event).unwrap();
    rejected.assert_violates("G7");
}

#[test]
fn only_a_current_and_intolerable_fault_shows_which_end_of_a_cut_link_is_bad() {
    let failed_request = |other_end, by_ms, is_still_slow: bool| {
        let node = NodeId(1);
        let faults = [Fault::SlowLink { node, by_ms }, Fault::OneWay { from: node, to: NodeId(other_end) }];
        let mut history = string_key_history();
        history.run = history
            .run
            .with_faults(&faults)
            .modify_plan(|plan| plan.level = SimulationDetailLevel::FullStack);
        history.run.start_fault(0).observe_fault(0).start_fault(1).observe_fault(1).advance_ms(300);
        if !is_still_slow {
            history.run.end_fault(0);
        }
        history.run.advance_ms(2_100);
        history.execute(Delete, error_reply());
        history
    };
    failed_request(0, 350, false).assert_passes();
    failed_request(0, 50, true).assert_passes();
    failed_request(0, 350, true).assert_violates("G7");
    failed_request(2, 50, false).assert_violates("G7");
}

#[test]
fn only_an_end_of_the_latest_cut_link_may_still_be_returning() {
    let failed_request = |other_ends: [u16; 2]| {
        let faults = other_ends.map(|to| Fault::OneWay { from: NodeId(1), to: NodeId(to) });
        let mut history = string_key_history();
        history.run = history
            .run
            .with_faults(&faults)
            .modify_plan(|plan| plan.level = SimulationDetailLevel::FullStack);
        for index in 0..faults.len() {
            history.run.start_fault(index).observe_fault(index).advance_ms(2_100);
            history.run.end_fault(index);
            history.run.advance_ms(300);
        }
        history.execute(Delete, error_reply());
        history
    };
    failed_request([2, 0]).assert_passes();
    failed_request([0, 2]).assert_violates("G7");
}

#[test]
fn only_the_bad_node_becomes_unready() {
    let sampled = |node, state, ms| {
        let mut history = with_slow_links(&[1], ms);
        let event = RunEvent::NodeStateSampled { node, sample: NodeSample::default() };
        history.run.set_node_state(node, state).record(event).unwrap();
        history
    };
    sampled(NodeId(1), NodeState::Up, 1_900).assert_passes();
    sampled(NodeId(1), NodeState::Up, 2_100).assert_violates("G7");
    sampled(NodeId(1), NodeState::Unready, 2_100).assert_passes();
    sampled(NodeId(0), NodeState::Up, 2_100).assert_passes();
    sampled(NodeId(0), NodeState::Unready, 2_100).assert_violates("G7");
}

#[test]
fn slow_node_may_stay_ready_only_while_it_returns_from_serving_alone() {
    let node = NodeId(1);
    let ready_after = |minority, cut: &Fault, ms| {
        let mut history = string_key_history();
        let faults = [Fault::SlowLink { node, by_ms: 600 }, cut.clone()];
        history.run = history.run.with_faults(&faults).modify_plan(|plan| {
            plan.level = SimulationDetailLevel::FullStack;
            plan.shape.minority = minority;
        });
        history
            .run
            .start_fault(0)
            .observe_fault(0)
            .start_fault(1)
            .advance_ms(5_000)
            .end_fault(1)
            .advance_ms(ms);
        let event = RunEvent::NodeStateSampled { node, sample: NodeSample::default() };
        history.run.set_node_state(node, NodeState::Up).record(event).unwrap();
        history
    };
    let isolation = Fault::Partition { left: vec![node], cut: NetworkPartitionMode::Drop };
    ready_after(MinorityPolicy::Serve, &isolation, 4_000).assert_passes();
    ready_after(MinorityPolicy::Serve, &isolation, 11_000).assert_violates("G7");
    ready_after(MinorityPolicy::Stop, &isolation, 4_000).assert_violates("G7");
    ready_after(MinorityPolicy::Serve, &Fault::OneWay { from: node, to: NodeId(0) }, 4_000)
        .assert_violates("G7");
}
