//! Shares when each API key was last used, as one attribute per key. The record is separate from the rules, so that
//! these writes make no node decode the rules again.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use sojourn_base::status::Failure;
use sojourn_model::command::Changes;
use sojourn_model::session::{Value, ValueKind};

use super::AccessRuleService;
use crate::access::key_table::KeyTable;
use crate::coordinator::Deadline;

const CHECK_INTERVAL: Duration = Duration::from_secs(3);
/// A use is written only if it is this much later than the stored one.
const RESOLUTION_MS: u64 = 4 * 60_000;
/// Keys that this node does not know may be in other nodes' files, so it keeps the most recently used ones.
const UNKNOWN_KEYS_MAX: usize = 2_000;

type LastUses = BTreeMap<String, u64>;

impl AccessRuleService {
    pub(super) async fn read_last_uses(&self) -> Result<LastUses, Failure> {
        let record = self.service.coordinator.read_access_record(self.last_use_key).await?;
        let attributes = record.iter().filter_map(|record| record.body()).flat_map(|body| &body.attributes);
        let parse = |value: &Value| str::from_utf8(&value.bytes).ok()?.parse::<u64>().ok();
        let uses = attributes.filter_map(|(id, register)| {
            let concurrent = register.writes().iter().filter_map(|write| parse(write.value.as_ref()?));
            Some((id.to_string(), concurrent.max()?))
        });
        Ok(uses.collect())
    }

    pub(super) async fn share_last_uses(self: Arc<Self>) {
        let coordinator = &self.service.coordinator;
        let mut stored = LastUses::new();
        loop {
            tokio::time::sleep(CHECK_INTERVAL).await;
            let is_due = plan_write(
                &self.access_control.effective_rules().keys,
                &stored,
                coordinator.env.clock.wall_ms(),
            )
            .is_some();
            // After a failure, the next iteration retries.
            if is_due
                && let Ok(current) =
                    coordinator.run_with_in_flight_slot(None, |deadline| self.write_last_uses(deadline)).await
            {
                stored = current;
            }
        }
    }

    /// Returns the uses that were stored before.
    async fn write_last_uses(&self, deadline: Deadline) -> Result<LastUses, Failure> {
        let coordinator = &self.service.coordinator;
        let stored = self.read_last_uses().await?;
        let changes = plan_write(
            &self.access_control.effective_rules().keys,
            &stored,
            coordinator.engine.trusted_wall_ms()?,
        );
        if let Some(changes) = changes {
            coordinator.write_access_record(self.last_use_key, changes, deadline).await?;
        }
        Ok(stored)
    }
}

fn plan_write(table: &KeyTable, stored: &LastUses, now_ms: u64) -> Option<Changes> {
    let mut due = BTreeMap::new();
    for key in table.keys_by_hash.values() {
        let used_at_ms = key.last_used_at_ms.load(Ordering::Relaxed);
        let due_at_ms = stored.get(&key.id).map_or(1, |at_ms| at_ms.saturating_add(RESOLUTION_MS));
        // A use in the future was recorded while the clock was wrong.
        if (due_at_ms..=now_ms).contains(&used_at_ms) {
            due.insert(
                key.id.as_str().into(),
                Value { kind: ValueKind::Text, bytes: used_at_ms.to_string().into() },
            );
        }
    }
    if due.is_empty() {
        return None;
    }
    let known: BTreeSet<&String> = table.keys_by_hash.values().map(|key| &key.id).collect();
    let mut unknown: Vec<_> = stored.iter().filter(|(id, _)| !known.contains(id)).collect();
    unknown.sort_by_key(|(_, at_ms)| std::cmp::Reverse(**at_ms));
    Some(Changes {
        set_attributes: due.into_iter().collect(),
        remove_attributes: unknown.iter().skip(UNKNOWN_KEYS_MAX).map(|(id, _)| id.as_str().into()).collect(),
        ..Changes::default()
    })
}
