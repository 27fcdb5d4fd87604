//! Tests of the Redis invariants, using handwritten request histories.

use super::i28_redis_deletes::RedisDeletes;
use super::i29_redis_values::RedisValues;
use super::i30_redis_atomicity::RedisAtomicity;
use super::i31_redis_local_first::RedisLocalFirst;
use super::testing::Run;
use super::*;
use crate::plan::redis::Command::{self, *};
use crate::plan::redis::{Family, Key};
use crate::plan::{Cut, Fault, NodeId};
use crate::record::RedisReply::{self, Array, Integer, Nil};
use crate::record::{LostDisk, NodeState, Phase, RedisRequest, Sample};

/// Runs all four Redis invariants, and reports the ID of the first one that fails.
struct All;

impl Invariant for All {
    fn id(&self) -> &'static str {
        "all"
    }

    fn check(&mut self, _: u64, _: &Happening, _: &Oracle) -> Result<(), String> {
        Ok(())
    }

    fn finish(&mut self, oracle: &Oracle) -> Result<(), String> {
        let all: [&mut dyn Invariant; 4] =
            [&mut RedisDeletes, &mut RedisValues, &mut RedisAtomicity, &mut RedisLocalFirst];
        all.into_iter().try_for_each(|one| one.finish(oracle).map_err(|_| one.id().to_owned()))
    }
}

const REGION_CUT: usize = 0;
const SPLIT: usize = 1;

/// Builds a history of requests on one key, in a cluster of three regions with three nodes each.
struct Script {
    run: Run<All>,
    key: Key,
    next_id: usize,
    region: usize,
    /// The connection for subsequent requests. If it is `None`, each request uses its own connection.
    connection: Option<usize>,
}

impl Script {
    fn new(family: Family) -> Self {
        let faults = [
            Fault::RegionCut { region: 0, cut: Cut::Drop },
            Fault::Partition { left: vec![NodeId(0)], cut: Cut::Drop },
        ];
        let key = Key { family, home: Some(0), number: 0 };
        Self { run: Run::new(All).faults(&faults), key, next_id: 0, region: 0, connection: None }
    }

    fn send(&mut self, command: Command) -> usize {
        let id = self.next_id;
        self.next_id += 1;
        let request = RedisRequest {
            id,
            pipeline: id,
            connection: self.connection.unwrap_or(100 + id),
            region: self.region,
            node: NodeId(3 * self.region as u16),
            key: self.key,
            command,
        };
        self.run.tell(Happening::RedisSent(request)).unwrap();
        id
    }

    fn answer(&mut self, id: usize, reply: RedisReply) -> &mut Self {
        self.run.tell(Happening::RedisAnswered { id, reply }).unwrap();
        self
    }

    fn ask(&mut self, command: Command, reply: RedisReply) -> &mut Self {
        let id = self.send(command);
        self.answer(id, reply)
    }

    fn set(&mut self) -> &mut Self {
        self.ask(Set(None), text("OK"))
    }

    fn overlap(&mut self, command: Command, first: RedisReply, second: RedisReply) -> &mut Self {
        let ids = [self.send(command), self.send(command)];
        self.answer(ids[0], first).answer(ids[1], second)
    }

    fn at(&mut self, region: usize) -> &mut Self {
        // Selecting a region before the first request makes the key one that all regions may write.
        self.key.home = self.key.home.filter(|_| self.next_id > 0);
        self.region = region;
        self
    }

    fn on(&mut self, connection: Option<usize>) -> &mut Self {
        self.connection = connection;
        self
    }

    fn then(&mut self, event: impl FnOnce(&mut Run<All>) -> &mut Run<All>) -> &mut Self {
        event(&mut self.run);
        self
    }

    fn finally(&mut self, reply: RedisReply) -> &mut Self {
        self.then(|run| run.phase(Phase::Comparison)).ask(Read, reply)
    }

    #[track_caller]
    fn passes(&mut self) {
        assert_eq!(self.run.finish(), Ok(()));
    }

    #[track_caller]
    fn breaks(&mut self, invariant: &str) {
        assert_eq!(self.run.finish(), Err(invariant.to_owned()));
    }
}

