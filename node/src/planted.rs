//! Small faults, planted so that the simulator can prove that it finds such.
//!
//! They are compiled in only with the feature `planted-bugs`, and even then none
//! is active until a simulation names one for its own thread. The pure rooms
//! ask a thread-local for it, which they otherwise may not: a release has no
//! trace of the question, since `planted!` is the literal `false` there.
//!
//! Each is one condition at one place in the path that clients use: a mistake
//! that a person could make.

macro_rules! plants {
    (
        core { $($core:ident $core_name:literal $core_what:literal),* $(,)? }
        full { $($full:ident $full_name:literal $full_what:literal),* $(,)? }
    ) => {
        /// A planted fault. Where nothing else is said, both levels of simulation can see it.
        #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
        pub enum Plant {
            $(#[doc = $core_what] $core,)*
            $(#[doc = concat!($full_what, " Only the full level can see it.")] $full),*
        }

        impl Plant {
            /// All of them.
            pub const ALL: &[Self] = &[$(Self::$core,)* $(Self::$full),*];

            /// Its name on a command line.
            #[must_use]
            pub fn name(self) -> &'static str {
                match self { $(Self::$core => $core_name,)* $(Self::$full => $full_name),* }
            }

            /// What it breaks, in words.
            #[must_use]
            pub fn what(self) -> &'static str {
                match self { $(Self::$core => $core_what,)* $(Self::$full => $full_what),* }
            }

            /// Whether it is in code that the simulator's core level runs too: everything
            /// but gRPC, the change feed and the tasks that carry links.
            #[must_use]
            pub fn is_in_core(self) -> bool {
                match self { $(Self::$core => true,)* $(Self::$full => false),* }
            }
        }
    };
}

