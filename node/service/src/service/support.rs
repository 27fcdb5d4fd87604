//! The console's support operations: finding a user, listing their sessions, and ending or erasing them.
//!
//! Every operation is checked against the operator's grants, and is audited, including lookups. The
//! results serialize to the JSON that the page receives, and contain neither session IDs nor values.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use futures::future::try_join_all;
use serde::Serialize;
use sojourn_base::status::Failure;
use sojourn_model::internal::login_history::Login;
use sojourn_model::session::{Key, Partition, SessionView};
use sojourn_proto::directory::v1::ErasureReceipt;
use sojourn_replication::Consistency;
use sojourn_storage::engine::Durability;

use super::audit::failure_reason;
use super::{RequestPermit, SessionRequestService};
use crate::access::{Caller, Method, Role};
use crate::audit::AuditEntry;
use crate::coordinator::{
    Deadline, LoginState, PrincipalName, RevocationReceipt, RevocationWaitOptions, WriteOptions,
    check_principal, device_name,
};

/// The revocation reason of a session that an operator has ended.
const REVOCATION_REASON: &str = "console";

const SESSIONS_PER_PAGE: usize = 20;
const MATCHES_MAX: usize = 20;
const SAMPLE_PAGES_MAX: usize = 16;
const RECORDS_PER_SAMPLE_PAGE: usize = 256;
const TIMEOUT: Duration = Duration::from_secs(15);
/// How long one request for a logout's progress waits for the remaining regions.
const CONFIRMATION_WAIT: Duration = Duration::from_secs(1);
/// The replication lag from which a region's logins are reported as possibly missing.
const LAG_MAX: Duration = Duration::from_secs(5);

/// Serves the support requests of one console operator.
pub struct SupportService {
    service: Arc<SessionRequestService>,
    caller: Caller,
}

/// The namespaces in which a user has recently logged in.
#[derive(Serialize)]
pub struct UserMatches {
    namespaces: Vec<String>,
    /// False if some namespaces were not searched.
    is_complete: bool,
    /// The regions whose latest logins this node may lack.
    lagging_regions: Vec<String>,
}

/// One page of a user's active and ended sessions.
#[derive(Serialize)]
pub struct SessionPage {
    sessions: Vec<SessionReport>,
    total: usize,
    page_size: usize,
}

#[derive(Serialize)]
struct SessionReport {
    /// The session's hash, as in the audit log. It cannot be used as a session ID.
    reference: String,
    device: String,
    region: String,
    login_at_ms: u64,
    is_listed: bool,
    #[serde(flatten)]
    state: LoginState,
}

/// How far a logout has replicated.
#[derive(Serialize)]
pub struct LogoutProgress {
    /// Identifies the logout to [`SupportService::watch_logout`].
    token: String,
    regions: Vec<RegionProgress>,
    /// Only in the first response to a global logout.
    sessions_ended: Option<usize>,
}

#[derive(Serialize)]
struct RegionProgress {
    region: String,
    confirmed_nodes: usize,
    nodes: usize,
    is_complete: bool,
}

impl SupportService {
    /// Creates the service.
    #[must_use]
    pub fn new(service: Arc<SessionRequestService>, caller: Caller) -> Self {
        Self { service, caller }
    }

    /// Searches the namespaces that the operator may read for the user with exactly this name.
    pub async fn find_user(&self, principal: &str) -> Result<UserMatches, Failure> {
        let coordinator = &self.service.coordinator;
        let find = |_| async move {
            check_principal(principal)?;
            coordinator.require_caught_up().await?;
            let (candidates, mut is_complete) = self.namespaces_with_users().await?;
            let mut namespaces = Vec::new();
            for namespace in candidates.into_iter().filter(|it| self.caller.has_role(Role::Read, it)) {
                if coordinator
                    .principals()
                    .load_logins(PrincipalName { namespace: &namespace, principal })
                    .await?
                    .is_empty()
                {
                    continue;
                }
                if namespaces.len() == MATCHES_MAX {
                    is_complete = false;
                    break;
                }
                namespaces.push(namespace);
            }
            Ok(UserMatches {
                namespaces,
                is_complete,
                lagging_regions: self.service.lagging_regions(LAG_MAX),
            })
        };
        self.caller.require_role_anywhere("FindUser", Role::Read)?;
        let permit = RequestPermit::with_rate_limit_check_only(&self.caller, "FindUser")?;
        self.run_permitted(&permit, None, find).await
    }

