//! Checks and adopts the sessions of the store that an application used before Sojourn.

mod login_proof;

use crdts::CvRDT;
use sojourn_base::status::Failure;
use sojourn_model::command::Changes;
use sojourn_model::internal::admission::LoginEvidence;
use sojourn_model::session::VersionVector;
use sojourn_replication::RemoteSessionLookupClient;

use self::login_proof::{LoginProof, hash_user};
use super::request::RoutedRequest;
use super::{RequestPermit, SessionRequestService, SessionResponse};
use crate::access::Role;
use crate::coordinator::{
    Adoption, CreateSessionRequest, Deadline, OperationOutcome, PrincipalName, RequestedSession,
    check_namespace,
};

impl SessionRequestService {
    /// Unstable. Returns the proof for a login that happens now. `principal` is empty for an anonymous session.
    #[doc(hidden)]
    pub async fn issue_login_proof(
        &self,
        permit: &RequestPermit<'_>,
        principal: &str,
    ) -> Result<String, Failure> {
        let name = PrincipalName { namespace: permit.namespace(), principal };
        Ok(self.build_current_proof(permit, name).await?.encode())
    }

    /// Unstable. Fails if a session in the previous store has ended. Otherwise, returns the proof for its renewal.
    #[doc(hidden)]
    pub async fn check_previous_session(
        &self,
        permit: &RequestPermit<'_>,
        session_id: &str,
        content: Changes,
        login_proof: &str,
    ) -> Result<String, Failure> {
        let namespace = permit.namespace();
        let name = user_of(namespace, &content);
        // The session may be exempt from a logout that its proof does not cover. Checking it after reading the logouts
        // shows that it has survived all of them.
        let mut renewal = self.build_current_proof(permit, name).await?;
        let evidence = self.read_login_proof(name, login_proof).await?;
        let key = self.locate_session(namespace, session_id)?.key;
        self.coordinator.check_outside_session(namespace, key, content, &evidence).await?;
        renewal.evidence.not_before_ms = evidence.not_before_ms;
        renewal.evidence.seen_logouts.merge(evidence.seen_logouts);
        Ok(renewal.encode())
    }

    /// Adopts a session, on a node that serves its partition.
    pub(super) async fn adopt_session(
        &self,
        route: RoutedRequest<'_>,
        target: RequestedSession,
        request: &CreateSessionRequest,
        deadline: Deadline,
    ) -> Result<SessionResponse, Failure> {
        let RoutedRequest { namespace, session_id, id_options, .. } = route;
        let candidates = if request.is_new_id {
            Default::default()
        } else {
            self.list_storage_keys_to_try(namespace, session_id).await?
        };
        let name = user_of(namespace, &request.changes.changes);
        let evidence = self.read_login_proof(name, &id_options.login_proof).await?;
        let adoption =
            Adoption { namespace, request, switched_at_ms: id_options.switched_at_ms, evidence: &evidence };
        let (session_key, result) =
            self.coordinator.adopt_session(adoption, target, &candidates, deadline).await.map_err(
                |failure| {
                    if request.is_new_id { failure.with_new_session_id(session_id) } else { failure }
                },
            )?;
        let reachable = RemoteSessionLookupClient::round_trips(&*self.replication);
        self.coordinator
            .wait_for_adoption_to_replicate(&result, |it| reachable.contains_key(it), deadline)
            .await?;
        Ok(SessionResponse {
            outcome: OperationOutcome::Created(result),
            session_key,
            replica_id: self.replica_id(),
            new_session_id: session_id.to_owned(),
        })
    }

    async fn build_current_proof(
        &self,
        permit: &RequestPermit<'_>,
        name: PrincipalName<'_>,
    ) -> Result<LoginProof, Failure> {
        permit.require_role(Role::App)?;
        check_namespace(name.namespace)?;
        if !name.principal.is_empty() {
            name.validate()?;
        }
        self.coordinator.require_caught_up().await?;
        let evidence = LoginEvidence {
            not_before_ms: self.coordinator.engine.trusted_wall_ms()?,
            seen_logouts: self.coordinator.principals().load_global_logouts(name).await?,
        };
        Ok(LoginProof { lineage: self.local_cluster_instance_id()?, user_hash: hash_user(name), evidence })
    }

    /// Returns what a proof shows about the login of `name`. A missing or malformed one shows nothing.
    async fn read_login_proof(&self, name: PrincipalName<'_>, text: &str) -> Result<LoginEvidence, Failure> {
        let Some(LoginProof { lineage, user_hash, mut evidence }) = LoginProof::decode(text) else {
            return Ok(LoginEvidence::default());
        };
        if user_hash != hash_user(name) {
            // A proof cannot list another user's logouts, so only its time orders them.
            evidence.seen_logouts = self.coordinator.principals().load_global_logouts(name).await?;
            if self.coordinator.principals().has_global_logout_since(name, evidence.not_before_ms).await? {
                evidence.seen_logouts = VersionVector::new();
            }
        } else if lineage != self.local_cluster_instance_id()? {
            evidence.import_from(&lineage);
        }
        Ok(evidence)
    }
}

fn user_of<'a>(namespace: &'a str, content: &'a Changes) -> PrincipalName<'a> {
    PrincipalName { namespace, principal: content.set_auth.as_ref().map_or("", |login| &login.principal) }
}
