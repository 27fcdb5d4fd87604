//! Chooses the ID of a new session and the node that creates it.

use sojourn_base::status::Failure;
use sojourn_model::session::ReplicaId;

use super::request::RoutedRequest;
use super::{RequestSource, SessionRequestService, ids};
use crate::coordinator::{CreateSessionRequest, PartitionLocation, RequestedSession, check_namespace};

/// The maximum number of session IDs to generate in search of one that maps to a local partition. After that,
/// the request is forwarded. Without a limit, the search would never end if this node lost its last
/// partition.
const ID_GENERATION_ATTEMPTS_MAX: usize = 100_000;

/// The node on which a new session is created.
pub(super) enum CreateRoute {
    /// Create the session on this node, with this ID.
    Local(String, RequestedSession),
    /// Forward the request to the first of these nodes that responds.
    Remote(Vec<ReplicaId>),
}

impl SessionRequestService {
    /// Decides which node creates a session. Validates the session ID that the client supplied,
    /// or generates an ID if it is empty. Sets `create.is_new_id` if the ID is generated.
    pub(super) async fn route_create_request(
        &self,
        route: RoutedRequest<'_>,
        create: &mut CreateSessionRequest,
    ) -> Result<CreateRoute, Failure> {
        let RoutedRequest { namespace, session_id: adopted_id, source, id_options } = route;
        check_namespace(namespace)?;
        if create.open_ended {
            return Err(Failure::invalid_field(
                "open_ended",
                "false, because only Redis keys can have no absolute timeout",
            ));
        }
        create.is_new_id = adopted_id.is_empty();
        if id_options.switched_at_ms != 0 {
            // An ID that is empty by mistake must not yield a session.
            if create.is_new_id && id_options.login_proof.is_empty() {
                return Err(Failure::invalid_field(
                    "switched_at_ms",
                    "0 unless adopted_session_id or login_proof is set",
                ));
            }
        } else if !id_options.login_proof.is_empty() {
            return Err(Failure::invalid_field("login_proof", "empty unless switched_at_ms is set"));
        }
        if create.is_new_id {
            let remote = || CreateRoute::Remote(self.coordinator.router.other_serving_nodes());
            return Ok(self
                .generate_id_in_local_partition(namespace, id_options.is_short)
                .map_or_else(remote, |(id, target)| CreateRoute::Local(id, target)));
        }
        ids::check_client_supplied_id(adopted_id, self.allows_client_supplied_ids(namespace, source).await?)?;
        let target = self.locate_session_checking_disk(namespace, adopted_id).await?;
        Ok(match self.coordinator.locate_partition(target.partition) {
            PartitionLocation::Here => CreateRoute::Local(adopted_id.to_owned(), target),
            PartitionLocation::There(replicas) => CreateRoute::Remote(replicas),
        })
    }

    async fn allows_client_supplied_ids(
        &self,
        namespace: &str,
        source: RequestSource,
    ) -> Result<bool, Failure> {
        // The forwarding node has already checked this.
        if source == RequestSource::Peer {
            return Ok(true);
        }
        let policy = self.coordinator.policies().policy(namespace).await?;
        Ok(policy
            .adopted_ids_allowed
            .map_or(self.coordinator.config.adopted_ids_allowed, |setting| setting == 1))
    }

    /// Generates IDs until one maps to a partition that this node serves, so that the write does not have to
    /// be forwarded.
    fn generate_id_in_local_partition(
        &self,
        namespace: &str,
        is_short: bool,
    ) -> Option<(String, RequestedSession)> {
        let router = &self.coordinator.router;
        if !router.serves_any_partition() {
            return None;
        }
        // A public hash of the ID selects the partition, so this choice costs only a few of its random bits.
        let ids = std::iter::repeat_with(|| ids::generate_session_id(&self.coordinator.env.rng, is_short));
        let targets = ids.map(|id| {
            let target = self.key_and_partition_for_new_session(namespace, &id);
            (id, target)
        });
        targets.take(ID_GENERATION_ATTEMPTS_MAX).find(|(_, target)| router.serves_partition(target.partition))
    }
}
