//! Revokes and lists the certificates of nodes and clients.

use std::collections::BTreeSet;
use std::time::Duration;

use sojourn_base::internal::{CertificateInfo, RevocationSet, client_owner, node_owner};
use sojourn_base::security::PeerIdentity;
use sojourn_base::status::{Failure, Reason};
use sojourn_membership::{Node, NodeState};
use sojourn_proto::access::v1 as pb;

use super::{AccessRuleService, check_name, require_roles};
use crate::access::Role;
use crate::access::cluster_rules::{ClusterRules, Entry};
use crate::service::RequestPermit;

/// How far another clock may move a revocation into the future, during which no new certificate is accepted.
const ISSUER_CLOCK_LEAD_MAX_MS: u64 = 60 * 60 * 1_000;
/// For how long revoking a name again counts as a repetition of its last revocation.
const REPETITION_PERIOD_MS: u64 = 24 * 60 * 60 * 1_000;

impl AccessRuleService {
    /// Revokes certificates. `caller` is the certificate with which the request was sent.
    pub async fn revoke_certificate(
        &self,
        permit: &RequestPermit<'_>,
        caller: Option<&CertificateInfo>,
        request: pb::RevokeCertificateRequest,
        timeout: Option<Duration>,
    ) -> Result<pb::ChangeResponse, Failure> {
        require_roles(permit, &[Role::Operate])?;
        // Nodes have every role, so a stolen one could otherwise revoke the operators.
        let Some(caller) = caller.filter(|caller| matches!(caller.identity, PeerIdentity::Client { .. }))
        else {
            return Err(Failure::new(
                Reason::NotGranted,
                "revoking a certificate requires a client certificate",
            ));
        };
        self.require_finalized_upgrade()?;
        let owner = match (request.node.as_str(), request.client.as_str()) {
            (node, "") => check_name("node", node).map(|()| node_owner(node))?,
            ("", client) => check_name("client", client).map(|()| client_owner(client))?,
            _ => return Err(Failure::invalid_field("client", "empty if node is set")),
        };
        let only = self.parse_certificate("only", &request.only, &owner)?;
        let keep = self.parse_certificate("keep", &request.keep, &owner)?;
        let revocations = match (&only, &keep) {
            (Some(only), None) => vec![key_revocation(only)],
            (None, keep) => self.plan_revocation_by_name(&owner, keep.as_ref(), &request)?,
            (Some(_), Some(_)) => return Err(Failure::invalid_field("keep", "empty if only is set")),
        };
        let mut after = self.tls.registry().revocations();
        after.merge(revocations.iter().cloned());
        if keep.as_ref().is_some_and(|keep| after.covers(keep)) {
            return Err(rejection(
                "the certificate to keep is revoked, or has the same key as a revoked one",
            ));
        }
        // This node may never have seen the certificate that it revokes by name.
        let covers_all =
            only.is_none() || self.tls.registry().newest_seen(&owner).is_some_and(|it| after.covers(&it));
        let is_target = |node: &Node| covers_all && keep.is_none() && node.name == request.node;
        self.check_lockout(&after, caller, &is_target, request.force)?;
        let subject =
            only.as_ref().map_or_else(|| owner.clone(), |only| format!("{owner} {}", only.key_sha256));
        let rules = revocations.into_iter().map(Entry::from).map(|entry| (entry.name, entry.rule)).collect();
        self.change_all(permit, &subject, rules, &is_target, timeout).await
    }

    /// An older release cannot read the rules once they contain a certificate.
    pub(super) fn require_finalized_upgrade(&self) -> Result<(), Failure> {
        if self.service.coordinator.engine.is_upgrade_finalized() {
            return Ok(());
        }
        Err(rejection(
            "revoking certificates requires a finalized upgrade; run `sojourn upgrade finalize`, or use tls.crl_file",
        ))
    }