fn text(text: &str) -> RedisReply {
    RedisReply::Text(text.to_owned())
}

fn texts(items: &[&str]) -> RedisReply {
    Array(items.iter().map(|item| text(item)).collect())
}

fn failed() -> RedisReply {
    RedisReply::Failed("TRYAGAIN".to_owned())
}

fn string() -> Script {
    Script::new(Family::Text)
}

fn kill(run: &mut Run<All>) -> &mut Run<All> {
    run.crash(NodeId(0), LostDisk::Unsynced)
}

fn kill_all(run: &mut Run<All>) -> &mut Run<All> {
    kill(run).crash(NodeId(1), LostDisk::Unsynced).crash(NodeId(2), LostDisk::Unsynced)
}

#[test]
fn a_value_must_have_been_written() {
    string().set().ask(Read, text("0")).passes();
    string().set().ask(Read, text("7")).breaks("I29");
    string().set().ask(Read, Integer(0)).breaks("I29");
    string().set().ask(SetIfAbsent(None), Nil).ask(Read, text("1")).breaks("I29");
}

#[test]
fn a_region_reads_its_writes_across_a_kill_but_not_across_a_split() {
    string().set().set().then(kill).ask(Read, text("0")).breaks("I29");
    string().set().then(|run| run.state(NodeId(0), NodeState::Paused)).ask(Read, Nil).breaks("I29");
    string().set().then(|run| run.begin(REGION_CUT)).set().ask(Read, text("0")).breaks("I29");
    string().set().then(|run| run.begin(SPLIT)).set().ask(Read, text("0")).passes();
    string().set().set().at(1).ask(Read, text("0")).passes();
}

#[test]
fn a_failed_write_may_appear_at_any_later_time_or_never() {
    string().then(kill).ask(Set(None), failed()).set().ask(Read, text("1")).ask(Read, text("0")).passes();
    string().then(kill).set().ask(Delete, failed()).set().ask(Read, Nil).passes();
}

#[test]
fn only_a_write_that_was_not_synced_is_lost_with_all_replicas() {
    string().set().then(kill_all).finally(Nil).passes();
    string().set().then(|run| kill_all(run.after(2_000))).finally(Nil).breaks("I29");
    string().set().then(kill).at(1).finally(Nil).breaks("I29");
}

#[test]
fn a_key_expires_neither_early_nor_late() {
    let after = |ms, reply| {
        let mut script = string();
        script.ask(Set(Some(2_000)), text("OK")).then(|run| run.after(ms)).ask(Read, reply);
        script
    };
    after(1_000, Nil).breaks("I29");
    after(2_000, Nil).passes();
    after(2_000, text("0")).passes();
    after(3_000, text("0")).breaks("I29");
}

#[test]
fn regions_agree_on_the_last_writer() {
    string().at(0).set().at(1).set().finally(text("0")).passes();
    string().at(0).set().at(1).set().finally(text("0")).at(2).finally(text("1")).breaks("I29");
    string().at(0).set().then(|run| run.after(1_000)).at(1).set().finally(text("0")).breaks("I29");
}

#[test]
fn a_write_that_timed_out_may_land_between_two_final_reads() {
    string().then(kill).set().ask(Delete, failed()).finally(text("0")).finally(Nil).passes();
}

#[test]
fn hashes_merge_per_field() {
    let merged = |fields: &[&str]| {
        let mut script = Script::new(Family::Hash);
        script.at(0).ask(Put(0), Integer(1)).at(1).ask(Put(2), Integer(1)).finally(texts(fields));
        script
    };
    merged(&["2", "1", "0", "0"]).passes();
    merged(&["2", "1"]).breaks("I29");
}

#[test]
fn a_delete_beats_a_write_that_had_not_seen_it() {
    let cut = || {
        let mut script = string();
        script.at(0).set().then(|run| run.begin(REGION_CUT)).ask(Delete, Integer(1)).at(1);
        script
    };
    cut().set().finally(Nil).passes();
    cut().set().finally(text("2")).breaks("I28");
    cut().then(|run| run.end(REGION_CUT)).set().finally(text("2")).passes();
    cut().ask(Delete, Integer(1)).set().finally(text("3")).passes();
}