plants! {
    core {
        // Fast ways.
        ExcerptKeepsTheLastUse "excerpt-keeps-the-last-use" "A use that is noted on an excerpt of a record does not reach the record.",
        PatchHasSeenNothing "patch-has-seen-nothing" "A write that is patched into a record does not name the writes that it replaces.",
        PatchDropsConcurrentWrites "patch-drops-concurrent-writes" "A peer's write is patched over one that it has not seen.",
        DeltaForgetsTheLast "delta-forgets-the-last" "The second delta of a large record lacks what the first one had (I1).",
        FilterMissesLogouts "cleared-stays" "A logout everywhere does not reach the filter of principals (I7).",
        FilterIsEmptyAtStart "filter-is-empty-at-start" "The filter of principals is trusted before the disk was read (I7).",
        // Session.
        MergeForgetsSets "merge-forgets-sets" "A session that has a set takes over nobody else's sets (I1).",
        FirstValueStays "first-value-stays" "Of concurrent values the one that came first stays, so replicas differ (I1).",
        CounterSendsTheStep "counter-sends-the-step" "A counter's fragment holds the step in place of the sum, and the greater of the two wins (I3).",
        RemovalBeatsUnseenAdd "removal-beats-unseen-add" "Removing a member also takes additions that the removal had not seen (I1, I3).",
        LaterUseBeatsRevocation "later-use-beats-revocation" "A use stamped later than a revocation brings the session back (I5, I6).",
        LogoutEverywhereEndsOne "logout-everywhere-ends-one" "A logout everywhere spares all sessions that are listed but one (I7).",
        NamespaceEndIsNotJudged "namespace-end-is-not-judged" "A session goes on after all sessions of its namespace were ended (I7).",
        SessionsMaxSparesOne "sessions-max-spares-one" "A principal may have one session more than its policy allows (I27).",
        LastSeenGoesBack "last-seen-goes-back" "The last use is the one that was merged last, not the latest (I1).",
        IdleIsNotJudged "idle-is-not-judged" "A session that lay idle for too long is live until its absolute deadline (I8).",
        PartialIsServed "partial-is-served" "A record of which only fragments are here passes for the whole (I1, I3).",
        UseUndoesRotation "use-undoes-rotation" "A later use that is merged takes a session back to its first id (I12).",
        ReplacedIdIsAccepted "replaced-id-is-accepted" "An id is accepted for ever after its rotation (I12).",
        GraceOutlivesLogin "grace-outlives-login" "A rotation without grace leaves the graces of earlier ones (I12).",
        LaterRoutineBeatsLogin "later-routine-beats-login" "Of rotations at the same time the later one holds, though another left no grace (I12).",
        FutureStampMovesClock "future-stamp-moves-clock" "Stamps far ahead of the wall clock are absorbed and drag the clock along (I21).",
        // The step.
        TouchExtendsAbsolute "touch-extends-absolute" "A touch moves the absolute deadline (I9).",
        ExpiredIsUpdated "expired-is-updated" "An expired session takes updates and touches (I8).",
        CreateOverRevoked "create-over-revoked" "The id of a revoked session can be used again (I5).",
        LoginKeepsTheOneBefore "login-keeps-the-one-before" "A login does not supersede the one before it if another node made that (I10).",
        // The engine.
        AcknowledgeBeforeSync "acknowledge-before-sync" "A synced write is answered before its block is on the disk (I3).",
        RetryAppliesTwice "retry-applies-twice" "A retry with the same idempotency key is carried out again (I23).",
        VectorSkipsHoles "vector-skips-holes" "An entry that comes early makes the ones before it count as held (I1, I10).",
        TokenLeavesOutOwnWrite "token-leaves-out-own-write" "The causal token of a write does not name it (I10).",
        TokenIsBelieved "token-is-believed" "What a causal token names counts as held, so nobody sends it any more (I11).",
        PoisonIsApplied "poison-is-applied" "Entries that lie about who wrote what are applied (I20).",
        PoisonIsPassedOn "poison-is-passed-on" "A refused entry is confirmed and passed on (I20).",
        RemovalHasNoMargin "removal-has-no-margin" "A record is removed at its absolute deadline, though clocks differ (I16).",
        RevokedIsSweptAtOnce "revoked-is-swept-at-once" "A revocation is forgotten by the next sweep, before its absolute deadline (I16, I6).",
        DiskErrorsIgnored "disk-errors-ignored" "A write or sync of the log that fails counts as done (I22).",
        CorruptIsAbsent "corrupt-is-absent" "A record that the disk has damaged passes for one that was never there (I1, I22).",
        IncarnationStays "incarnation-stays" "A restart does not advance the incarnation, so dots come twice (I1, I3).",
        ClockGoesBackAtStart "clock-goes-back-at-start" "A restart forgets the highest stamp, so the clock may go back (I21).",
        ReplayDropsLastBlock "replay-drops-last-block" "A restart does not read the log's last block (I3).",
        ReplayDropsRevocations "replay-drops-revocations" "A restart leaves out the revocations in the log (I5).",
        CheckpointAheadOfRecords "checkpoint-ahead-of-records" "A checkpoint's vectors name a write whose record waits for the next checkpoint (I1, I3).",
        TransferDropsRevocations "transfer-drops-revocations" "A state that is revoked is left out when a partition is taken over (I6).",
        // Replication.
        DigestsAreNotTold "digests-are-not-told" "Peers whose version vectors agree never compare what they hold (I17).",
        GossipTrustsAnyHash "gossip-trusts-any-hash" "A peer that starts an exchange passes for one that holds everything (I1, I17).",
        BufferHasNoBound "buffer-has-no-bound" "What waits for a slow peer is kept in memory without a bound (I18).",
        TruncationIsNotTold "truncation-is-not-told" "A peer beyond the log's reach is not told that it must ask for the records (I17).",
        DecoderMixesOrigins "decoder-mixes-origins" "Numbers of relayed entries are counted from the sender's own (I1).",
        MajorityIsHalf "majority-is-half" "A majority is one replica short (I4).",
        EachQuorumIsLocal "each-quorum-is-local" "A quorum in each region asks the own region alone (I3).",
        AcksCountAnyRegion "acks-count-any-region" "Confirmations count for every region, whichever they came from (I3).",
        FreshBeforeItCame "fresh-before-it-came" "A node says that it is as fresh as what its peers told, though what they named has not come (I13).",
        ReceiptOfAMajority "receipt-of-a-majority" "A receipt says that a region has applied a logout once a majority of its replicas has (I13).",
        ReturningNodeServesEarly "returning-node-serves-early" "A node that has restarted, was paused or is behind serves before it has caught up (I32).",
        ZonesAreIgnored "zones-are-ignored" "Replicas are placed without regard to availability zones (I33).",
        RemovedNodeIsHeard "removed-node-is-heard" "A removed node may open replication links (I15).",
        TransferIsNotConfirmed "transfer-is-not-confirmed" "What came in a transfer is not confirmed to those who wait for it (I17).",
        TokenForgetsRepairs "token-forgets-repairs" "A token does not name what a quorum read has brought ahead of its entries (I10).",
        StampsStayAhead "stamps-stay-ahead" "A node goes on from stamps far ahead, though its clock is right again (I21).",
        TokenForgetsAtStart "token-forgets-at-start" "A token does not name what a quorum read brought before a restart (I10).",
        TokenForgetsTransfers "token-forgets-transfers" "A token does not name what has come in a transfer that has not ended (I10).",
        ReceiptOfOwnVector "receipt-of-own-vector" "Who finds a logout done gives a receipt of all that its own vector names, not of the logout (I13).",
        OverIsNotMerged "over-is-not-merged" "An entry of a session that is over changes nothing, though the session is held (I13).",
        OverIsWaitedFor "over-is-waited-for" "A damaged record of a session that is over is waited for all the same (I1).",
        GoneIsWaitedFor "gone-is-waited-for" "A damaged record that all others had and dropped is waited for all the same (I1).",
        HandoverIsAssumed "handover-is-assumed" "A drained node says that others hold what it held, though nobody has said so (I3).",
        NextLayoutIsForgotten "next-layout-is-forgotten" "A node releases partitions that the next layout gives it (I1, I3).",
        ReleaseForgetsNumbers "release-forgets-numbers" "A node that gets a released partition back gives the numbers of its earlier writes again (I1, I3).",
        IdleIsEndedUnasked "idle-is-ended-unasked" "A session that lay idle here is ended, though it may have been used elsewhere (I8).",
        DenialIsNotAsked "denial-is-not-asked" "A session that this node does not know is denied without asking other replicas (I26).",
        SilenceIsADenial "silence-is-a-denial" "A region that could not be asked counts as one that knows no such session (I26).",
        // The coordinator.
        TokenIsIgnored "token-is-ignored" "A call does not wait for what its causal token names (I10).",
        ReplacedIdIsRead "replaced-id-is-read" "A read does not ask whether the id was replaced (I12).",
        QuorumReadIsNotMerged "quorum-read-is-not-merged" "A read at a quorum answers from its own replica alone (I4).",
        // Membership.
        IdsByCount "ids-by-count" "A new node's id is the number of living nodes and one, so a removed one makes ids come twice (I15).",
        RemovedNodeIsLetIn "removed-node-is-let-in" "A removed node comes back with its old disk and id (I15).",
        WipedNodeIsLetIn "wiped-node-is-let-in" "A name that is in use is given to a node with another disk (I15).",
    }
    full {
        CopiedReadLacksAnAttribute "copied-read-lacks-an-attribute" "A read that is copied from the record leaves out the first attribute.",
        TenantsAreNotApart "tenants-are-not-apart" "A client may use namespaces that it has no grant for (I24).",
        // Membership.
        FounderFoundsAgain "founder-founds-again" "A founder whose disk was lost founds a second cluster (I15).",
        KeysLookAlike "keys-look-alike" "All cluster keys have one fingerprint, so that a node with another key is let in (I15).",
        NewAddressIsNotHeard "new-address-is-not-heard" "A node is looked for where Raft has committed it, though it has told where it is (I17).",
        // Redis clients.
        LateSaveBeginsAnew "late-save-begins-anew" "A session that a Redis client saves after its logout begins anew (I28).",
        StaleSaveIsStored "stale-save-is-stored" "The `if_seen_absent` rule stores a write whose connection read the deleted session (I28).",
        AckSkipsReplicas "ack-skips-replicas" "A Redis write is acknowledged before the region's replicas have applied it (I29).",
        ReadWithoutLease "read-without-lease" "A replica serves Redis reads after its lease has expired (I29).",
        LeaseSkipsListedWrites "lease-skips-listed-writes" "A lease counts before the writes that its grant lists have arrived (I29).",
        CommitSkipsVersionCheck "commit-skips-version-check" "An owner commits a write although the key has changed since it was read (I30).",
        KeyLockIsIgnored "key-lock-is-ignored" "A transaction gets the lock of a key that another one holds (I30).",
        MergeIgnoresGenerations "merge-ignores-generations" "A write from before a delete is merged into the key's next generation (I28).",
        WatchIsIgnored "watch-is-ignored" "`EXEC` runs although a watched key has changed (I30).",
        WriteWaitsForAllRegions "write-waits-for-all-regions" "A Redis write waits for a quorum in every region (I31).",
        // The change feed.
        FeedBeginsTooLate "feed-begins-too-late" "A change feed that is taken up from a cursor begins one write too late (I25).",
        FeedTellsTwice "feed-tells-twice" "The change feed tells what comes in although it has read it from the log (I25).",
    }
}