    /// Rejects restored rules that would stop a member, or lock out the client that restores them.
    pub(super) fn check_restored_revocations(
        &self,
        rules: &ClusterRules,
        caller: Option<&CertificateInfo>,
    ) -> Result<(), Failure> {
        let restored: RevocationSet = rules.certificate_revocations().collect();
        let registry = self.tls.registry();
        let membership = self.service.coordinator.router.membership();
        let members = membership.nodes.values().filter(|node| node.state != NodeState::Removed);
        let in_use = members.filter_map(|node| registry.newest_seen(&node_owner(&node.name)));
        let owners: BTreeSet<String> = in_use
            .chain([self.tls.own_certificate()])
            .chain(caller.cloned())
            .filter(|certificate| restored.covers(certificate) && !registry.is_revoked(certificate))
            .map(|certificate| certificate.owner)
            .collect();
        if owners.is_empty() {
            return Ok(());
        }
        let owners = Vec::from_iter(owners).join(", ");
        Err(rejection(format!(
            "the backup revokes the certificates in use by {owners}; issue new ones, and restart those nodes"
        )))
    }

    fn parse_certificate(
        &self,
        field: &str,
        der: &[u8],
        owner: &str,
    ) -> Result<Option<CertificateInfo>, Failure> {
        if der.is_empty() {
            return Ok(None);
        }
        match CertificateInfo::parse(der, &self.tls.cluster_id) {
            Ok(certificate) if certificate.owner == owner => Ok(Some(certificate)),
            _ => Err(Failure::invalid_field(field, &format!("a certificate of {owner} in this cluster"))),
        }
    }

    fn plan_revocation_by_name(
        &self,
        owner: &str,
        keep: Option<&CertificateInfo>,
        request: &pb::RevokeCertificateRequest,
    ) -> Result<Vec<pb::CertificateRevocation>, Failure> {
        let now_ms = self.service.coordinator.engine.trusted_wall_ms()?;
        let latest_ms = now_ms.saturating_add(ISSUER_CLOCK_LEAD_MAX_MS);
        let seen = self.tls.registry().newest_seen(owner);
        let issued_until_ms = if let Some(keep) = keep {
            if keep.issued_at_ms > latest_ms {
                return Err(Failure::invalid_field("keep", "a certificate that has already been issued"));
            }
            keep.issued_at_ms.saturating_sub(1)
        } else {
            if !request.force {
                self.check_intent(owner, seen.as_ref(), request)?;
            }
            // A repeated command only checks the receipt. It must not hit a replacement that is not in use yet.
            let earlier =
                self.tls.registry().revocations().issued_until_ms(owner).filter(|until_ms| {
                    !request.force && now_ms.saturating_sub(*until_ms) < REPETITION_PERIOD_MS
                });
            earlier.unwrap_or_else(|| {
                request.now_ms.max(seen.as_ref().map_or(0, |seen| seen.issued_at_ms)).clamp(now_ms, latest_ms)
            })
        };
        let by_name =
            pb::CertificateRevocation { owner: owner.to_owned(), issued_until_ms, ..Default::default() };
        // Some CAs renew a certificate with the same key, and the thief of a key can use any certificate for it.
        let is_kept = |seen: &CertificateInfo| {
            keep.is_some_and(|keep| seen == keep || seen.issued_at_ms > keep.issued_at_ms)
        };
        let by_key = seen.as_ref().filter(|seen| !is_kept(seen)).map(key_revocation);
        Ok([by_name].into_iter().chain(by_key).collect())
    }

