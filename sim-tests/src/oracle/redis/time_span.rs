//! A closed interval of simulated time.

#[derive(Clone, Copy, Debug)]
pub(super) struct TimeSpan {
    pub(super) from_us: u64,
    pub(super) until_us: u64,
}

impl TimeSpan {
    pub(super) fn overlaps(self, from_us: u64, until_us: u64) -> bool {
        self.from_us <= until_us && from_us <= self.until_us
    }

    pub(super) fn covers(self, from_us: u64, until_us: u64) -> bool {
        self.from_us <= from_us && until_us <= self.until_us
    }

    pub(super) fn extended_by(self, by_us: u64) -> Self {
        Self { until_us: self.until_us + by_us, ..self }
    }
}
