//! What clients may do, by the file of grants. Without one every client may do everything.

mod caller;
mod grants;
mod logins;
mod methods;
mod usage;

use std::collections::HashMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use parking_lot::{Mutex, RwLock};
use sojourn_base::env::Clock;
use sojourn_base::security::PeerIdentity;
use sojourn_base::security::identity::valid_name;
use sojourn_base::status::{Failure, Reason};
use tokio::sync::watch;

pub use caller::Caller;
pub use grants::{Grants, GrantsError};
pub use logins::LoginSource;
pub use methods::{METHODS, Role, method, role_of};
pub use usage::Counted;

use self::logins::FailedLogins;
use self::methods::{known_path, short};
use self::usage::Usage;
use crate::audit::{Audit, Entry};

/// Clients whose usage is tracked. Beyond that, all counts start again.
const CLIENTS_MAX: usize = 10_000;

/// Each client's denied requests get this many audit lines, and then one per second. Otherwise a client without any
/// grant could rotate the whole history away.
const DENIAL_LINES_BURST: u64 = 1_000;

/// The outcome of a call that was made.
const DONE: &str = "OK";

/// The grants that are in force, and how fast each client calls.
pub struct Access {
    grants: RwLock<Option<Arc<Grants>>>,
    /// Spares each request the lock while there are no grants. Grants are replaced, but never removed.
    has_grants: AtomicBool,
    /// Wakes the streams and connections that depend on a grant.
    renewals: watch::Sender<()>,
    usages: Mutex<HashMap<Arc<str>, Arc<Usage>>>,
    failed_logins: FailedLogins,
    audit: Option<Arc<Audit>>,
    clock: Arc<dyn Clock>,
}

impl Access {
    /// With these grants and this audit log, or without.
    #[must_use]
    pub fn new(grants: Option<Grants>, audit: Option<Arc<Audit>>, clock: Arc<dyn Clock>) -> Arc<Self> {
        let has_grants = AtomicBool::new(grants.is_some());
        let grants = RwLock::new(grants.map(Arc::new));
        Arc::new(Self {
            grants,
            has_grants,
            renewals: watch::Sender::new(()),
            usages: Mutex::default(),
            failed_logins: FailedLogins::default(),
            audit,
            clock,
        })
    }

    /// Puts other grants in force, for all calls from now on.
    pub fn renew(&self, grants: Grants) {
        *self.grants.write() = Some(Arc::new(grants));
        self.has_grants.store(true, Ordering::Release);
        self.renewals.send_replace(());
        self.record(Entry { method: "grants".to_owned(), outcome: DONE.to_owned(), ..Entry::default() });
    }

    fn record(&self, entry: Entry) {
        if let Some(audit) = &self.audit {
            audit.record(entry);
        }
    }

    fn refused(&self, client: &str, method: &str, role: Role, namespace: Option<&str>) -> Failure {
        let namespace = namespace.map(printable);
        let failure = refused(client, role, namespace);
        self.record_denial(client, method, namespace.unwrap_or_default(), failure.reason().as_str());
        failure
    }

    fn record_denial(&self, client: &str, method: &str, namespace: &str, outcome: &str) {
        let Some(audit) = &self.audit else { return };
        if self
            .usage(&client.into())
            .denials
            .try_acquire(self.clock.monotonic(), 1, DENIAL_LINES_BURST)
            .is_err()
        {
            return audit.omit_denial();
        }
        audit.record(Entry {
            client: client.to_owned(),
            method: short(method).to_owned(),
            namespace: namespace.to_owned(),
            outcome: outcome.to_owned(),
            ..Entry::default()
        });
    }

    /// Completes with the first result of `check`, which runs now and after each change of the grants.
    async fn until<T>(&self, check: impl Fn() -> Option<T>) -> T {
        let mut renewals = self.renewals.subscribe();
        loop {
            if let Some(result) = check() {
                return result;
            }
            // `self` holds the sender, so this cannot fail.
            let _ = renewals.changed().await;
        }
    }

    /// Completes when a client loses its last grant. One that has none may stay connected, to be told so.
    pub async fn until_revoked(&self, client: &str) {
        let is_known = || self.grants.read().as_ref().is_none_or(|grants| grants.knows(client));
        self.until(|| is_known().then_some(())).await;
        self.until(|| (!is_known()).then_some(())).await;
    }

    /// A caller by its certificate. Calls without one come from this process.
    pub fn caller(self: &Arc<Self>, identity: Option<&PeerIdentity>) -> Caller {
        match identity {
            Some(PeerIdentity::Client { name }) => self.client(name),
            Some(PeerIdentity::Node { .. }) | None => {
                Caller { access: self.clone(), client: None, usage: None }
            }
        }
    }

    /// A client by its name.
    pub fn client(self: &Arc<Self>, name: &str) -> Caller {
        let client: Arc<str> = name.into();
        let usage = self.grants.read().is_some().then(|| self.usage(&client));
        Caller { access: self.clone(), client: Some(client), usage }
    }

    fn usage(&self, client: &Arc<str>) -> Arc<Usage> {
        let mut usages = self.usages.lock();
        if usages.len() >= CLIENTS_MAX && !usages.contains_key(client) {
            usages.clear();
        }
        usages.entry(client.clone()).or_default().clone()
    }

    /// Connections that a client may have to this node; none: as many as there is room for.
    pub fn connections_max(&self, identity: &PeerIdentity) -> Option<u32> {
        let PeerIdentity::Client { name } = identity else { return None };
        self.grants.read().as_ref()?.connections_max(name)
    }

    /// Whether a client may call a method at all; in which namespaces is asked of its [`Caller`].
    ///
    /// # Errors
    /// It may not.
    pub fn may_call(&self, identity: &PeerIdentity, path: &str) -> Result<(), Failure> {
        let (PeerIdentity::Client { name }, Some(grants)) = (identity, self.grants.read().clone()) else {
            return Ok(());
        };
        let role = role_of(path);
        match role {
            Some(Role::Operate) if !grants.allows(name, Role::Operate, None) => {
                Err(self.refused(name, known_path(path), Role::Operate, None))
            }
            _ if grants.knows(name) => Ok(()),
            role => Err(self.refused(name, known_path(path), role.unwrap_or(Role::Operate), None)),
        }
    }
}

/// A request's namespace for errors and audit lines. It is not validated yet, so it may be huge, or a misplaced secret.
fn printable(namespace: &str) -> &str {
    if namespace.is_empty() || valid_name(namespace) { namespace } else { "(invalid)" }
}

fn refused(client: &str, role: Role, namespace: Option<&str>) -> Failure {
    let place = namespace.map_or_else(String::new, |namespace| format!(" in namespace {namespace}"));
    let message = format!("client {client} has not been granted the {} role{place}", role.name());
    let failure = Failure::new(Reason::NotGranted, message).with("client", client).with("role", role.name());
    match namespace {
        Some(namespace) => failure.with("namespace", namespace),
        None => failure,
    }
}

#[cfg(test)]
mod tests;
