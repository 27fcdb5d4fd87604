//! Updates the global partition after a commit has ended logins.

use bytes::Bytes;
use futures::FutureExt;
use sojourn_base::status::Failure;
use sojourn_model::session::{AuthState, Key, SessionView};

use super::{RedisKeyService, UnacknowledgedWrites};
use crate::coordinator::Deadline;

pub(super) struct EndedLogin {
    pub(super) key: Key,
    pub(super) auth: AuthState,
    /// The record before its logout, or `None` if the login has moved or was replaced.
    pub(super) logged_out_record: Option<Bytes>,
}

impl RedisKeyService {
    /// Unstable. Passes `listener` the last state of each key that this node ends for a reason other than a Redis command.
    /// Only the first listener is kept, and it must not block.
    #[doc(hidden)]
    pub fn set_ended_key_listener(&self, listener: Box<dyn Fn(SessionView<'_>) + Send + Sync>) {
        self.coordinator.ended_key_listener.get_or_init(|| listener);
    }

    /// This can need uncached records. If the disk does not return them, it continues without the commit, whose timeout
    /// would otherwise cancel it and fail a logout that has taken effect.
    ///
    /// Returns the markers for renamed keys, and the logouts' list changes, without which a global logout would take them
    /// for renames. Pass them to [`Self::wait_for_markers`] before the reply.
    pub(super) async fn record_ended_logins(
        &self,
        namespace: &str,
        logins: Vec<EndedLogin>,
        deadline: Deadline,
    ) -> UnacknowledgedWrites {
        let mut markers = UnacknowledgedWrites::default();
        markers.begin_write(&self.replication.partition_owners_and_leases(self.monotonic_now()));
        let logouts = logins
            .iter()
            .filter(|it| it.logged_out_record.is_some() && !it.auth.attributed_user().is_empty());
        // A list's shard is in the partition of its session.
        let mut awaited_keys: Vec<Key> = logouts.map(|it| it.key).collect();
        if !awaited_keys.is_empty() {
            awaited_keys.push(self.coordinator.key_in_global_partition());
        }
        let coordinator = self.coordinator.clone();
        let namespace = namespace.to_owned();
        let record = async move {
            // These markers end sessions, so they must not wait for the lists.
            for login in &logins {
                if let Some(record) = &login.logged_out_record {
                    coordinator.endings().end_renamed_keys(login.key, record).await;
                }
            }
            for EndedLogin { key, auth, .. } in logins {
                coordinator.remove_key_from_session_list(&namespace, key, &auth, deadline).await;
            }
        };
        let mut record = record.boxed();
        tokio::select! {
            biased;
            () = &mut record => {
                awaited_keys.into_iter().for_each(|key| self.make_reply_wait_for_last_write(key, &mut markers));
            }
            () = self.coordinator.engine.monitor().wait_for_read_stall() => drop(self.stalled_logouts.run(record, None)),
        }
        markers
    }

    /// Waits until the region has `markers`, so that a delete cannot outlive its marker if this node fails. A logout must
    /// succeed during a read stall, so that ends the wait.
    pub(super) async fn wait_for_markers(&self, markers: UnacknowledgedWrites) -> Result<(), Failure> {
        if markers.is_empty() {
            return Ok(());
        }
        Box::pin(async move {
            tokio::select! {
                biased;
                result = self.wait_until_acknowledged(markers) => result,
                () = self.coordinator.engine.monitor().wait_for_read_stall() => Ok(()),
            }
        })
        .await
    }
}
