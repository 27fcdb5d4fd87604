//! Authenticates a connection, and closes it when its password changes or its access is revoked.

use std::sync::Arc;
use std::time::Duration;

use futures::FutureExt;
use sojourn_base::transport::ConnectionSlot;
use sojourn_service::access::{Caller, ClientConcurrencyPermit, LoginThrottleKey};
use tokio_util::sync::{CancellationToken, DropGuard};

use super::Connection;
use crate::client::ClientContext;
use crate::error::{CommandResult, TOO_MANY_CLIENTS_ERROR, fail_with_reply};
use crate::protocol::Reply;

/// The user name for a client that does not specify one.
pub(super) const DEFAULT_USER: &str = "default";
/// How long a new connection may take to log in.
pub(super) const TIME_TO_AUTHENTICATE_MAX: Duration = Duration::from_secs(30);

/// The user that a connection last logged in as, and whose connection limit it counts against. This state
/// survives `RESET`, so that a client cannot use `RESET` to evade the limit.
#[derive(Default)]
pub(super) struct LoginState {
    user_name: String,
    _connection_limit_guard: Option<ClientConcurrencyPermit>,
    /// Stops the task that waits for the user's grants to be revoked.
    _revocation_watch: Option<DropGuard>,
    pub(super) password_change_signal: CancellationToken,
}

/// Completes when an unauthenticated connection must be closed, either because the login timeout has passed
/// or to make room for a newer connection. Never completes once the client has logged in.
pub(super) async fn wait_for_login_timeout_or_eviction(
    unauthenticated_slot: Option<ConnectionSlot>,
    first_login: CancellationToken,
) {
    if let Some(slot) = unauthenticated_slot {
        tokio::select! {
            // Check the login first. An authenticated connection may be in the middle of a commit, and must
            // not be interrupted.
            biased;
            () = first_login.cancelled() => {}
            _ = tokio::time::timeout(TIME_TO_AUTHENTICATE_MAX, slot.eviction_token.cancelled()) => return,
        }
    }
    std::future::pending().await
}

impl Connection {
    /// Returns whether the client may run commands. This is true once the client has authenticated, and is
    /// always true if no passwords are configured.
    pub(super) fn is_authenticated(&self) -> bool {
        self.has_authenticated || self.client_context.server_state.passwords.is_empty()
    }

    /// Authenticates the connection. A `user` who has no configured password is treated as the default user,
    /// for both the password check and permissions.
    pub(super) async fn log_in(&mut self, user: &[u8], password: &[u8]) -> CommandResult {
        let shared = self.client_context.server_state.clone();
        if shared.passwords.is_empty() {
            return fail_with_reply(
                "ERR AUTH <password> called without any password configured for the default user. Are you sure your configuration is correct?",
            );
        }
        let configured_user =
            str::from_utf8(user).ok().filter(|user| !user.is_empty() && shared.passwords.has_user(user));
        let user = configured_user.unwrap_or(DEFAULT_USER);
        let access = shared.key_service.access_control();
        let check = || shared.passwords.verify(configured_user.unwrap_or_default(), password);
        let Some(password_changed) =
            access.run_password_check(LoginThrottleKey::new("AUTH", &self.peer_address, user), check).await
        else {
            return fail_with_reply("WRONGPASS invalid username-password pair or user is disabled.");
        };
        let caller = access.caller_for_client(user);
        self.enforce_user_connection_limit(&caller)?;
        self.login_state.password_change_signal = password_changed;
        if let Some(subscriber) = &self.subscriber {
            shared.pubsub_broker.set_caller(subscriber, caller.clone());
        }
        self.client_context =
            Arc::new(ClientContext { caller, ..ClientContext::clone(&self.client_context) });
        self.has_authenticated = true;
        self.canceled_on_first_login.cancel();
        Ok(Reply::OK)
    }

    /// Counts the connection against the connection limit of `caller`. If the limit is reached, fails and
    /// marks the connection as closing.
    pub(super) fn enforce_user_connection_limit(&mut self, caller: &Caller) -> CommandResult<()> {
        let user = caller.name().unwrap_or_default();
        if self.login_state.user_name == user {
            return Ok(());
        }
        let Ok(guard) = caller.acquire_redis_connection_slot() else {
            self.is_closing = true;
            self.client_context.server_state.report_rejected_connection(user);
            return fail_with_reply(TOO_MANY_CLIENTS_ERROR);
        };
        self.login_state = LoginState {
            user_name: user.to_owned(),
            _connection_limit_guard: guard,
            _revocation_watch: Some(self.close_when_revoked(caller)),
            ..LoginState::default()
        };
        Ok(())
    }

    /// Closes the connection when `caller` loses its last grant, until the result is dropped. A separate task waits
    /// for that, so that commands do not pay for it.
    fn close_when_revoked(&self, caller: &Caller) -> DropGuard {
        let revoked = caller.wait_until_revoked();
        let abort = self.abort.clone();
        let stop = CancellationToken::new();
        let watch = stop.clone().run_until_cancelled_owned(async move {
            revoked.await;
            abort.cancel();
        });
        self.client_context.server_state.env.spawn.spawn("redis.revocation", Box::pin(watch.map(drop)));
        stop.drop_guard()
    }
}
