//! Exports and imports the rules. A snapshot is a 32-byte authentication tag, followed by JSON.

use std::collections::BTreeSet;
use std::time::Duration;

use serde::{Deserialize, Serialize};
use sojourn_base::internal::CertificateInfo;
use sojourn_base::status::{Failure, Reason};
use sojourn_proto::access::v1 as pb;

use super::{AccessRuleService, require_roles};
use crate::access::Role;
use crate::access::cluster_rules::{Entry, Rule};
use crate::service::RequestPermit;

#[derive(Serialize, Deserialize)]
struct Snapshot {
    exported_at_ms: u64,
    entries: Vec<Entry>,
    /// The fingerprints of the CAs that the cluster trusted.
    #[serde(default)]
    authorities: BTreeSet<String>,
}

impl AccessRuleService {
    /// Returns a snapshot of the cluster's rules, which is empty if there are none.
    pub async fn export_access_rules(
        &self,
        permit: &RequestPermit<'_>,
        _: pb::ExportAccessRulesRequest,
        timeout: Option<Duration>,
    ) -> Result<pb::AccessRulesSnapshot, Failure> {
        require_roles(permit, &[Role::Export])?;
        let exported_at_ms = self.service.coordinator.engine.trusted_wall_ms()?;
        let rules = self.service.run_with_admission_and_audit(permit, timeout, |_| self.read_rules()).await?;
        let entries: Vec<Entry> = rules.entries().cloned().collect();
        if entries.is_empty() {
            return Ok(pb::AccessRulesSnapshot::default());
        }
        let authorities = self.trusted_authorities();
        // Strings, numbers and lists always serialize.
        let json = serde_json::to_vec(&Snapshot { exported_at_ms, entries, authorities }).unwrap_or_default();
        let tag = compute_tag(&self.service.export_secrets.load()[0], &json);
        Ok(pb::AccessRulesSnapshot { data: [tag.as_bytes(), &json[..]].concat().into() })
    }

    /// Merges a snapshot, and waits for the other nodes to apply it. `caller` is the request's certificate.
    pub async fn import_access_rules(
        &self,
        permit: &RequestPermit<'_>,
        caller: Option<&CertificateInfo>,
        request: pb::AccessRulesSnapshot,
        timeout: Option<Duration>,
    ) -> Result<pb::ImportAccessRulesResponse, Failure> {
        require_roles(permit, &[Role::Operate, Role::Admin])?;
        let coordinator = &self.service.coordinator;
        let import = async |deadline| {
            if request.data.is_empty() {
                return Ok((pb::ImportAccessRulesResponse::default(), None));
            }
            let Snapshot { exported_at_ms, mut entries, authorities } =
                self.verify_snapshot(&request.data)?;
            // A standby cluster with its own CA has the same names, but none of the revoked certificates.
            if !authorities.is_empty() && authorities.is_disjoint(&self.trusted_authorities()) {
                entries.retain(|entry| !matches!(entry.rule, Rule::RevokedCertificates { .. }));
            }
            let _lock = self.change_lock.lock().await;
            let before = self.read_rules().await?;
            let mut rules = before.clone();
            let record = coordinator.read_access_record(self.rules_key).await?;
            let created_at_ms = record.map_or(0, |record| record.birth.created.wall_ms());
            let counts = rules.restore(&entries.into_iter().collect(), exported_at_ms, created_at_ms);
            self.check_restored_revocations(&rules, caller)?;
            let write = match counts.merged {
                0 => None,
                _ => Some((self.write_rules(&before, rules, None, deadline).await?, deadline)),
            };
            Ok((pb::ImportAccessRulesResponse { merged: counts.merged, too_old: counts.too_old }, write))
        };
        let (response, write) = self.service.run_with_admission_and_audit(permit, timeout, import).await?;
        if let Some((write, deadline)) = write {
            self.wait_for_all_regions(&write, &|_| false, deadline).await;
        }
        Ok(response)
    }

    fn trusted_authorities(&self) -> BTreeSet<String> {
        let trust = self.tls.trust_summary();
        trust.authorities.iter().map(|[_, public_key, _]| blake3::hash(public_key).to_string()).collect()
    }

    fn verify_snapshot(&self, data: &[u8]) -> Result<Snapshot, Failure> {
        // `blake3::Hash` compares in constant time.
        let secrets = self.service.export_secrets.load();
        let verified = data
            .split_first_chunk::<32>()
            .filter(|(tag, json)| secrets.iter().any(|secret| compute_tag(secret, json) == **tag));
        let Some((_, json)) = verified else {
            let message =
                "the access rules were exported from a cluster with a different or newer cluster key";
            return Err(Failure::new(Reason::ForeignClusterKey, message));
        };
        serde_json::from_slice(json)
            .map_err(|_| Failure::invalid_field("data", "from this release or an older one"))
    }
}

fn compute_tag(secret: &[u8; 32], json: &[u8]) -> blake3::Hash {
    blake3::keyed_hash(&blake3::derive_key("sojourn 2026-12 access rules snapshot v1", secret), json)
}