    /// A mistyped name must not look like a successful revocation, and a repeated one must not hit the replacement.
    fn check_intent(
        &self,
        owner: &str,
        seen: Option<&CertificateInfo>,
        request: &pb::RevokeCertificateRequest,
    ) -> Result<(), Failure> {
        let revoked = self.tls.registry().revocations();
        if revoked.issued_until_ms(owner).is_some() {
            return match seen {
                Some(seen) if !revoked.covers(seen) => Err(rejection(format!(
                    "{owner} has used a new certificate since its revocation; --force revokes that one too"
                ))),
                _ => Ok(()),
            };
        }
        let membership = self.service.coordinator.router.membership();
        let grants = self.access_control.effective_rules().grants.clone();
        let is_known = seen.is_some()
            || membership.nodes.values().any(|node| node.name == request.node)
            || grants.is_some_and(|grants| grants.clients().contains_key(request.client.as_str()));
        if is_known {
            return Ok(());
        }
        Err(rejection(format!("this node does not know {owner}; check the name, or add --force")))
    }

    fn check_lockout(
        &self,
        after: &RevocationSet,
        caller: &CertificateInfo,
        is_target: &dyn Fn(&Node) -> bool,
        force: bool,
    ) -> Result<(), Failure> {
        if after.covers(caller) {
            return Err(rejection(
                "this would revoke your own certificate; issue a new one, connect with it, and pass it to --keep",
            ));
        }
        // Its peers would stop listening to it, possibly before all of them have the revocation.
        if after.covers(&self.tls.own_certificate()) {
            return Err(Failure::new(
                Reason::NotReady,
                "a node cannot revoke its own certificate; use another node",
            ));
        }
        let registry = self.tls.registry();
        let membership = self.service.coordinator.router.membership();
        let voters = || membership.voters.iter().filter_map(|replica| membership.nodes.get(replica));
        let is_revoked_after = |node: &Node| {
            is_target(node)
                || registry.newest_seen(&node_owner(&node.name)).is_some_and(|seen| after.covers(&seen))
        };
        let remaining = voters().filter(|node| !is_revoked_after(node)).count();
        let loses_voter =
            voters().any(|node| is_revoked_after(node) && !registry.is_node_revoked(&node.name));
        if loses_voter && 2 * remaining <= voters().count() && !force {
            return Err(rejection(format!(
                "only {remaining} of {} Raft voters would remain, so no node could be added or removed; remove the node \
                 first, or add --force",
                voters().count()
            )));
        }
        Ok(())
    }

    /// Lists what this node enforces. It reads no record, so that a joining or drained node can respond.
    #[allow(clippy::unused_async, reason = "all methods of the service have the same signature")]
    pub async fn list_certificates(
        &self,
        permit: &RequestPermit<'_>,
        _: pb::ListCertificatesRequest,
        _: Option<Duration>,
    ) -> Result<pb::ListCertificatesResponse, Failure> {
        require_roles(permit, &[Role::Operate])?;
        let registry = self.tls.registry();
        let revoked = registry.revocations();
        let own = self.tls.own_certificate();
        let membership = self.service.coordinator.router.membership();
        let names: BTreeSet<&String> = membership.nodes.values().map(|node| &node.name).collect();
        let nodes = names.into_iter().filter_map(|name| {
            let owner = node_owner(name);
            let certificate = if owner == own.owner { own.clone() } else { registry.newest_seen(&owner)? };
            Some(pb::NodeCertificate {
                node: name.clone(),
                revoked: revoked.covers(&certificate),
                key_sha256: certificate.key_sha256,
                issued_at_ms: certificate.issued_at_ms,
                expires_at_ms: certificate.expires_at_ms,
            })
        });
        let mut revocations = revoked.to_vec();
        revocations.sort_by_key(|revocation| revocation.revoked_at_ms);
        Ok(pb::ListCertificatesResponse { revocations, nodes: nodes.collect() })
    }
}

fn key_revocation(certificate: &CertificateInfo) -> pb::CertificateRevocation {
    pb::CertificateRevocation {
        owner: certificate.owner.clone(),
        key_sha256: certificate.key_sha256.clone(),
        ..Default::default()
    }
}

fn rejection(message: impl Into<String>) -> Failure {
    Failure::new(Reason::NodeChangeRefused, message)
}
