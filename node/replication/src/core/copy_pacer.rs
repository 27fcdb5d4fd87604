//! Paces the log pages that a neighbor needs only for rebalancing, or to catch up with another region.
//!
//! A link delivers entries in order, so clients' writes wait behind these pages. A full flow-control window would delay
//! them for long enough to evict the neighbor. Instead, one page is in flight at a time, and its size follows its delay.

use std::time::Duration;

const PAGE_BYTES_MIN: usize = 8 << 10;
/// How much longer than the link's fastest page a page may take.
const DELAY_TARGET: Duration = Duration::from_millis(25);

enum PageState {
    Idle,
    Reading,
    /// The page has arrived once the link's acknowledged entry count reaches `entry_count`.
    InFlight {
        sent_bytes: usize,
        entry_count: u64,
        sent_at: Duration,
    },
}

pub(super) struct CopyPacer {
    state: PageState,
    page_bytes: usize,
    shortest_delay: Duration,
}

impl CopyPacer {
    pub(super) fn new() -> Self {
        Self { state: PageState::Idle, page_bytes: PAGE_BYTES_MIN, shortest_delay: Duration::MAX }
    }

    pub(super) fn has_page_in_flight(&self) -> bool {
        matches!(self.state, PageState::InFlight { .. })
    }

    /// Returns the size of the page to read.
    pub(super) fn begin_page(&mut self, bytes_max: usize) -> usize {
        self.state = PageState::Reading;
        self.page_bytes = self.page_bytes.min(bytes_max);
        self.page_bytes
    }

    /// Records the end of a log read, after which the link has sent `entry_count` entries in total.
    pub(super) fn record_read(&mut self, sent_bytes: usize, entry_count: u64, now: Duration) {
        self.state = match self.state {
            PageState::Reading if sent_bytes > 0 => {
                PageState::InFlight { sent_bytes, entry_count, sent_at: now }
            }
            _ => PageState::Idle,
        };
    }

    pub(super) fn record_ack(&mut self, acked_entry_count: u64, now: Duration) {
        if let PageState::InFlight { sent_bytes, entry_count, sent_at } = self.state
            && acked_entry_count >= entry_count
        {
            let delay = now.saturating_sub(sent_at);
            self.state = PageState::Idle;
            self.shortest_delay = self.shortest_delay.min(delay);
            self.page_bytes = match delay <= self.shortest_delay + DELAY_TARGET {
                // A partial page does not show that the neighbor can take a larger one.
                true => self.page_bytes.max(2 * sent_bytes),
                false => PAGE_BYTES_MIN.max(sent_bytes / 2),
            };
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn page_size_follows_the_neighbors_speed_at_any_distance() {
        for (round_trip_ms, bytes_per_ms) in [(0, 1_000), (0, 20_000), (80, 20_000)] {
            let mut pacer = CopyPacer::new();
            let mut now = Duration::ZERO;
            for page in 1..100 {
                let bytes = pacer.begin_page(16 << 20);
                let apply_ms = (bytes / bytes_per_ms) as u64;
                assert!(page < 20 || (10..70).contains(&apply_ms), "a page takes {apply_ms} ms");
                pacer.record_read(bytes, page, now);
                now += Duration::from_millis(round_trip_ms + apply_ms);
                pacer.record_ack(page, now);
            }
        }
    }
}
