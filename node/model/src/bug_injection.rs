//! Deliberately injected bugs, which prove that the simulator can detect real ones.
//!
//! The bugs are compiled in only with the `injected-bugs` feature. Even then, a bug is inactive until a
//! simulation activates it for its own thread. The check reads a thread-local variable, which pure modules
//! are otherwise not allowed to do. Release builds contain no checks, because `injected_bug!` expands to `false`
//! there.
//!
//! Each bug is a single condition on a code path that clients use, and models a mistake that a developer
//! could make.

macro_rules! injected_bugs {
    (
        core { $($core:ident $core_name:literal $core_what:literal),* $(,)? }
        full { $($full:ident $full_name:literal $full_what:literal),* $(,)? }
    ) => {
        /// A bug that can be enabled on purpose, to verify that the simulator detects it. Unless its
        /// description says otherwise, the simulator must detect it in both modes: core logic only, and whole
        /// nodes.
        #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
        pub enum InjectedBug {
            $(#[doc = $core_what] $core,)*
            $(#[doc = concat!($full_what, " Only the full level can detect it.")] $full),*
        }

        impl InjectedBug {
            /// Every injected bug, in declaration order.
            pub const ALL: &[Self] = &[$(Self::$core,)* $(Self::$full),*];

            /// Returns the bug's name on the simulator's command line.
            #[must_use]
            pub fn name(self) -> &'static str {
                match self { $(Self::$core => $core_name,)* $(Self::$full => $full_name),* }
            }

            /// Returns a one-sentence description of what the bug breaks.
            #[must_use]
            pub fn description(self) -> &'static str {
                match self { $(Self::$core => $core_what,)* $(Self::$full => $full_what),* }
            }

            /// Returns whether a simulation of only the core logic can trigger this bug. Such a simulation
            /// omits gRPC, the change feed and the replication connection tasks.
            #[must_use]
            pub fn is_in_core(self) -> bool {
                match self { $(Self::$core => true,)* $(Self::$full => false),* }
            }
        }
    };
}

