//! Waits for other replicas to confirm a write.

use std::collections::BTreeMap;
use std::time::Duration;

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use sojourn_base::status::{Failure, Reason};
use sojourn_model::session::epoch::covers;
use sojourn_replication::{Consistency, Fetched};
use sojourn_storage::engine::Committed;

use super::{CausalToken, Coordinator, Deadline, Target};

/// The number of replicas in each region.
type Counts = BTreeMap<String, usize>;

/// How often other replicas are polled for the state that an earlier request wrote.
const LOOK_AGAIN: Duration = Duration::from_millis(20);

impl Coordinator {
    /// Waits until as many replicas have confirmed a write as its consistency level requires.
    pub(super) async fn confirm(
        &self,
        target: Target,
        committed: &Committed,
        level: Consistency,
        deadline: Deadline,
    ) -> Result<(), Failure> {
        let wait = deadline.left_to_wait(&*self.env.clock);
        // Without a dot, this request wrote nothing, so there are no acknowledgments to wait for.
        let Some(dot) = committed.dot else {
            return self.confirm_state(target, committed, level, wait).await;
        };
        let acks = |wait| self.replicas.wait_acks(target.partition, dot, level, wait);
        // On shutdown, stop waiting and report the confirmations that have arrived so far.
        let outcome = match self.closing.run_until_cancelled(acks(wait)).await {
            Some(outcome) => outcome,
            None => acks(Duration::ZERO).await,
        };
        outcome.map_err(|short| self.partial(target, committed, level, &short.reached, &short.missing))
    }

    /// Polls other replicas until they have the state in `committed`. Used when a request changed nothing
    /// because an earlier request had already made the change.
    async fn confirm_state(
        &self,
        target: Target,
        committed: &Committed,
        level: Consistency,
        wait: Duration,
    ) -> Result<(), Failure> {
        let all_have = |held: &[Fetched]| held.iter().all(|held| has(held, committed));
        let (mut reached, mut missing) = (BTreeMap::new(), BTreeMap::new());
        let look = async {
            loop {
                match self.replicas.fetch(target.key, level, wait).await {
                    Ok(held) if all_have(&held) => return true,
                    Ok(held) => (reached, missing) = self.count_having(&held, committed),
                    Err(short) => {
                        (reached, missing) = (short.reached, short.missing);
                        return false;
                    }
                }
                tokio::time::sleep(LOOK_AGAIN).await;
            }
        };
        let is_confirmed = tokio::time::timeout(wait, look).await.unwrap_or(false);
        let partial = || self.partial(target, committed, level, &reached, &missing);
        is_confirmed.then_some(()).ok_or_else(partial)
    }

    /// Counts by region the replicas that have the committed state, including this one, and the responding
    /// replicas that do not.
    fn count_having(&self, held: &[Fetched], committed: &Committed) -> (Counts, Counts) {
        let membership = self.router.membership();
        let (mut having, mut other) = (Counts::new(), Counts::new());
        having.insert(self.router.region().to_owned(), 1);
        for held in held {
            let Some(node) = membership.nodes.get(&held.replica) else { continue };
            let counts = if has(held, committed) { &mut having } else { &mut other };
            *counts.entry(node.region.clone()).or_default() += 1;
        }
        (having, other)
    }

    /// Builds the error for a write that was applied, but confirmed by fewer replicas than its consistency
    /// level requires.
    fn partial(
        &self,
        target: Target,
        committed: &Committed,
        level: Consistency,
        reached: &Counts,
        missing: &Counts,
    ) -> Failure {
        let token = CausalToken::encode(target.partition, &committed.vector);
        let own = (level == Consistency::LocalQuorum).then(|| self.router.region());
        unconfirmed(reached, missing, own)
            .with("replica_id", self.router.own().0)
            .with("causal_token", URL_SAFE_NO_PAD.encode(token))
    }
}

/// Returns whether another replica has all the writes in `committed`. The replica may also have newer writes:
/// while clients keep writing, the two states might never be equal.
fn has(held: &Fetched, committed: &Committed) -> bool {
    let covers_it = || !held.held_in_part && covers(&held.vector, &committed.vector);
    held.state.as_ref() == Some(&committed.state) || covers_it()
}

/// Builds the error that lists which regions have enough confirmations and which are still pending.
/// `only_region` is set if the consistency level involves only one region.
fn unconfirmed(reached: &Counts, missing: &Counts, own: Option<&str>) -> Failure {
    let is_asked = |region: &&String| own.is_none_or(|own| own == region.as_str());
    let has_enough = |region: &&String| !missing.contains_key(*region) && reached[*region] > 0;
    let applied: Vec<&str> = reached.keys().filter(is_asked).filter(has_enough).map(String::as_str).collect();
    let pending: Vec<&str> = missing.keys().map(String::as_str).collect();
    let applied_in =
        if applied.is_empty() { "at this replica".into() } else { format!("in {}", applied.join(", ")) };
    let message = format!(
        "applied {applied_in}; pending in {}: too few replicas acknowledged the write in time, but it is not \
         rolled back and continues to replicate",
        pending.join(", ")
    );
    Failure::new(Reason::ConsistencyNotReached, message)
        .with("applied", true)
        .with("applied_regions", applied.join(","))
        .with("pending_regions", pending.join(","))
        .with("reached", by_region(reached))
        .with("missing", by_region(missing))
}

/// Formats per-region counts, for example as `eu=2,us=0`.
pub(super) fn by_region(counts: &BTreeMap<String, usize>) -> String {
    let pairs: Vec<String> = counts.iter().map(|(region, count)| format!("{region}={count}")).collect();
    pairs.join(",")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_shortfall_names_the_regions_and_that_the_write_is_applied() {
        let counts = |counts: &[(&str, usize)]| counts.iter().map(|(name, n)| ((*name).into(), *n)).collect();
        let (reached, missing) = (counts(&[("eu", 2), ("us", 0)]), counts(&[("us", 2)]));
        let error = unconfirmed(&reached, &missing, None).into_error();
        assert_eq!(error.reason, "CONSISTENCY_NOT_REACHED");
        let facts = ["applied", "reached", "missing"].map(|fact| error.metadata[fact].as_str());
        assert_eq!(facts, ["true", "eu=2,us=0", "us=2"]);
        let regions = ["applied_regions", "pending_regions"].map(|fact| error.metadata[fact].as_str());
        assert_eq!(regions, ["eu", "us"]);
        assert!(error.message.starts_with("applied in eu; pending in us"), "{}", error.message);
        let own =
            unconfirmed(&counts(&[("eu", 1), ("us", 3)]), &counts(&[("eu", 1)]), Some("eu")).into_error();
        assert!(own.message.starts_with("applied at this replica; pending in eu"), "{}", own.message);
        assert_eq!(own.metadata["applied_regions"], "");
    }
}