    /// Returns a page of a user's sessions, starting with those that may be active.
    pub async fn list_sessions(
        &self,
        name: PrincipalName<'_>,
        offset: usize,
    ) -> Result<SessionPage, Failure> {
        let coordinator = &self.service.coordinator;
        let list = |_| async move {
            name.validate()?;
            coordinator.require_caught_up().await?;
            let logins = coordinator.principals().load_logins(name).await?;
            let total = logins.len();
            let page = logins.into_iter().skip(offset).take(SESSIONS_PER_PAGE);
            let sessions = try_join_all(page.map(|login| self.report_session(name, login))).await?;
            Ok(SessionPage { sessions, total, page_size: SESSIONS_PER_PAGE })
        };
        self.run(Method::new("ViewSessions", Role::Read), name.namespace, None, list).await
    }

    /// Ends the session with a reference from [`Self::list_sessions`].
    pub async fn end_session(
        &self,
        name: PrincipalName<'_>,
        reference: &str,
    ) -> Result<LogoutProgress, Failure> {
        let coordinator = &self.service.coordinator;
        let key = u128::from_str_radix(reference, 16).ok().map(|hash| Key(hash.to_be_bytes()));
        let end = |deadline| async move {
            let key = key.ok_or_else(|| Failure::invalid_field("reference", "from the list of sessions"))?;
            let wait = RevocationWaitOptions::default();
            coordinator
                .principals()
                .revoke_principal_session(name, key, REVOCATION_REASON, logout_options(), wait, deadline)
                .await
        };
        Ok(self.run(Method::logout("EndSession", Role::App), name.namespace, key, end).await?.into())
    }

    /// Performs a global logout.
    pub async fn end_all_sessions(&self, name: PrincipalName<'_>) -> Result<LogoutProgress, Failure> {
        let wait = RevocationWaitOptions::default();
        let end = |deadline| {
            self.service.coordinator.principals().end_sessions_of_principal(
                name,
                None,
                logout_options(),
                wait,
                deadline,
            )
        };
        let outcome =
            self.run(Method::logout("EndAllSessions", Role::App), name.namespace, None, end).await?;
        Ok(LogoutProgress { sessions_ended: Some(outcome.sessions_ended), ..outcome.receipt.into() })
    }

    /// Waits briefly for all regions to confirm a logout, and reports which have.
    pub async fn watch_logout(&self, token: &str) -> Result<LogoutProgress, Failure> {
        let coordinator = &self.service.coordinator;
        let watch = |_| async move {
            let token = URL_SAFE_NO_PAD
                .decode(token)
                .map_err(|_| Failure::invalid_field("token", "from a logout"))?;
            let wait = RevocationWaitOptions { all: true, regions: Vec::new() };
            let deadline =
                Deadline::after(Some(CONFIRMATION_WAIT), &coordinator.config, &*coordinator.env.clock);
            coordinator.query_principal_logout_progress(&token, wait, deadline).await
        };
        // As for `Receipt`, the token names no namespace.
        let permit = RequestPermit::with_rate_limit_check_only(&self.caller, "WatchLogout")?;
        Ok(self.run_permitted(&permit, None, watch).await?.into())
    }

    /// Starts to erase a user.
    pub async fn erase_user(&self, name: PrincipalName<'_>) -> Result<ErasureReceipt, Failure> {
        let erase =
            |deadline| self.service.coordinator.erasures().erase_principal(name, logout_options(), deadline);
        let response =
            self.run(Method::logout("ErasePrincipal", Role::App), name.namespace, None, erase).await?;
        Ok(response.receipt.unwrap_or_default())
    }

