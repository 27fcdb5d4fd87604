//! Authenticates a connection, and closes it when its password changes.

use std::sync::Arc;
use std::time::Duration;

use sojourn_base::transport::Slot;
use sojourn_service::access::{Caller, Counted, LoginSource};
use tokio_util::sync::CancellationToken;

use super::Connection;
use crate::client::Client;
use crate::error::{Answer, TOO_MANY_CLIENTS, error};
use crate::protocol::Reply;

/// The user name for a client that does not specify one.
pub(super) const DEFAULT_USER: &str = "default";
/// How long a new connection may take to log in.
pub(super) const LOGIN_TIMEOUT: Duration = Duration::from_secs(30);

/// The user whose connection limit and password apply to a connection. This state survives `RESET`, so that a
/// client cannot use `RESET` to evade the limit.
#[derive(Default)]
pub(super) struct Login {
    user: String,
    _counted: Option<Counted>,
    pub(super) password_changed: CancellationToken,
}

/// Completes if the connection is evicted or times out before its first login. Never completes after a login.
pub(super) async fn expulsion(anonymous: Option<Slot>, has_logged_in: CancellationToken) {
    if let Some(slot) = anonymous {
        tokio::select! {
            // Check the login first. An authenticated connection may be in the middle of a commit, and must
            // not be interrupted.
            biased;
            () = has_logged_in.cancelled() => {}
            _ = tokio::time::timeout(LOGIN_TIMEOUT, slot.evicted.cancelled()) => return,
        }
    }
    std::future::pending().await
}

impl Connection {
    /// Returns whether the client has authenticated, or no passwords are configured.
    pub(crate) fn is_admitted(&self) -> bool {
        self.is_logged_in || self.client.shared.passwords.is_empty()
    }

    /// Authenticates the connection. A user who has no individual password must present the common password,
    /// and gets the grants of `default`.
    pub(crate) async fn log_in(&mut self, user: &[u8], password: &[u8]) -> Answer {
        let shared = self.client.shared.clone();
        if shared.passwords.is_empty() {
            return error(
                "ERR AUTH <password> called without any password configured for the default user. Are you sure your configuration is correct?",
            );
        }
        let own = str::from_utf8(user).ok().filter(|user| !user.is_empty() && shared.passwords.has(user));
        let user = own.unwrap_or(DEFAULT_USER);
        let access = shared.keys.access();
        let check = || shared.passwords.check(own.unwrap_or_default(), password);
        let Some(password_changed) = access.log_in(LoginSource::new("AUTH", &self.peer, user), check).await
        else {
            return error("WRONGPASS invalid username-password pair or user is disabled.");
        };
        let caller = access.client(user);
        self.count_against(&caller)?;
        self.login.password_changed = password_changed;
        if let Some(subscriber) = &self.subscriber {
            subscriber.set_caller(caller.clone());
        }
        self.client = Arc::new(Client { caller, ..Client::clone(&self.client) });
        self.is_logged_in = true;
        self.has_logged_in.cancel();
        Ok(Reply::OK)
    }

    /// Counts the connection against the connection limit of `caller`. If the limit is reached, fails and
    /// marks the connection as closing.
    pub(super) fn count_against(&mut self, caller: &Caller) -> Answer<()> {
        let user = caller.name().unwrap_or_default();
        if self.login.user == user {
            return Ok(());
        }
        let Ok(counted) = caller.connect() else {
            self.is_over = true;
            self.client.shared.report_rejection(user);
            return error(TOO_MANY_CLIENTS);
        };
        self.login = Login { user: user.to_owned(), _counted: counted, ..Login::default() };
        Ok(())
    }
}
