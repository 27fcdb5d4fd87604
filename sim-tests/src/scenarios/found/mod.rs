//! Regression tests: shrunk plans that once violated an invariant.
//!
//! To add one, save the plan with `sojourn-sim shrink SEED -o sim-tests/src/scenarios/found/NAME.json`. Then
//! add an entry to [`REGRESSIONS`] that names the plan and describes the bug.

use super::{PlanSource, Scenario};
use crate::internal::plan::SimulationDetailLevel;

/// A regression test that replays a simulation that once violated an invariant. It stores the scenario, the
/// random seed, and whether to simulate the full server or only the core logic.
#[derive(Clone, Copy, Debug)]
pub struct RegressionTest {
    /// The scenario that reproduces the bug: its name, its description and its stored simulation plan.
    pub scenario: Scenario,
    /// The seed of the run that failed.
    pub seed: u64,
    /// Whether the run that failed simulated only the core logic or whole nodes.
    pub simulation_level: SimulationDetailLevel,
}

impl RegressionTest {
    /// Creates a regression test from a plan in JSON format.
    #[must_use]
    pub const fn from_json(
        name: &'static str,
        description: &'static str,
        (seed, simulation_level): (u64, SimulationDetailLevel),
        json: &'static str,
    ) -> Self {
        Self {
            scenario: Scenario { name, description, plan_source: PlanSource::StoredJson(json) },
            seed,
            simulation_level,
        }
    }
}

