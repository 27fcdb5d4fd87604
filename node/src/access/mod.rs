//! What clients may do, by the file of grants. Without one every client may do everything.

mod grants;
mod methods;
mod pace;
mod renewal;

use std::collections::HashMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use parking_lot::{Mutex, RwLock};

pub use grants::{Grants, GrantsError};
pub use methods::{METHODS, Role, method, role_of};
pub use renewal::GrantsRenewal;

use self::grants::Quota;
use self::methods::{audited, short};
use self::pace::{Pace, UnderWay};
use crate::audit::{Audit, Entry};
use crate::env::Clock;
use crate::security::PeerIdentity;
use crate::status::{Failure, Reason};

/// Clients whose pace is kept in mind; beyond that all begin anew.
const PACES_MAX: usize = 10_000;

/// The outcome of a call that was made.
const DONE: &str = "OK";

/// The grants that are in force, and how fast each client calls.
pub struct Access {
    grants: RwLock<Option<Arc<Grants>>>,
    /// Spares each request the lock while there are no grants. Grants are replaced, but never removed.
    has_grants: AtomicBool,
    paces: Mutex<HashMap<Arc<str>, Arc<Pace>>>,
    audit: Option<Arc<Audit>>,
    clock: Arc<dyn Clock>,
}

/// Who makes a call.
#[derive(Clone)]
pub struct Caller {
    access: Arc<Access>,
    /// None: a node, or this process itself.
    client: Option<Arc<str>>,
    pace: Option<Arc<Pace>>,
}

impl Access {
    /// With these grants and this audit log, or without.
    #[must_use]
    pub fn new(grants: Option<Grants>, audit: Option<Arc<Audit>>, clock: Arc<dyn Clock>) -> Arc<Self> {
        let has_grants = AtomicBool::new(grants.is_some());
        let grants = RwLock::new(grants.map(Arc::new));
        Arc::new(Self { grants, has_grants, paces: Mutex::default(), audit, clock })
    }

    /// Puts other grants in force, for all calls from now on.
    pub fn renew(&self, grants: Grants) {
        *self.grants.write() = Some(Arc::new(grants));
        self.has_grants.store(true, Ordering::Release);
        self.record(Entry { method: "grants".to_owned(), outcome: DONE.to_owned(), ..Entry::default() });
    }

    fn record(&self, entry: Entry) {
        if let Some(audit) = &self.audit {
            audit.record(entry);
        }
    }

    fn refused(&self, client: &str, method: &str, role: Role, namespace: Option<&str>) -> Failure {
        let failure = refused(client, role, namespace);
        self.record_refusal(client, method, namespace.unwrap_or_default(), &failure);
        failure
    }

    fn record_refusal(&self, client: &str, method: &str, namespace: &str, failure: &Failure) {
        self.record(Entry {
            client: client.to_owned(),
            method: short(method).to_owned(),
            namespace: namespace.to_owned(),
            outcome: failure.reason().as_str().to_owned(),
            ..Entry::default()
        });
    }

    /// A caller by its certificate. Calls without one come from this process.
    pub fn caller(self: &Arc<Self>, identity: Option<&PeerIdentity>) -> Caller {
        match identity {
            Some(PeerIdentity::Client { name }) => self.client(name),
            Some(PeerIdentity::Node { .. }) | None => {
                Caller { access: self.clone(), client: None, pace: None }
            }
        }
    }

    /// A client by its name.
    pub fn client(self: &Arc<Self>, name: &str) -> Caller {
        let client: Arc<str> = name.into();
        let pace = self.grants.read().is_some().then(|| self.pace(&client));
        Caller { access: self.clone(), client: Some(client), pace }
    }

    fn pace(&self, client: &Arc<str>) -> Arc<Pace> {
        let mut paces = self.paces.lock();
        if paces.len() >= PACES_MAX && !paces.contains_key(client) {
            paces.clear();
        }
        paces.entry(client.clone()).or_default().clone()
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
                Err(self.refused(name, path, Role::Operate, None))
            }
            _ if grants.knows(name) => Ok(()),
            role => Err(self.refused(name, path, role.unwrap_or(Role::Operate), None)),
        }
    }
}

impl Caller {
    /// The client's name; none of a node.
    #[must_use]
    pub fn name(&self) -> Option<&str> {
        self.client.as_deref()
    }