    /// Reports how far an erasure has progressed.
    pub async fn watch_erasure(&self, namespace: &str, token: &str) -> Result<ErasureReceipt, Failure> {
        let watch = |_| self.service.coordinator.erasures().erasure_receipt(namespace, token);
        self.run(Method::new("WatchErasure", Role::Read), namespace, None, watch).await
    }

    /// Authorizes an operation, and runs it like [`Self::run_permitted`].
    async fn run<T, Work: Future<Output = Result<T, Failure>>>(
        &self,
        method: Method,
        namespace: &str,
        session: Option<Key>,
        work: impl FnOnce(Deadline) -> Work,
    ) -> Result<T, Failure> {
        let permit = self.service.acquire_permit_for(&self.caller, method, namespace)?;
        self.run_permitted(&permit, session, work).await
    }

    /// Runs an operation under admission control, and audits it.
    async fn run_permitted<T, Work: Future<Output = Result<T, Failure>>>(
        &self,
        permit: &RequestPermit<'_>,
        session: Option<Key>,
        work: impl FnOnce(Deadline) -> Work,
    ) -> Result<T, Failure> {
        let _in_flight = self.caller.acquire_concurrent_request_permit(permit.priority())?;
        let entry = self.caller.begin_audit(permit.method_name(), permit.namespace())?;
        let result =
            Box::pin(self.service.coordinator.run_through_read_stall(permit.priority(), Some(TIMEOUT), work))
                .await;
        // A reference that matches no session could be anything, such as a pasted session ID.
        let session = session.filter(|_| result.is_ok()).map(format_reference).unwrap_or_default();
        let entry = entry.map(|entry| AuditEntry { session, ..entry });
        self.caller.finish_audit(entry, failure_reason(&result));
        result
    }

    /// Returns the namespaces to search, and whether that list is complete.
    async fn namespaces_with_users(&self) -> Result<(BTreeSet<String>, bool), Failure> {
        let coordinator = &self.service.coordinator;
        let (mut names, mut is_complete) = coordinator.engine.global_partition_filter().namespaces();
        // After a restart, the list is incomplete until the first sweep. A sample finds all but the rarest namespaces.
        let partition = Partition::global(coordinator.partition_count);
        let mut after = None;
        for _ in 0..SAMPLE_PAGES_MAX {
            if is_complete {
                break;
            }
            let page = coordinator.engine.scan(partition, after, RECORDS_PER_SAMPLE_PAGE).await?;
            for (key, record) in &page {
                names.insert(SessionView::open(record, &coordinator.decode_limits)?.namespace().to_owned());
                after = Some(*key);
            }
            is_complete = page.len() < RECORDS_PER_SAMPLE_PAGE;
        }
        Ok((names, is_complete))
    }

    async fn report_session(&self, name: PrincipalName<'_>, login: Login) -> Result<SessionReport, Failure> {
        let state = self.service.coordinator.principals().inspect_login(name, &login).await?;
        Ok(SessionReport {
            reference: format_reference(login.entry.key),
            device: device_name(&login.entry).to_owned(),
            region: login.entry.region.to_string(),
            login_at_ms: login.entry.login_ms,
            is_listed: login.is_listed,
            state,
        })
    }
}

/// Overrides the namespace's consistency level. During a network partition, it could turn a logout that is in effect into
/// an error, without the receipt that the operator watches.
fn logout_options() -> WriteOptions {
    WriteOptions {
        consistency: Some(Consistency::LocalOne),
        durability: Some(Durability::Synced),
        ..WriteOptions::default()
    }
}

fn format_reference(key: Key) -> String {
    format!("{:032x}", u128::from_be_bytes(key.0))
}

impl From<RevocationReceipt> for LogoutProgress {
    fn from(receipt: RevocationReceipt) -> Self {
        let regions = receipt.regions.into_iter().map(|(region, status)| RegionProgress {
            region,
            confirmed_nodes: status.holding,
            nodes: status.replicas,
            is_complete: status.complete,
        });
        Self {
            token: URL_SAFE_NO_PAD.encode(receipt.token),
            regions: regions.collect(),
            sessions_ended: None,
        }
    }
}
