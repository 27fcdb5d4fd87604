//! Decides when to purge the log and the database, and how far each is purged. All times are in milliseconds since the
//! Unix epoch.
//!
//! An entry's timestamp does not show when it arrived, so the log's age is tracked with periodic *marks*.
//!
//! This module is pure: it uses no clock, randomness or I/O.

use std::collections::VecDeque;
use std::time::Duration;

use crate::engine::codec::{ByteReader, MalformedDataError, put_number};

const FORMAT_VERSION: u8 = 1;
/// The log is purged in this many steps per age limit.
const MARKS_PER_AGE_LIMIT: u64 = 16;
/// Each mark costs several syncs.
const MARK_INTERVAL_MS_MIN: u64 = 500;

#[derive(Clone, Copy)]
pub(super) struct AgeLimit {
    pub(super) ms: u64,
}

impl AgeLimit {
    pub(super) fn mark_interval_ms(self) -> u64 {
        (self.ms / MARKS_PER_AGE_LIMIT).max(MARK_INTERVAL_MS_MIN)
    }

    /// Returns how long the newest entry before a mark is kept. The oldest one then reaches the limit.
    pub(super) fn retention_ms(self) -> u64 {
        self.ms.saturating_sub(self.mark_interval_ms())
    }
}

/// States that everything that was logged before `at_ms` is in the blocks below `next_block`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Mark {
    pub(super) at_ms: u64,
    pub(super) next_block: u64,
    /// How many final states had been cached. Not stored.
    pub(super) ended_state_count: u64,
    /// When to purge, on the monotonic clock, so that a jump of the wall clock does not shorten the log. Not stored.
    pub(super) deadline: Option<Duration>,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum DatabaseStage {
    #[default]
    Idle,
    MergingDeltas,
    Rewriting {
        position: u64,
    },
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct PurgeSchedule {
    pub(super) marks: VecDeque<Mark>,
    pub(super) log_purged_until_ms: u64,
    pub(super) database_purged_until_ms: u64,
    pub(super) database_purge_started_ms: u64,
    pub(super) database_stage: DatabaseStage,
}

impl PurgeSchedule {
    pub(super) fn purged_until_ms(&self) -> u64 {
        self.log_purged_until_ms.min(self.database_purged_until_ms)
    }

    /// Discards the times that were taken while the clock was ahead. They would claim that future changes are purged.
    pub(super) fn discard_times_after(&mut self, now_ms: u64) {
        self.marks.retain(|mark| mark.at_ms <= now_ms);
        for time_ms in [
            &mut self.log_purged_until_ms,
            &mut self.database_purged_until_ms,
            &mut self.database_purge_started_ms,
        ] {
            if *time_ms > now_ms {
                *time_ms = 0;
            }
        }
    }

    pub(super) fn last_mark_ms(&self) -> u64 {
        self.marks.back().map_or(self.log_purged_until_ms, |mark| mark.at_ms)
    }

    /// Returns the newest mark up to which the log must be purged.
    pub(super) fn due_mark(&mut self, limit: AgeLimit, now_ms: u64, monotonic: Duration) -> Option<Mark> {
        let mut due = None;
        for mark in &mut self.marks {
            let remaining_ms = mark.at_ms.saturating_add(limit.retention_ms()).saturating_sub(now_ms);
            if *mark.deadline.get_or_insert(monotonic + Duration::from_millis(remaining_ms)) <= monotonic {
                due = Some(*mark);
            }
        }
        due
    }

    pub(super) fn on_log_purged(&mut self, until: Mark) {
        self.marks.retain(|mark| mark.at_ms > until.at_ms);
        self.log_purged_until_ms = until.at_ms;
    }

    /// A database purge starts at half of the age limit, which leaves time for it to finish.
    pub(super) fn is_database_due(&self, limit: AgeLimit, now_ms: u64) -> bool {
        let since_ms = match self.database_purged_until_ms.max(self.log_purged_until_ms) {
            0 => self.marks.front().map_or(now_ms, |first| first.at_ms),
            _ => self.database_purged_until_ms,
        };
        now_ms.saturating_sub(since_ms) >= limit.ms / 2
    }

    pub(super) fn encode(&self) -> Vec<u8> {
        let (stage, position) = match self.database_stage {
            DatabaseStage::Idle => (0, 0),
            DatabaseStage::MergingDeltas => (1, 0),
            DatabaseStage::Rewriting { position } => (2, position),
        };
        let mut out = vec![FORMAT_VERSION, stage];
        let header = [
            position,
            self.log_purged_until_ms,
            self.database_purged_until_ms,
            self.database_purge_started_ms,
        ];
        let marks = self.marks.iter().flat_map(|mark| [mark.at_ms, mark.next_block]);
        header.into_iter().chain(marks).for_each(|number| put_number(&mut out, number));
        out
    }

    pub(super) fn decode(bytes: Vec<u8>) -> Result<Self, MalformedDataError> {
        let mut reader = ByteReader::new(bytes.into());
        let database_stage = match (reader.read_byte()?, reader.read_byte()?, reader.read_varint()?) {
            (FORMAT_VERSION, 0, _) => DatabaseStage::Idle,
            (FORMAT_VERSION, 1, _) => DatabaseStage::MergingDeltas,
            (FORMAT_VERSION, 2, position) => DatabaseStage::Rewriting { position },
            _ => return Err(MalformedDataError),
        };
        let mut schedule = Self {
            marks: VecDeque::new(),
            log_purged_until_ms: reader.read_varint()?,
            database_purged_until_ms: reader.read_varint()?,
            database_purge_started_ms: reader.read_varint()?,
            database_stage,
        };
        while !reader.is_empty() {
            let mark =
                Mark { at_ms: reader.read_varint()?, next_block: reader.read_varint()?, ..Mark::default() };
            schedule.marks.push_back(mark);
        }
        Ok(schedule)
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    const LIMIT: AgeLimit = AgeLimit { ms: 16_000 };

    fn schedule_with_mark(at_ms: u64) -> PurgeSchedule {
        PurgeSchedule {
            marks: [Mark { at_ms, next_block: 7, ..Mark::default() }].into(),
            ..PurgeSchedule::default()
        }
    }

    #[test]
    fn wall_clock_jump_does_not_shorten_the_log() {
        let mut schedule = schedule_with_mark(1_000);
        assert_eq!(schedule.due_mark(LIMIT, 1_000, Duration::ZERO), None);
        assert_eq!(schedule.due_mark(LIMIT, 900_000, Duration::from_secs(14)), None);
        assert!(schedule.due_mark(LIMIT, 901_000, Duration::from_secs(15)).is_some());
    }

    #[test]
    fn downtime_counts_toward_the_age() {
        let mut schedule = PurgeSchedule::decode(schedule_with_mark(1_000).encode()).unwrap();
        assert_eq!(schedule.due_mark(LIMIT, 16_000, Duration::ZERO).map(|mark| mark.next_block), Some(7));
        assert!(schedule.is_database_due(LIMIT, 9_000) && !schedule.is_database_due(LIMIT, 8_999));
    }

    proptest! {
        #[test]
        fn fuzz_decoded_schedule_round_trips(stage in 0..4_u8, noise in prop::collection::vec(any::<u8>(), 0..60)) {
            if let Ok(schedule) = PurgeSchedule::decode([vec![FORMAT_VERSION, stage], noise].concat()) {
                prop_assert_eq!(PurgeSchedule::decode(schedule.encode()), Ok(schedule));
            }
        }
    }
}
