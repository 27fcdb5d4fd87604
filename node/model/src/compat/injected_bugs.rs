//! The deliberately injected bugs of release 7983501e. The simulator's command line also offers newer ones.

use crate::bug_injection as current;

macro_rules! released_bugs {
    ($($bug:ident)*) => {
        /// A bug that can be enabled on purpose, to verify that the simulator detects it.
        #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
        #[allow(missing_docs, reason = "`description` explains each bug")]
        pub enum InjectedBug { $($bug),* }

        impl InjectedBug {
            /// Every variant, in declaration order.
            pub const ALL: &[Self] = &[$(Self::$bug),*];
        }

        impl From<InjectedBug> for current::InjectedBug {
            fn from(bug: InjectedBug) -> Self {
                match bug { $(InjectedBug::$bug => Self::$bug),* }
            }
        }
    };
}

released_bugs! {
    ExcerptKeepsTheLastUse PatchHasSeenNothing PatchDropsConcurrentWrites DeltaForgetsTheLast
    FilterMissesLogouts FilterIsEmptyAtStart MergeForgetsSets FirstValueStays CounterSendsTheStep
    RemovalBeatsUnseenAdd LaterUseBeatsRevocation LogoutEverywhereEndsOne NamespaceEndIsNotJudged
    SessionsMaxSparesOne LastSeenGoesBack IdleIsNotJudged PartialIsServed ConcurrentLoginsMerge
    RotationGainsLogin PreviousUserMergesIn EndingLeavesNoTombstone DoubleLoginLogsOut TouchIgnoresPolicy
    PruningDropsUnseenWrites UseUndoesRotation ReplacedIdIsAccepted GraceOutlivesLogin
    LaterRoutineBeatsLogin FutureStampMovesClock TouchExtendsAbsolute ExpiredIsUpdated CreateOverRevoked
    LoginKeepsTheOneBefore AcknowledgeBeforeSync RetryAppliesTwice VectorSkipsHoles TokenLeavesOutOwnWrite
    TokenIsBelieved PoisonIsApplied PoisonIsPassedOn RemovalHasNoMargin RevokedIsSweptAtOnce
    DiskErrorsIgnored CorruptIsAbsent IncarnationStays ClockGoesBackAtStart ReplayDropsLastBlock
    ReplayDropsRevocations CheckpointAheadOfRecords TransferDropsRevocations DigestsAreNotTold
    GossipTrustsAnyHash BufferHasNoBound TruncationIsNotTold DecoderMixesOrigins MajorityIsHalf
    EachQuorumIsLocal AcksCountAnyRegion FreshBeforeItCame ReceiptOfAMajority ReturningNodeServesEarly
    ZonesAreIgnored RemovedNodeIsHeard TransferIsNotConfirmed TokenForgetsRepairs StampsStayAhead
    TokenForgetsAtStart TokenForgetsTransfers ReceiptOfOwnVector OverIsNotMerged OverIsWaitedFor
    GoneIsWaitedFor HandoverIsAssumed NextLayoutIsForgotten ReleaseForgetsNumbers IdleIsEndedUnasked
    DenialIsNotAsked SilenceIsADenial TokenIsIgnored ReplacedIdIsRead QuorumReadIsNotMerged IdsByCount
    RemovedNodeIsLetIn WipedNodeIsLetIn CopiedReadLacksAnAttribute TenantsAreNotApart FounderFoundsAgain
    KeysLookAlike NewAddressIsNotHeard LateSaveBeginsAnew StaleSaveIsStored AckSkipsReplicas
    ReadWithoutLease LeaseSkipsListedWrites CommitSkipsVersionCheck KeyLockIsIgnored
    MergeIgnoresGenerations WatchIsIgnored WriteWaitsForAllRegions FeedBeginsTooLate FeedTellsTwice
}

/// Activates an injected bug on this thread, replacing the previous one. `None` deactivates it.
pub fn activate(bug: Option<InjectedBug>) {
    current::activate(bug.map(Into::into));
}

/// Returns whether the given injected bug is active on this thread.
#[must_use]
pub fn is_active(bug: InjectedBug) -> bool {
    current::is_active(bug.into())
}

impl InjectedBug {
    /// Returns the bug's name on the simulator's command line.
    #[must_use]
    pub fn name(self) -> &'static str {
        current::InjectedBug::from(self).name()
    }

    /// Returns a one-sentence description of what the bug breaks.
    #[must_use]
    pub fn description(self) -> &'static str {
        current::InjectedBug::from(self).description()
    }

    /// Returns whether a simulation of only the core logic can trigger this bug.
    #[must_use]
    pub fn is_in_core(self) -> bool {
        current::InjectedBug::from(self).is_in_core()
    }

    #[deprecated(note = "renamed to `description`")]
    #[doc(hidden)]
    pub fn what(self) -> &'static str {
        self.description()
    }
}