injected_bugs! {
    core {
        // Fast paths.
        ExcerptKeepsTheLastUse "excerpt-keeps-the-last-use" "A touch that is applied to a record excerpt is not written to the record.",
        PatchHasSeenNothing "patch-has-seen-nothing" "A write that is patched into a record omits the writes that it supersedes.",
        PatchDropsConcurrentWrites "patch-drops-concurrent-writes" "A peer's write is patched over a concurrent write that it has not seen.",
        DeltaForgetsTheLast "delta-forgets-the-last" "The second delta of a large record omits the changes in the first (I1).",
        FilterMissesLogouts "cleared-stays" "A global logout is not added to the principal filter (I7).",
        FilterIsEmptyAtStart "filter-is-empty-at-start" "The principal filter is trusted before it has been loaded from disk (I7).",
        // Session.
        MergeForgetsSets "merge-forgets-sets" "A session that already has a set ignores other replicas' sets when it merges (I1).",
        FirstValueStays "first-value-stays" "The first concurrent value to arrive wins, so replicas diverge (I1).",
        CounterSendsTheStep "counter-sends-the-step" "A counter fragment carries the increment instead of the total, and the larger one wins (I3).",
        RemovalBeatsUnseenAdd "removal-beats-unseen-add" "Removing a set member also removes concurrent additions (I1, I3).",
        LaterUseBeatsRevocation "later-use-beats-revocation" "A touch with a later timestamp than a revocation resurrects the session (I5, I6).",
        LogoutEverywhereEndsOne "logout-everywhere-ends-one" "A global logout revokes only one of the listed sessions (I7).",
        NamespaceEndIsNotJudged "namespace-end-is-not-judged" "A session stays valid after all sessions in its namespace were revoked (I7).",
        SessionsMaxSparesOne "sessions-max-spares-one" "A principal can have one more session than its policy allows (I27).",
        LastSeenGoesBack "last-seen-goes-back" "The last-seen time is the one that was merged last, not the latest (I1).",
        IdleIsNotJudged "idle-is-not-judged" "A session that exceeded its idle timeout stays live until its absolute deadline (I8).",
        PartialIsServed "partial-is-served" "An incomplete record is served as if it were complete (I1, I3).",
        ConcurrentLoginsMerge "concurrent-logins-merge" "Concurrent logins with different levels or roles do not end the session (G1).",
        RotationGainsLogin "rotation-gains-login" "The winning ID gains a login that was granted to a concurrent rotation (G1).",
        PreviousUserMergesIn "previous-user-merges-in" "A concurrent write of a session's previous user merges into the next user's content (G1).",
        EndingLeavesNoTombstone "ending-leaves-no-tombstone" "A logout or a policy ends a session without a tombstone, so a later change revives it (G2).",
        DoubleLoginLogsOut "double-login-logs-out" "Only one ID of two equivalent concurrent logins stays valid (G4).",
        TouchIgnoresPolicy "touch-ignores-policy" "Touches are skipped by the session's own timeout although a policy has tightened it (G4).",
        PruningDropsUnseenWrites "pruning-drops-unseen-writes" "A pruned record also removes the concurrent writes that it lacks (I1, I3).",
        UseUndoesRotation "use-undoes-rotation" "Merging a later touch reverts a session to its first ID (I12).",
        ReplacedIdIsAccepted "replaced-id-is-accepted" "A replaced ID is accepted indefinitely after its rotation (I12).",
        GraceOutlivesLogin "grace-outlives-login" "A rotation without a grace period does not cancel earlier grace periods (I12).",
        LaterRoutineBeatsLogin "later-routine-beats-login" "The later of two concurrent rotations wins even if the other had no grace period (I12).",
        FutureStampMovesClock "future-stamp-moves-clock" "Timestamps far ahead of the wall clock are accepted and advance the local clock (I21).",
        // The engine's `step` function.
        TouchExtendsAbsolute "touch-extends-absolute" "A touch extends the absolute deadline (I9).",
        ExpiredIsUpdated "expired-is-updated" "An expired session accepts updates and touches (I8).",
        CreateOverRevoked "create-over-revoked" "The ID of a revoked session can be reused (I5).",
        LoginKeepsTheOneBefore "login-keeps-the-one-before" "A login does not supersede a previous login from another node (I10).",
        // The engine.
        AcknowledgeBeforeSync "acknowledge-before-sync" "A synced write is acknowledged before its log block is on disk (I3).",
        RetryAppliesTwice "retry-applies-twice" "A retry with the same idempotency key is applied again (I23).",
        VectorSkipsHoles "vector-skips-holes" "An out-of-order entry marks the entries before it as received (I1, I10).",
        TokenLeavesOutOwnWrite "token-leaves-out-own-write" "A write's causal token omits that write (I10).",
        TokenIsBelieved "token-is-believed" "The writes in a causal token count as received, so no peer sends them (I11).",
        PoisonIsApplied "poison-is-applied" "Entries with forged origins are applied (I20).",
        PoisonIsPassedOn "poison-is-passed-on" "A rejected entry is acknowledged and relayed (I20).",
        RemovalHasNoMargin "removal-has-no-margin" "A record is removed at its absolute deadline, with no margin for clock skew (I16).",
        RevokedIsSweptAtOnce "revoked-is-swept-at-once" "The next sweep removes a revocation before its absolute deadline (I16, I6).",
        DiskErrorsIgnored "disk-errors-ignored" "A failed log write or fsync counts as successful (I22).",
        CorruptIsAbsent "corrupt-is-absent" "A corrupt record is treated as if it never existed (I1, I22).",
        IncarnationStays "incarnation-stays" "A restart does not advance the incarnation, so dots are reused (I1, I3).",
        ClockGoesBackAtStart "clock-goes-back-at-start" "A restart forgets the highest timestamp, so the clock can go backward (I21).",
        ReplayDropsLastBlock "replay-drops-last-block" "Log replay skips the last block (I3).",
        ReplayDropsRevocations "replay-drops-revocations" "Log replay skips revocations (I5).",
        CheckpointAheadOfRecords "checkpoint-ahead-of-records" "A checkpoint's version vectors include a write whose record is not stored yet (I1, I3).",
        TransferDropsRevocations "transfer-drops-revocations" "A partition transfer omits revoked sessions (I6).",
        PurgeOutrunsCheckpoint "purge-outruns-checkpoint" "A purge deletes log blocks that no checkpoint includes yet (I3).",
        // Replication.
        DigestsAreNotTold "digests-are-not-told" "Peers with equal version vectors never compare their digests (I17).",
        GossipTrustsAnyHash "gossip-trusts-any-hash" "A peer that starts a gossip exchange is assumed to have every entry (I1, I17).",
        BufferHasNoBound "buffer-has-no-bound" "The send buffer for a slow peer grows without bound (I18).",
        TruncationIsNotTold "truncation-is-not-told" "A peer that has fallen behind the retained log is not told to request a transfer (I17).",
        DecoderMixesOrigins "decoder-mixes-origins" "Sequence numbers of relayed entries are decoded relative to the sender's own (I1).",
        MajorityIsHalf "majority-is-half" "A quorum is one replica too small (I4).",
        EachQuorumIsLocal "each-quorum-is-local" "A write that needs a quorum in each region waits only for the local region (I3).",
        AcksCountAnyRegion "acks-count-any-region" "An acknowledgment from any region counts for every region (I3).",
        FreshBeforeItCame "fresh-before-it-came" "A node reports itself up to date before the writes that its peers announced have arrived (I13).",
        ReceiptOfAMajority "receipt-of-a-majority" "A receipt reports a logout as applied in a region when only a majority of its replicas has it (I13).",
        ReturningNodeServesEarly "returning-node-serves-early" "A restarted, paused or lagging node serves traffic before it has caught up (I32).",
        ZonesAreIgnored "zones-are-ignored" "Replica placement ignores availability zones (I33).",
        RemovedNodeIsHeard "removed-node-is-heard" "A removed node can open replication links (I15).",
        TransferIsNotConfirmed "transfer-is-not-confirmed" "Entries that arrive in a transfer are not acknowledged to waiting writers (I17).",
        TokenForgetsRepairs "token-forgets-repairs" "A causal token omits writes that a quorum read fetched ahead of their log entries (I10).",
        StampsStayAhead "stamps-stay-ahead" "A node keeps issuing timestamps far in the future after its clock is corrected (I21).",
        TokenForgetsAtStart "token-forgets-at-start" "A causal token omits writes that a quorum read fetched before a restart (I10).",
        TokenForgetsTransfers "token-forgets-transfers" "A causal token omits writes that arrived in an unfinished transfer (I10).",
        ReceiptOfOwnVector "receipt-of-own-vector" "The receipt for a repeated logout covers the node's version vector instead of the logout (I13).",
        OverIsNotMerged "over-is-not-merged" "An entry for an expired session is ignored even though the record is still stored (I13).",
        OverIsWaitedFor "over-is-waited-for" "A node keeps waiting to repair a corrupt record whose session has ended (I1).",
        GoneIsWaitedFor "gone-is-waited-for" "A node keeps waiting to repair a corrupt record that all other replicas have dropped (I1).",
        HandoverIsAssumed "handover-is-assumed" "A drained node reports its handover as complete without confirmation from other replicas (I3).",
        NextLayoutIsForgotten "next-layout-is-forgotten" "A node releases partitions that the next layout assigns to it (I1, I3).",
        ReleaseForgetsNumbers "release-forgets-numbers" "A node that regains a released partition reuses its earlier sequence numbers (I1, I3).",
        IdleIsEndedUnasked "idle-is-ended-unasked" "A locally idle session is expired without checking whether it was used elsewhere (I8).",
        DenialIsNotAsked "denial-is-not-asked" "A session that is unknown locally is denied without querying other replicas (I26).",
        SilenceIsADenial "silence-is-a-denial" "An unreachable region counts as having reported that the session does not exist (I26).",
        // The coordinator.
        TokenIsIgnored "token-is-ignored" "A request does not wait for the writes in its causal token (I10).",
        ReplacedIdIsRead "replaced-id-is-read" "A read does not check whether the ID was replaced (I12).",
        QuorumReadIsNotMerged "quorum-read-is-not-merged" "A quorum read returns only the local replica's state (I4).",
        // Membership.
        IdsByCount "ids-by-count" "A new node's ID is the number of current nodes plus one, so IDs repeat after a removal (I15).",
        RemovedNodeIsLetIn "removed-node-is-let-in" "A removed node can rejoin with its old disk and ID (I15).",
        WipedNodeIsLetIn "wiped-node-is-let-in" "A name that is in use is assigned to a node with a different disk (I15).",
    }
    full {
        CopiedReadLacksAnAttribute "copied-read-lacks-an-attribute" "A read that is copied directly from the record omits the first attribute.",
        TenantsAreNotApart "tenants-are-not-apart" "A client can access namespaces for which it has no grant (I24).",
        // Membership.
        FounderFoundsAgain "founder-founds-again" "A bootstrap node that lost its disk bootstraps a second cluster (I15).",
        KeysLookAlike "keys-look-alike" "All cluster keys have the same fingerprint, so a node with a different key can join (I15).",
        IndexKeyFollowsTheFile "index-key-follows-the-file" "A node hashes session IDs with its configured ID key instead of the cluster's index key (G4).",
        NewAddressIsNotHeard "new-address-is-not-heard" "Peers dial a node's address in Raft even though it has announced a new one (I17).",
        // Redis clients.
        LateSaveBeginsAnew "late-save-begins-anew" "A stale Redis write after a logout resurrects the session (I28).",
        StaleSaveIsStored "stale-save-is-stored" "The `if_seen_absent` rule stores a write whose connection read the deleted session (I28).",
        AckSkipsReplicas "ack-skips-replicas" "A Redis write is acknowledged before the region's replicas have applied it (I29).",
        ReadWithoutLease "read-without-lease" "A replica serves Redis reads after its lease has expired (I29).",
        LeaseSkipsListedWrites "lease-skips-listed-writes" "A lease takes effect before the writes listed in its grant have arrived (I29).",
        CommitSkipsVersionCheck "commit-skips-version-check" "An owner commits a write although the key has changed since it was read (I30).",
        KeyLockIsIgnored "key-lock-is-ignored" "A transaction acquires a key lock that another transaction holds (I30).",
        MergeIgnoresGenerations "merge-ignores-generations" "A write from before a delete is merged into the key's next generation (I28).",
        WatchIsIgnored "watch-is-ignored" "`EXEC` runs although a watched key has changed (I30).",
        WriteWaitsForAllRegions "write-waits-for-all-regions" "A Redis write waits for a quorum in every region (I31).",
        NewSetDropsIntents "new-set-drops-intents" "A new in-sync set drops the transactions that were in flight (I30).",
        StaleIntentIsKept "stale-intent-is-kept" "A returning node's transactions are finished, although the region has moved on (I29, I30).",
        DeleteIsNotStaged "delete-is-not-staged" "An owner applies the release of a lock before the region has staged it (I29).",
        SyncedOnlyAtOwner "synced-only-at-owner" "A `SYNCED` Redis write is acknowledged once its owner has synced it (I29).",
        RefreshKeepsOnlyTheExtension "refresh-keeps-only-the-extension" "A lazy TTL refresh stores the time since the last one as the TTL (I29).",
        RemovalMissesShards "removal-misses-shards" "A member of a sorted set is removed only from the root (I29).",
        LastUserIsForgotten "last-user-is-forgotten" "A Redis key that its user has left escapes that user's global logout (G2).",
        LastUserOutlastsLogin "last-user-outlasts-login" "A Redis key stays attributed to its user after another has logged in (G4).",
        IndexNamesNoUser "index-names-no-user" "A Spring session does not get the user of its principal index (G2, G4).",
        IndexOvertakesSession "index-overtakes-session" "A pipelined write to a principal index runs before its session exists (G2, G4).",
        // Erasure and cluster rules.
        ErasureSparesSessions "erasure-spares-sessions" "An erasure does not log its user out (G2).",
        ClusterGrantsAreIgnored "cluster-grants-are-ignored" "A node applies its grants file although a cluster rule overrides it (I24).",
        // The change feed.
        FeedBeginsTooLate "feed-begins-too-late" "A change feed that resumes from a cursor skips one write (I25).",
        FeedTellsTwice "feed-tells-twice" "The change feed emits an incoming entry that it has already read from the log (I25).",
        // Adoption and restores.
        AdoptionMissesNamespaceLogout "adoption-misses-namespace-logout" "A session without a login proof counts as created at the switch, so it escapes an earlier namespace logout (G2).",
        RestoreSparesAdoptedSessions "restore-spares-adopted-sessions" "A restore takes an adoption for a new login, and exempts it from the backup's global logouts (G2).",
        // Session lists, early collection and shrinking sets.
        ListOmitsOtherNodes "list-omits-other-nodes" "A session list lacks the shards of partitions that other nodes store (G12).",
        LiveSessionIsUnlisted "live-session-is-unlisted" "The cleanup of a session list removes the entry of a live session (G12).",
        ShortenedKeyIsCollected "shortened-key-is-collected" "A Redis key whose TTL was shortened is collected while a backup's copy is still live (G12).",
        CreationIsNotDated "creation-is-not-dated" "A new Redis key gets no dated generation, so its record stays for months after it has expired (G8).",
        MarkerGoesBeforeScan "marker-goes-before-scan" "The marker of a Redis logout is collected before the renamed keys have their tombstones (G2).",
        VacantShardIsNotAttached "vacant-shard-is-not-attached" "A member is added to an empty shard while another region detaches that shard (G6).",
        // Late attempts.
        FirstAttemptNeedsNoLease "first-attempt-needs-no-lease" "A node that resumes applies a first attempt whose retry it has missed (G6).",
        ClaimSkipsSilentMembers "claim-skips-silent-members" "A node that resumes applies an unmarked attempt before its peers can report the retry (G6).",
        RetryLeavesRegion "retry-leaves-region" "A node that resumes forwards a late attempt to another region, which applies it again (G6).",
        ClaimNeverAges "claim-never-ages" "A node that was paused between its claim and its commit applies a write whose retry it has missed (G6).",
        // Joining nodes.
        NewcomerLinksEarly "newcomer-links-early" "A new node opens links before it knows its region, so its in-sync set ignores them (I17).",
        NewcomerStaysUnknown "newcomer-stays-unknown" "A node that the Raft leader cannot reach keeps rejecting a new neighbor (G7).",
        // Excluded nodes.
        ProbeHidesEviction "probe-hides-eviction" "A node whose links are all blocked does not learn of its eviction from its probes (G7).",
    }
}