    /// Lets a call go on if its client may make it in the namespace, and calls no faster than it may.
    ///
    /// # Errors
    /// It may not, or not now.
    pub fn admit(&self, method: &str, role: Role, namespace: &str) -> Result<(), Failure> {
        let Some((client, grants)) = self.judged() else { return Ok(()) };
        self.check_grant(client, &grants, method, role, namespace)?;
        let (Some(pace), Some(most)) = (&self.pace, grants.calls_per_second_max(client)) else {
            return Ok(());
        };
        pace.take(self.access.clock.monotonic(), most).map_err(|wait| {
            let message = format!("{client} makes more than {most} calls a second at this node");
            Failure::new(Reason::TooManyCalls, message).with("limit", most).retry_after(wait)
        })
    }

    /// Checks a grant without counting a request against the rate limit.
    pub(crate) fn require(&self, method: &str, role: Role, namespace: &str) -> Result<(), Failure> {
        let Some((client, grants)) = self.judged() else { return Ok(()) };
        self.check_grant(client, &grants, method, role, namespace)
    }

    fn check_grant(
        &self,
        client: &str,
        grants: &Grants,
        method: &str,
        role: Role,
        namespace: &str,
    ) -> Result<(), Failure> {
        if grants.allows(client, role, Some(namespace)) {
            return Ok(());
        }
        Err(self.access.refused(client, method, role, Some(namespace)))
    }

    /// A place for a call that has to wait, if the client has a limit of those.
    pub(crate) fn enter(&self) -> Result<Option<UnderWay<'_>>, Failure> {
        let Some((client, grants)) = self.judged() else { return Ok(None) };
        let Some((pace, most)) = self.pace.as_ref().zip(grants.calls_under_way_max(client)) else {
            return Ok(None);
        };
        pace.enter(most).map(Some).ok_or_else(|| {
            let message = format!("{client} has {most} calls under way at this node, and may have no more");
            Failure::new(Reason::TooManyCalls, message).with("limit", most)
        })
    }

    /// Lets the client make a session if its namespace may have one more at this node. `held` tells how many it has, and
    /// how many bytes they take.
    ///
    /// # Errors
    /// It may not.
    pub fn admit_session(&self, namespace: &str, held: impl FnOnce() -> (u64, u64)) -> Result<(), Failure> {
        let Some((client, grants)) = self.judged() else { return Ok(()) };
        let Some(Quota { sessions_max, bytes_max, .. }) = grants.quota(namespace) else { return Ok(()) };
        let (sessions, bytes) = held();
        let full = [("sessions", sessions, sessions_max), ("bytes", bytes, bytes_max)];
        let full = full.into_iter().find(|(_, held, most)| most.is_some_and(|most| *held >= most));
        let Some((what, held, Some(most))) = full else { return Ok(()) };
        let message = format!("namespace {namespace} has {held} {what} at this node and may have {most}");
        let failure = Failure::new(Reason::NamespaceFull, message).with("limit", most).with("actual", held);
        self.access.record_refusal(client, "Create", namespace, &failure);
        Err(failure)
    }

    /// The line of a call in the audit log, to be given to [`Self::ended`]; none if it is not to be there.
    ///
    /// # Errors
    /// It is to be there, and the log cannot be written.
    pub fn begin(&self, method: &str, namespace: &str) -> Result<Option<Entry>, Failure> {
        let (Some(audit), Some(method)) = (&self.access.audit, audited(method)) else { return Ok(None) };
        audit.admit()?;
        let client = self.client.as_deref().unwrap_or_default().to_owned();
        let (method, namespace) = (method.to_owned(), namespace.to_owned());
        Ok(Some(Entry { client, method, namespace, ..Entry::default() }))
    }

    /// Writes the line of a call that has its answer; `failed` names why it has failed.
    pub fn ended(&self, entry: Option<Entry>, failed: Option<&str>) {
        if let Some(entry) = entry {
            self.access.record(Entry { outcome: failed.unwrap_or(DONE).to_owned(), ..entry });
        }
    }

    /// Whether lists may show a namespace to the client.
    #[must_use]
    pub fn sees(&self, namespace: &str) -> bool {
        self.judged().is_none_or(|(client, grants)| grants.sees(client, namespace))
    }

    /// The client and the grants that it is judged by; none if it may do everything.
    fn judged(&self) -> Option<(&str, Arc<Grants>)> {
        let client = self.client.as_deref().filter(|_| self.access.has_grants.load(Ordering::Acquire))?;
        Some((client, self.access.grants.read().clone()?))
    }
}

fn refused(client: &str, role: Role, namespace: Option<&str>) -> Failure {
    let place = namespace.map_or_else(String::new, |namespace| format!(" in namespace {namespace}"));
    let message = format!("client {client} has no grant of role {}{place}", role.name());
    let failure = Failure::new(Reason::NotGranted, message).with("client", client).with("role", role.name());
    match namespace {
        Some(namespace) => failure.with("namespace", namespace),
        None => failure,
    }
}

#[cfg(test)]
mod tests;
