//! Chooses the ID of a new session and the node that creates it.

use sojourn_base::status::Failure;
use sojourn_model::session::ReplicaId;

use super::{Origin, Service, ids};
use crate::coordinator::{CreateSession, Place, Target, check_namespace};

/// The maximum number of IDs to generate before forwarding the request instead. The limit is needed because
/// this node may lose its last partition during the search.
const DRAWS_MAX: usize = 100_000;

/// The node on which a new session is created.
pub(super) enum NewPlace {
    /// Create the session on this node, with this ID.
    Here(String, Target),
    /// Forward the request to the first of these nodes that responds.
    There(Vec<ReplicaId>),
}

impl Service {
    /// Validates an adopted ID or generates a new one, and decides which node creates the session. Sets
    /// `create.is_new_id` accordingly.
    pub(super) async fn place_new(
        &self,
        namespace: &str,
        adopted_id: &str,
        create: &mut CreateSession,
        origin: Origin,
    ) -> Result<NewPlace, Failure> {
        check_namespace(namespace)?;
        // Only peers may set this flag: nodes of the previous release use it to forward Redis keys.
        if create.open_ended && origin == Origin::Client {
            return Err(Failure::field(
                "open_ended",
                "false, because only Redis keys can have no absolute timeout",
            ));
        }
        create.is_new_id = adopted_id.is_empty();
        if create.is_new_id {
            let elsewhere = || NewPlace::There(self.coordinator.router.others());
            return Ok(self
                .mint_here(namespace)
                .map_or_else(elsewhere, |(id, target)| NewPlace::Here(id, target)));
        }
        ids::check_adopted_id(adopted_id, self.allows_adopted_ids(namespace, origin).await?)?;
        let target = self.held_target(namespace, adopted_id).await?;
        Ok(match self.coordinator.place(target.partition) {
            Place::Here => NewPlace::Here(adopted_id.to_owned(), target),
            Place::There(replicas) => NewPlace::There(replicas),
        })
    }

    async fn allows_adopted_ids(&self, namespace: &str, origin: Origin) -> Result<bool, Failure> {
        // The forwarding node has already checked this.
        if origin == Origin::Peer {
            return Ok(true);
        }
        let policy = self.coordinator.policy(namespace).await?;
        Ok(policy.adopted_ids_allowed.map_or(self.coordinator.config.adopted_ids_allowed, |set| set == 1))
    }

    /// Generates IDs until one maps to a partition that this node serves, so that the write does not have to
    /// be forwarded.
    fn mint_here(&self, namespace: &str) -> Option<(String, Target)> {
        let router = &self.coordinator.router;
        if !router.holds_any() {
            return None;
        }
        // A public hash of the ID selects the partition, so this choice costs only a few of its 256 random bits.
        let ids = std::iter::repeat_with(|| ids::mint(&self.coordinator.env.rng));
        let targets = ids.map(|id| {
            let target = self.locate(namespace, &id);
            (id, target)
        });
        targets.take(DRAWS_MAX).find(|(_, target)| router.is_here(target.partition))
    }
}
