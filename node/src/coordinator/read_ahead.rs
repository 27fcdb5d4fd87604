//! Reads into memory what a call about a live session needs, so that it can then be carried out at once.

use super::{Coordinator, Target};
use crate::session::{Key, SessionView};

impl Coordinator {
    /// Reads a session's record, its principal's and its policy's from the disk, as far as memory lacks them. False if
    /// that changes nothing: all was there, or there is no such session, or the disk has lost some of it.
    pub async fn read_ahead(&self, target: Target) -> bool {
        let was_held = self.engine.state_now(target.key).is_some();
        self.read_all(target).await.is_some_and(|has_read_others| has_read_others || !was_held)
    }

    /// Says whether memory lacked a record that decides, beside the session's own, whether the session may be used.
    async fn read_all(&self, target: Target) -> Option<bool> {
        let record = self.engine.read(target.key).await.ok()??;
        let now_ms = self.engine.trusted_wall_ms().ok()?;
        let mut view = SessionView::open(&record.state, &self.decode_limits).ok()?;
        let (namespace, login) = (view.namespace(), view.take_login().ok()?);
        let mut has_read = self.records.policy_now(namespace).is_none();
        if has_read {
            self.engine.read(self.records.policy_key(namespace)).await.ok()?;
        }
        let Some(principal) = login.map(|login| login.principal) else { return Some(has_read) };
        let sessions_max = self.records.policy_now(namespace)?.ok()?.policy.sessions_max();
        let deciding = self.records.deciding(self.records.place(namespace, principal), sessions_max, now_ms);
        let missing: Vec<Key> = deciding.filter(|key| self.engine.state_now(*key).is_none()).collect();
        for key in missing {
            self.engine.read(key).await.ok()?;
            has_read = true;
        }
        Some(has_read)
    }
}