thread_local! {
    static ACTIVE_BUG: std::cell::Cell<Option<InjectedBug>> = const { std::cell::Cell::new(None) };
}

/// Activates an injected bug on this thread, replacing the previous one. `None` deactivates it.
pub fn activate(bug: Option<InjectedBug>) {
    ACTIVE_BUG.set(bug);
}

/// Returns whether the given injected bug is active on this thread.
#[must_use]
pub fn is_active(bug: InjectedBug) -> bool {
    ACTIVE_BUG.get() == Some(bug)
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    #[test]
    fn names_are_unique_and_kebab_case() {
        let names: BTreeSet<&str> = InjectedBug::ALL.iter().map(|bug| bug.name()).collect();
        assert_eq!(names.len(), InjectedBug::ALL.len());
        // `FilterMissesLogouts` was released under another name on the command line, which it keeps.
        for bug in InjectedBug::ALL.iter().filter(|bug| **bug != InjectedBug::FilterMissesLogouts) {
            let mut kebab = String::new();
            for letter in format!("{bug:?}").chars() {
                if letter.is_uppercase() && !kebab.is_empty() {
                    kebab.push('-');
                }
                kebab.extend(letter.to_lowercase());
            }
            assert_eq!(bug.name(), kebab);
        }
    }

    #[test]
    fn activation_affects_only_one_bug_and_thread() {
        activate(Some(InjectedBug::AcknowledgeBeforeSync));
        assert!(is_active(InjectedBug::AcknowledgeBeforeSync) && !is_active(InjectedBug::VectorSkipsHoles));
        let other_thread = std::thread::spawn(|| is_active(InjectedBug::AcknowledgeBeforeSync));
        assert!(!other_thread.join().unwrap());
        activate(None);
        assert!(!is_active(InjectedBug::AcknowledgeBeforeSync));
    }
}
