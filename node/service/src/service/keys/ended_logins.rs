//! Updates the global partition after a commit has ended logins.

use bytes::Bytes;
use futures::FutureExt;
use sojourn_model::session::{AuthState, Key, SessionView};

use super::RedisKeyService;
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
    pub(super) async fn record_ended_logins(
        &self,
        namespace: &str,
        logins: Vec<EndedLogin>,
        deadline: Deadline,
    ) {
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
            () = &mut record => {}
            () = self.coordinator.engine.monitor().wait_for_read_stall() => drop(self.stalled_logouts.run(record, None)),
        }
    }
}