thread_local! {
    static ACTIVE: std::cell::Cell<Option<Plant>> = const { std::cell::Cell::new(None) };
}

/// Makes one fault active in this thread, or none.
pub fn activate(plant: Option<Plant>) {
    ACTIVE.set(plant);
}

/// Whether a fault is active in this thread.
#[must_use]
pub fn is_active(plant: Plant) -> bool {
    ACTIVE.get() == Some(plant)
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    #[test]
    fn names_are_unique_and_kebab_case() {
        let names: BTreeSet<&str> = Plant::ALL.iter().map(|plant| plant.name()).collect();
        assert_eq!(names.len(), Plant::ALL.len());
        for plant in Plant::ALL {
            let mut kebab = String::new();
            for letter in format!("{plant:?}").chars() {
                if letter.is_uppercase() && !kebab.is_empty() {
                    kebab.push('-');
                }
                kebab.extend(letter.to_lowercase());
            }
            assert_eq!(plant.name(), kebab);
        }
    }

    #[test]
    fn one_is_active_in_its_own_thread() {
        activate(Some(Plant::AcknowledgeBeforeSync));
        assert!(is_active(Plant::AcknowledgeBeforeSync) && !is_active(Plant::VectorSkipsHoles));
        let elsewhere = std::thread::spawn(|| is_active(Plant::AcknowledgeBeforeSync));
        assert!(!elsewhere.join().unwrap());
        activate(None);
        assert!(!is_active(Plant::AcknowledgeBeforeSync));
    }
}