#[test]
fn only_the_logout_rules_discard_writes() {
    let reused = |family, reply| {
        let mut script = Script::new(family);
        script.set().ask(Delete, Integer(1)).set().ask(Read, reply);
        script
    };
    reused(Family::ExpressSession, Nil).passes();
    reused(Family::ExpressSession, text("2")).breaks("I28");
    reused(Family::PhpSession, Nil).breaks("I29");
    reused(Family::Text, Nil).breaks("I29");
}

#[test]
fn a_save_is_stale_if_its_connection_read_the_deleted_session() {
    let saved = |reply| {
        let mut script = Script::new(Family::PhpSession);
        script.set().on(Some(1)).ask(Read, text("0")).on(None).ask(Delete, Integer(1));
        script.on(Some(1)).set().on(None).ask(Read, reply);
        script
    };
    saved(Nil).passes();
    saved(text("3")).breaks("I28");
}

#[test]
fn a_token_or_a_lock_goes_to_one_client() {
    string().set().overlap(Take, text("0"), Nil).passes();
    string().set().overlap(Take, text("0"), text("0")).breaks("I30");
    let acquire = SetIfAbsent(Some(2_500));
    Script::new(Family::Lock).overlap(acquire, text("OK"), Nil).ask(Release(0), Integer(1)).passes();
    Script::new(Family::Lock).overlap(acquire, text("OK"), text("OK")).breaks("I30");
    Script::new(Family::Lock).then(|run| run.begin(SPLIT)).overlap(acquire, text("OK"), text("OK")).passes();
}

#[test]
fn a_counter_is_exact() {
    let counter = || Script::new(Family::Counter);
    counter().overlap(Increment, Integer(2), Integer(1)).finally(text("2")).passes();
    counter().overlap(Increment, Integer(1), Integer(1)).breaks("I30");
    counter().ask(Increment, Integer(2)).breaks("I30");
    counter().ask(Increment, Integer(1)).then(kill).ask(Read, Nil).breaks("I30");
    counter().then(kill).ask(Increment, failed()).ask(Increment, Integer(2)).passes();
}

#[test]
fn a_transfer_is_whole_unless_it_failed() {
    let pair = || Script::new(Family::Pair);
    let half = || Array(vec![text("0"), Nil]);
    let empty = || Array(vec![Nil, Nil]);
    let mut torn = pair();
    let transfer = torn.send(TransferInScript);
    torn.ask(Read, half()).answer(transfer, empty()).breaks("I30");
    pair().then(kill).ask(TransferInScript, failed()).ask(Read, half()).passes();
    pair().ask(Watch, empty()).ask(TransferInMulti, empty()).ask(Commit(0), Nil).passes();
    pair()
        .ask(Watch, empty())
        .ask(TransferInMulti, empty())
        .ask(Commit(0), texts(&["OK", "OK"]))
        .breaks("I29");
}

#[test]
fn only_reads_of_unknown_keys_may_depend_on_other_regions() {
    let cut = || {
        let mut script = string();
        script.then(|run| run.begin(REGION_CUT));
        script
    };
    cut().ask(Read, failed()).passes();
    cut().ask(Take, failed()).passes();
    cut().set().ask(Read, failed()).breaks("I31");
    cut().ask(Delete, failed()).breaks("I31");
    let mut slow = cut();
    let write = slow.send(Set(None));
    slow.then(|run| run.after(300)).answer(write, text("OK")).breaks("I31");
}

#[test]
fn a_region_may_depend_on_others_only_until_its_first_layout_serves() {
    let sampled = |script: &mut Script, is_rebalancing| {
        let sample = Sample { is_rebalancing, ..Sample::default() };
        script.run.tell(Happening::Sampled { node: NodeId(0), sample }).unwrap();
    };
    let mut bootstrapping = string();
    sampled(bootstrapping.then(|run| run.phase(Phase::Chaos)), true);
    bootstrapping.then(|run| run.after(4_000)).ask(Delete, failed()).passes();
    let mut settled = string();
    sampled(settled.then(|run| run.phase(Phase::Chaos)), false);
    sampled(&mut settled, true);
    settled.then(|run| run.after(4_000)).ask(Delete, failed()).breaks("I31");
}
