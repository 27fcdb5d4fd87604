//! Formats the summary that `sojourn-sim run` prints after the last seed.

use std::time::Duration;

use sojourn_sim::coverage::expressible;
use sojourn_sim::prose::{count, held_back};

use super::Tally;
use crate::cli::output::Table;

impl Tally {
    /// Returns the summary lines: fault coverage, speed and request counts, followed by the failing seeds.
    pub(crate) fn summary(&self, real: Duration) -> Vec<String> {
        let mut lines = self.faults();
        lines.push(String::new());
        lines.push(format!(
            "{} in {:.1} s: {:.0} per minute, {:.1} times real time",
            count(self.seeds, "seed"),
            real.as_secs_f64(),
            self.seeds_per_minute(real),
            self.speed(real),
        ));
        lines.extend(self.runs());
        let counts = self.counts;
        lines.push(format!(
            "requests: {} succeeded, {} rejected, {} with an unknown result",
            counts.succeeded, counts.refused, counts.unknown
        ));
        lines.extend(self.redis());
        lines.extend(self.scenario.is_none().then(|| self.pairs()));
        let mut failures: Vec<_> = self.failures.iter().collect();
        failures.sort_by_key(|failure| failure.seed);
        lines.extend(failures.iter().map(|failure| self.line(failure)));
        let unfinished = held_back(self.held_back);
        if failures.is_empty() {
            let but = unfinished.map(|runs| format!("; {runs}")).unwrap_or_default();
            lines.push(format!("no invariant was violated{but}"));
        } else {
            lines.extend(unfinished);
        }
        lines
    }

    /// Returns a table of the number of runs in which each fault class was injected and had an effect. For a
    /// scenario, the table omits classes that were never injected.
    fn faults(&self) -> Vec<String> {
        let mut table = Table::new(["fault", "injected in", "had an effect in"]);
        for class in expressible(self.level) {
            let seen = self.coverage.of(class);
            if self.scenario.is_some() && seen.fired == 0 {
                continue;
            }
            table.row([class.name().to_owned(), count(seen.fired, "run"), count(seen.observed, "run")]);
        }
        table.render()
    }

    /// Describes the shortest run's duration and the number of faults per run. Returns `None` if no run has
    /// finished.
    fn runs(&self) -> Option<String> {
        let (us_min, faults_min) = self.least?;
        Some(format!(
            "each run: at least {:.1} simulated seconds and {}; {:.1} faults on average",
            us_min as f64 / 1e6,
            count(faults_min, "fault"),
            self.faults_begun as f64 / self.seeds as f64
        ))
    }

    fn redis(&self) -> Option<String> {
        let redis = &self.redis;
        (redis.acknowledged + redis.unknown > 0).then(|| {
            format!(
                "Redis requests: {} acknowledged ({} while single-server guarantees applied), \
                 {} with an unknown result; writes were acknowledged during {} of {} fault kinds",
                redis.acknowledged,
                redis.strict,
                redis.unknown,
                redis.acknowledged_under.len(),
                expressible(self.level).count()
            )
        })
    }

    fn pairs(&self) -> String {
        let (seen, possible) = self.coverage.pairs(self.level);
        format!("pairs of fault kinds that had an effect in the same run: {seen} of {possible}")
    }
}
