//! Sets and lists the grants of clients.

use std::time::Duration;

use sojourn_base::status::Failure;
use sojourn_proto::access::v1 as pb;

use super::{AccessRuleService, check_name, require_roles};
use crate::access::Role;
use crate::access::cluster_rules::Rule;
use crate::access::permissions::{Permission, is_valid_pattern};
use crate::service::RequestPermit;

const GRANTS_PER_CLIENT_MAX: usize = 256;

impl AccessRuleService {
    /// Replaces a client's grants. Unless it revokes them all, it needs every role, so nobody gains one through it.
    pub async fn set_grants(
        &self,
        permit: &RequestPermit<'_>,
        request: pb::SetGrantsRequest,
        timeout: Option<Duration>,
    ) -> Result<pb::ChangeResponse, Failure> {
        let pb::SetGrantsRequest { client, grants, reset } = request;
        require_roles(permit, if grants.is_empty() && !reset { &[Role::Operate] } else { &Role::ALL })?;
        check_name("client", &client)?;
        if permit.caller().name() == Some(&client) {
            return Err(Failure::invalid_field(
                "client",
                "another client, because you could lock yourself out",
            ));
        }
        if grants.len() > GRANTS_PER_CLIENT_MAX || (reset && !grants.is_empty()) {
            return Err(Failure::invalid_field("grants", "at most 256, and empty for a reset"));
        }
        let permissions = grants.into_iter().map(decode_grant).collect::<Result<_, _>>()?;
        self.change(permit, &client, Rule::Grants((!reset).then_some(permissions)), timeout).await
    }

    /// Lists the grants that are in effect on this node.
    pub async fn list_grants(
        &self,
        permit: &RequestPermit<'_>,
        _: pb::ListGrantsRequest,
        timeout: Option<Duration>,
    ) -> Result<pb::ListGrantsResponse, Failure> {
        require_roles(permit, &[Role::Operate])?;
        self.service
            .run_with_admission_and_audit(permit, timeout, |_| self.service.coordinator.require_caught_up())
            .await?;
        let grants = self.current_grants();
        let clients = grants.clients().into_iter().map(|(client, from_cluster)| pb::ClientGrants {
            client: client.to_owned(),
            grants: grants.permissions(client).into_iter().map(encode_grant).collect(),
            from_cluster,
        });
        Ok(pb::ListGrantsResponse { clients: clients.collect() })
    }
}

fn decode_grant(grant: pb::Grant) -> Result<Permission, Failure> {
    let role = Role::ALL.into_iter().find(|role| role.name() == grant.role);
    let role = role.ok_or_else(|| {
        Failure::invalid_field("grants.role", "one of read, app, watch, export, admin, operate")
    })?;
    let (is_valid, allowed) = match role {
        Role::Operate => (grant.namespace.is_empty(), "empty for the operate role"),
        _ => {
            (is_valid_pattern(&grant.namespace), "a name from [a-z0-9_.-], a prefix with a trailing *, or *")
        }
    };
    if !is_valid {
        return Err(Failure::invalid_field("grants.namespace", allowed));
    }
    Ok(Permission { role, namespaces: grant.namespace })
}

fn encode_grant(permission: Permission) -> pb::Grant {
    pb::Grant { role: permission.role.name().to_owned(), namespace: permission.namespaces }
}