/// All regression tests, each a stored simulation plan that once exposed a bug. `cargo test` runs each one
/// with its original seed and simulation level.
pub const REGRESSIONS: &[RegressionTest] = &[
    RegressionTest::from_json(
        "removal-by-a-wrong-clock",
        "Regression test: a node that started with its clock ahead deleted records as expired while \
         replaying its log.",
        (4395, SimulationDetailLevel::Core),
        include_str!("removal-by-a-wrong-clock.json"),
    ),
    RegressionTest::from_json(
        "created-in-the-past",
        "Regression test: a node that started with its clock behind served requests before checking it \
         against its peers, and created sessions that had already expired elsewhere.",
        (11_607, SimulationDetailLevel::Core),
        include_str!("created-in-the-past.json"),
    ),
    RegressionTest::from_json(
        "token-of-a-refused-entry",
        "Regression test: a node that had rejected a corrupt copy of an entry served reads whose causal \
         token required that entry.",
        (10_028, SimulationDetailLevel::Core),
        include_str!("token-of-a-refused-entry.json"),
    ),
    RegressionTest::from_json(
        "dots-of-an-old-copy",
        "Regression test: a node that started from an old copy of its disk reused write identifiers (dots).",
        (832, SimulationDetailLevel::Core),
        include_str!("dots-of-an-old-copy.json"),
    ),
    RegressionTest::from_json(
        "poison-leaves-a-hole",
        "Regression test: after a node rejected a corrupt entry, no peer resent the valid copy.",
        (771, SimulationDetailLevel::Core),
        include_str!("poison-leaves-a-hole.json"),
    ),
    RegressionTest::from_json(
        "confirmation-without-link",
        "Regression test: acknowledgments were lost for writes that arrived while the link to their origin \
         was down.",
        (4, SimulationDetailLevel::Core),
        include_str!("confirmation-without-link.json"),
    ),
    RegressionTest::from_json(
        "lost-record-in-a-transfer",
        "Regression test: a node transferred a partition without a record that its disk had lost, but with a \
         version vector that included it.",
        (2_601, SimulationDetailLevel::Core),
        include_str!("lost-record-in-a-transfer.json"),
    ),
    RegressionTest::from_json(
        "unsynced-write-made-twice",
        "Regression test: a write that was applied but failed to sync was reported as not applied, so the \
         client repeated it on another node.",
        (92, SimulationDetailLevel::FullStack),
        include_str!("unsynced-write-made-twice.json"),
    ),
    RegressionTest::from_json(
        "gap-of-a-lost-region",
        "Regression test: a region was lost with the only copy of some writes, and the gap blocked a later \
         write that had replicated.",
        (9797, SimulationDetailLevel::Core),
        include_str!("gap-of-a-lost-region.json"),
    ),
    RegressionTest::from_json(
        "clock-jumps-while-alone",
        "Regression test: a node that had not reached any peer since startup kept accepting writes after its \
         clock jumped.",
        (18_080, SimulationDetailLevel::Core),
        include_str!("clock-jumps-while-alone.json"),
    ),
    RegressionTest::from_json(
        "clock-behind-its-own-disk",
        "Regression test: a node that was isolated at startup created sessions although its clock was three \
         hours behind its own log.",
        (14_195, SimulationDetailLevel::Core),
        include_str!("clock-behind-its-own-disk.json"),
    ),
    RegressionTest::from_json(
        "found-done-and-forgotten",
        "Regression test: a logout of a session that was already revoked in a peer's state was acknowledged, \
         then lost in a power failure.",
        (18_919, SimulationDetailLevel::Core),
        include_str!("found-done-and-forgotten.json"),
    ),
    RegressionTest::from_json(
        "record-of-a-removed-node",
        "Regression test: a record that was transferred from a node before its removal never converged.",
        (13_888, SimulationDetailLevel::Core),
        include_str!("record-of-a-removed-node.json"),
    ),
    RegressionTest::from_json(
        "reads-fail-and-writes-go-on",
        "Regression test: a node kept acknowledging buffered writes after disk reads had failed.",
        (30, SimulationDetailLevel::FullStack),
        include_str!("reads-fail-and-writes-go-on.json"),
    ),
    RegressionTest::from_json(
        "status-of-a-failed-disk",
        "Regression test: a node kept acknowledging buffered writes after a disk error during a status \
         report.",
        (53, SimulationDetailLevel::FullStack),
        include_str!("status-of-a-failed-disk.json"),
    ),
    RegressionTest::from_json(
        "links-stay-away-after-a-cut",
        "Regression test: links that lost packets in a network partition took 15 seconds to recover after it \
         healed.",
        (80, SimulationDetailLevel::FullStack),
        include_str!("links-stay-away-after-a-cut.json"),
    ),
    RegressionTest::from_json(
        "raft-of-a-lost-disk",
        "Regression test: a node that restarted with an empty disk responded to Raft messages under its \
         former identity.",
        (85, SimulationDetailLevel::FullStack),
        include_str!("raft-of-a-lost-disk.json"),
    ),
    RegressionTest::from_json(
        "receipt-of-a-held-entry",
        "Regression test: a receipt reported a logout as applied in a region where a node had deferred it \
         because its clock was behind.",
        (49, SimulationDetailLevel::Core),
        include_str!("receipt-of-a-held-entry.json"),
    ),
    RegressionTest::from_json(
        "clocks-that-all-differ",
        "Regression test: a node trusted its own clock because it lay between two peer clocks that were both \
         wrong.",
        (16_823, SimulationDetailLevel::Core),
        include_str!("clocks-that-all-differ.json"),
    ),
    RegressionTest::from_json(
        "wait-for-what-is-over",
        "Regression test: a node waited forever to repair a corrupt record of an expired session, because it \
         no longer merged its peers' copies.",
        (24_371, SimulationDetailLevel::Core),
        include_str!("wait-for-what-is-over.json"),
    ),
    RegressionTest::from_json(
        "logout-that-came-too-late",
        "Regression test: a receipt counted a node that had discarded the logout of an expired session, and \
         the session became live again when that node's clock went back.",
        (46_665, SimulationDetailLevel::Core),
        include_str!("logout-that-came-too-late.json"),
    ),
    RegressionTest::from_json(
        "created-after-a-namespace-logout",
        "Regression test: a namespace logout ended a session that was created after its response, on a node \
         with a slower clock.",
        (2, SimulationDetailLevel::Core),
        include_str!("created-after-a-namespace-logout.json"),
    ),
    RegressionTest::from_json(
        "create-with-an-expired-id",
        "Regression test: a node reported the ID of an expired session as replaced by a rotation.",
        (51, SimulationDetailLevel::Core),
        include_str!("create-with-an-expired-id.json"),
    ),
    RegressionTest::from_json(
        "idle-on-a-half-connected-node",
        "Regression test: a node that could not reach its region's other replicas permanently ended a session \
         that was in use there, under a tightened idle timeout.",
        (1_224, SimulationDetailLevel::Core),
        include_str!("idle-on-a-half-connected-node.json"),
    ),
    RegressionTest::from_json(
        "forwarded-logout-without-response",
        "Regression test: a node reported a logout as rejected, although the replica to which it had forwarded \
         the request applied it.",
        (1, SimulationDetailLevel::FullStack),
        include_str!("forwarded-logout-without-response.json"),
    ),
    RegressionTest::from_json(
        "leader-restored-from-a-snapshot",
        "Regression test: a Raft leader that restarted from an old disk snapshot resumed its term, and \
         permanently missed the membership changes since the snapshot.",
        (1, SimulationDetailLevel::FullStack),
        include_str!("leader-restored-from-a-snapshot.json"),
    ),
    RegressionTest::from_json(
        "eviction-by-a-rejected-login",
        "Regression test: a login evicted the user's other session, and was then rejected because a rotation had \
         replaced its ID.",
        (2_938_359_828, SimulationDetailLevel::Core),
        include_str!("eviction-by-a-rejected-login.json"),
    ),
    RegressionTest::from_json(
        "eviction-by-a-refused-write",
        "Regression test: a login evicted the user's other session, although the storage engine had refused its \
         write.",
        (2_938_359_828, SimulationDetailLevel::Core),
        include_str!("eviction-by-a-refused-write.json"),
    ),
];
