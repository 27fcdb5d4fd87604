//! Decides which Secrets to write, from those that exist. This module does no I/O and reads no clock.
//!
//! # Invariants
//! - A key is generated only if its Secret is missing and no volume of the region can contain data.
//! - The root CA's key is written only to the CA's Secret.
//! - A Secret that a user or another installation created is never overwritten.

use std::collections::BTreeMap;

use rand::Rng;
use sojourn_node::internal::KeyFile;
use sojourn_node::security::KeyFingerprint;
use sojourn_toolkit::error::CliError;
use sojourn_toolkit::host;
use time::{Duration, OffsetDateTime};

use super::api_keys;
use super::authority::{Authority, Credential, Subject, generate_root};
use super::claims::Claim;
use super::secret::{Entries, Secret, SecretId, manifest, required_entry};
use crate::args::{ClientSecret, SecretsArgs};

/// The keys that all regions share.
const SHARED_KEYS: [&str; 3] = ["cluster.key", "id.key", "backup.key"];
const DISK_KEY: &str = "disk.key";
const REDIS_PASSWORD: &str = "redis-password";
const PASSWORDS: [&str; 2] = [REDIS_PASSWORD, "console-password"];

/// The clients that the chart's own pods use. Each has a Secret with its name as the suffix.
const BUILT_IN_CLIENTS: [&str; 2] = ["operator", "backup"];

/// How long before its CA expires the command starts to warn.
const CA_EXPIRY_WARNING: Duration = Duration::days(365);

/// The settings and the current state of one installation of the chart.
pub(super) struct Installation<'a> {
    pub(super) args: &'a SecretsArgs,
    pub(super) namespace: &'a str,
    /// The Secrets from [`Self::secret_ids`] that exist.
    pub(super) secrets: BTreeMap<SecretId, Secret>,
    pub(super) volumes: Vec<Claim>,
    pub(super) now: OffsetDateTime,
}

/// Whether a write may replace an existing Secret.
#[derive(Clone, Copy)]
pub(super) enum WriteMode {
    /// For newly generated keys and passwords, which must not replace those of a concurrent run.
    CreateOnly,
    CreateOrUpdate,
}

pub(super) struct SecretWrite {
    pub(super) id: SecretId,
    pub(super) secret: Secret,
    pub(super) mode: WriteMode,
}

#[derive(Default)]
pub(super) struct Plan {
    /// The writes in order: each Secret comes before those that are derived from it.
    pub(super) writes: Vec<SecretWrite>,
    pub(super) warnings: Vec<String>,
}

impl Installation<'_> {
    /// Returns all Secrets that the plan depends on.
    pub(super) fn secret_ids(&self) -> Vec<SecretId> {
        let args = self.args;
        let given = [&args.join_secret, &args.ca_secret, &args.keys_secret, &args.passwords_secret];
        let generated = ["ca", "keys", "passwords", "nodes"].into_iter().chain(BUILT_IN_CLIENTS);
        let mut ids: Vec<_> = generated.map(|suffix| self.generated_id(suffix)).collect();
        ids.extend(given.into_iter().flatten().map(|name| self.local_id(name)));
        ids.extend(args.other_regions.iter().map(|region| self.join_id(region)));
        ids.extend(args.http_url.is_some().then(|| self.generated_id("api-keys")));
        ids.extend(args.controller_host.is_some().then(|| self.generated_id("controller")));
        ids.extend(args.clients.iter().chain(&args.certificates).map(client_id));
        ids
    }

    pub(super) fn plan(&self) -> Result<Plan, CliError> {
        self.check_volumes()?;
        let mut plan = Plan::default();
        let keys = self.plan_keys(&mut plan)?;
        let redis_password = self.plan_passwords(&mut plan)?;
        let authority = if self.args.no_certificates { None } else { Some(self.plan_authority(&mut plan)?) };
        if let Some(authority) = &authority {
            self.plan_nodes(&mut plan, authority)?;
            for name in BUILT_IN_CLIENTS {
                let id = self.generated_id(name);
                let entries = self.certificate_entries(authority, &id, &Subject::Client { name })?;
                self.update(&mut plan, id, entries)?;
            }
            if let Some(host) = &self.args.controller_host {
                let id = self.generated_id("controller");
                let entries = self.certificate_entries(authority, &id, &Subject::Server { host })?;
                self.update(&mut plan, id, entries)?;
            }
            for client in &self.args.certificates {
                let id = self.unshared_client_id(client)?;
                let entries =
                    self.certificate_entries(authority, &id, &Subject::Client { name: &client.client })?;
                self.update(&mut plan, id, entries)?;
            }
        }
        let api_keys = self.plan_api_keys(&mut plan)?;
        for client in &self.args.clients {
            self.plan_client(&mut plan, authority.as_ref(), client, &redis_password, &api_keys)?;
        }
        for region in &self.args.other_regions {
            self.plan_join_secret(&mut plan, authority.as_ref(), region, &keys)?;
        }
        Ok(plan)
    }

    /// Rejects a change of the cluster ID or region, because the existing nodes could not start again.
    fn check_volumes(&self) -> Result<(), CliError> {
        let differs =
            |owner: &&Claim| owner.cluster_id != self.args.cluster_id || owner.region != self.args.region;
        match self.volumes.iter().find(differs) {
            None => Ok(()),
            Some(Claim { cluster_id, region, .. }) => Err(CliError::Other(format!(
                "the existing data volumes belong to region {region:?} of cluster {cluster_id:?}; the region \
                 and the cluster ID cannot be changed"
            ))),
        }
    }

    /// Returns the region's keys.
    fn plan_keys(&self, plan: &mut Plan) -> Result<Entries, CliError> {
        let joined_keys = self.joined_keys()?;
        let id = self.given_or_generated_id(self.args.keys_secret.as_deref(), "keys")?;
        let all_keys = || SHARED_KEYS.into_iter().chain([DISK_KEY]);
        let Some(existing) = self.secrets.get(&id) else {
            self.ensure_no_data(&id)?;
            if self.args.restoring && joined_keys.is_empty() {
                return Err(CliError::Usage(format!(
                    "Secret {id} is missing, and new keys cannot read a backup; restore the saved keys first"
                )));
            }
            let mut keys = generate_secrets(all_keys());
            keys.extend(joined_keys);
            self.create(plan, id, keys.clone());
            return Ok(keys);
        };
        all_keys().try_for_each(|key| required_entry(&id, &existing.entries, key).map(drop))?;
        if let (Some(joined), Some(own)) =
            (first_cluster_key(&joined_keys), first_cluster_key(&existing.entries))
            && joined != own
        {
            return Err(CliError::Other(format!(
                "Secret {id} and the join Secret have different cluster keys, so they belong to different \
                 clusters"
            )));
        }
        Ok(existing.entries.clone())
    }

    /// Returns the keys in the join Secret, or no keys if this region has no join Secret.
    fn joined_keys(&self) -> Result<Entries, CliError> {
        let Some(name) = &self.args.join_secret else { return Ok(Entries::new()) };
        let id = self.local_id(name);
        let entries = self.given_entries(&id)?;
        let cluster_id = required_entry(&id, entries, "cluster-id")?;
        let region = required_entry(&id, entries, "region")?;
        if cluster_id != self.args.cluster_id || region != self.args.region {
            return Err(CliError::Other(format!(
                "the join Secret {id} is for region {region:?} of cluster {cluster_id:?}; set the values \
                 region and clusterId accordingly"
            )));
        }
        SHARED_KEYS.iter().try_for_each(|key| required_entry(&id, entries, key).map(drop))?;
        Ok(shared_keys(entries))
    }

    /// Returns the Redis password. No data depends on the passwords, so deleting their Secret rotates them.
    fn plan_passwords(&self, plan: &mut Plan) -> Result<String, CliError> {
        let id = self.given_or_generated_id(self.args.passwords_secret.as_deref(), "passwords")?;
        let passwords = match self.secrets.get(&id) {
            Some(existing) => existing.entries.clone(),
            None => {
                let passwords = generate_secrets(PASSWORDS);
                self.create(plan, id.clone(), passwords.clone());
                passwords
            }
        };
        PASSWORDS.iter().try_for_each(|key| required_entry(&id, &passwords, key).map(drop))?;
        // Nodes ignore trailing line breaks in a password file.
        Ok(required_entry(&id, &passwords, REDIS_PASSWORD)?.trim_end_matches(['\r', '\n']).to_owned())
    }

    /// Returns the entries of the Secret with the API keys, or none if the chart does not manage any.
    fn plan_api_keys(&self, plan: &mut Plan) -> Result<Entries, CliError> {
        if self.args.http_url.is_none() {
            return Ok(Entries::new());
        }
        let id = self.generated_id("api-keys");
        let existing = self.secrets.get(&id).map(|secret| &secret.entries);
        let clients = self.args.clients.iter().map(|client| client.client.as_str());
        let entries =
            api_keys::keep_or_generate(&id, existing.unwrap_or(&Entries::new()), clients, self.now)?;
        match existing {
            Some(_) => self.update(plan, id, entries.clone())?,
            None => self.create(plan, id, entries.clone()),
        }
        Ok(entries)
    }

    fn plan_authority(&self, plan: &mut Plan) -> Result<Authority, CliError> {
        let given = self.args.ca_secret.as_deref().or(self.args.join_secret.as_deref());
        let id = self.given_or_generated_id(given, "ca")?;
        let load = |entries: &Entries| Authority::load(&id, entries, &self.args.cluster_id, self.now);
        let Some(existing) = self.secrets.get(&id) else {
            self.ensure_no_data(&id)?;
            let entries = generate_root(&self.args.cluster_id, self.now)?;
            self.create(plan, id.clone(), entries.clone());
            return load(&entries);
        };
        let authority = load(&existing.entries)?;
        if given.is_none()
            && existing.owner == self.owner()
            && let Some(renewed) = authority.renew_root_if_due()?
        {
            self.update(plan, id.clone(), renewed.clone())?;
            return load(&renewed);
        }
        let date = authority.expires_at.date();
        let remedy = "replace it, or copy the join Secret from the first region again";
        if authority.expires_at <= self.now {
            return Err(CliError::Other(format!("the CA in Secret {id} expired on {date}; {remedy}")));
        }
        if authority.expires_at - self.now < CA_EXPIRY_WARNING {
            plan.warnings.push(format!("the CA in Secret {id} expires on {date}; {remedy}"));
        }
        Ok(authority)
    }

    /// Plans one Secret with the certificates of all pods, which the controller hands out.
    /// It includes pods that do not exist yet, so that scaling out needs no other step.
    fn plan_nodes(&self, plan: &mut Plan, authority: &Authority) -> Result<(), CliError> {
        let args = self.args;
        let id = self.generated_id("nodes");
        let mut entries = Entries::from([("ca.crt".to_owned(), authority.trusted_roots.clone())]);
        for ordinal in 0..args.replicas_max {
            let name = format!("{}-{}-{ordinal}", args.name, args.region);
            let pod_hosts = args.pod_domains.iter().map(|domain| format!("{name}.{domain}"));
            let hosts: Vec<String> = pod_hosts.chain(args.hosts.iter().cloned()).collect();
            let subject = Subject::Node { region: &args.region, name: &name, hosts: &hosts };
            entries.extend(self.keep_or_issue(authority, &id, &name, &subject)?);
        }
        self.update(plan, id, entries)
    }

    fn plan_client(
        &self,
        plan: &mut Plan,
        authority: Option<&Authority>,
        client: &ClientSecret,
        redis_password: &str,
        api_keys: &Entries,
    ) -> Result<(), CliError> {
        let id = self.unshared_client_id(client)?;
        let mut entries = match authority {
            Some(authority) => {
                self.certificate_entries(authority, &id, &Subject::Client { name: &client.client })?
            }
            None => Entries::new(),
        };
        let userinfo = format!("://:{}@", percent_encode(redis_password));
        entries.insert("redis-url".to_owned(), self.args.redis_url.replacen("://", &userinfo, 1));
        entries.insert(REDIS_PASSWORD.to_owned(), redis_password.to_owned());
        if let (Some(url), Some(key)) =
            (&self.args.http_url, api_keys.get(&api_keys::entry_name(&client.client)))
        {
            entries.insert("http-url".to_owned(), url.clone());
            entries.insert("api-key".to_owned(), key.clone());
        }
        self.update(plan, id, entries)
    }

    /// Plans the Secret that another region needs. Its entry `manifest` contains all other entries as a
    /// Secret that `kubectl apply` accepts in any namespace or Kubernetes cluster.
    fn plan_join_secret(
        &self,
        plan: &mut Plan,
        authority: Option<&Authority>,
        region: &str,
        keys: &Entries,
    ) -> Result<(), CliError> {
        if region == self.args.region {
            return Err(CliError::Usage(format!("{region} is this region, so it needs no join Secret")));
        }
        let id = self.join_id(region);
        let mut entries = shared_keys(keys);
        entries.insert("cluster-id".to_owned(), self.args.cluster_id.clone());
        entries.insert("region".to_owned(), region.to_owned());
        if let Some(authority) = authority {
            entries.extend(self.certificate_entries(authority, &id, &Subject::RegionCa { region })?);
        }
        entries.insert("manifest".to_owned(), manifest(&id.name, &entries).to_string());
        self.update(plan, id, entries)
    }

    /// Returns the entries `tls.crt`, `tls.key` and `ca.crt` for the Secret `id`.
    fn certificate_entries(
        &self,
        authority: &Authority,
        id: &SecretId,
        subject: &Subject<'_>,
    ) -> Result<Entries, CliError> {
        let mut entries = self.keep_or_issue(authority, id, "tls", subject)?;
        entries.insert("ca.crt".to_owned(), authority.trusted_roots.clone());
        Ok(entries)
    }

    fn keep_or_issue(
        &self,
        authority: &Authority,
        id: &SecretId,
        stem: &str,
        subject: &Subject<'_>,
    ) -> Result<Entries, CliError> {
        let is_forced = |secret: &Secret| {
            secret.renewal_id != self.args.renewal_id && !matches!(subject, Subject::RegionCa { .. })
        };
        let existing = self.secrets.get(id).filter(|secret| !is_forced(secret));
        let current = existing.and_then(|secret| Credential::from_entries(&secret.entries, stem));
        let lifetime = Duration::days(self.args.days.into());
        Ok(authority.keep_or_issue(current, subject, lifetime)?.into_entries(stem))
    }

    fn create(&self, plan: &mut Plan, id: SecretId, entries: Entries) {
        plan.writes.push(SecretWrite { id, secret: self.owned_secret(entries), mode: WriteMode::CreateOnly });
    }

    /// Plans a write, unless the Secret already has these entries.
    fn update(&self, plan: &mut Plan, id: SecretId, entries: Entries) -> Result<(), CliError> {
        let secret = self.owned_secret(entries);
        match self.secrets.get(&id) {
            Some(existing) if *existing == secret => {}
            Some(existing) if existing.owner != secret.owner => {
                return Err(CliError::Other(format!(
                    "Secret {id} exists, but this installation did not create it; delete it or choose \
                     another name"
                )));
            }
            _ => plan.writes.push(SecretWrite { id, secret, mode: WriteMode::CreateOrUpdate }),
        }
        Ok(())
    }

    fn ensure_no_data(&self, missing: &SecretId) -> Result<(), CliError> {
        if !self.volumes.iter().any(|claim| claim.may_have_data) {
            return Ok(());
        }
        Err(CliError::Other(format!(
            "Secret {missing} is missing, but the region has data volumes that depend on it; restore the \
             Secret, or delete the volumes to start without their data"
        )))
    }

    /// Returns the ID of the Secret that the user named, which must exist, or else that of the generated one.
    fn given_or_generated_id(&self, given: Option<&str>, suffix: &str) -> Result<SecretId, CliError> {
        let Some(name) = given else { return Ok(self.generated_id(suffix)) };
        let id = self.local_id(name);
        self.given_entries(&id)?;
        Ok(id)
    }

    fn given_entries(&self, id: &SecretId) -> Result<&Entries, CliError> {
        let secret = self.secrets.get(id);
        secret
            .map(|secret| &secret.entries)
            .ok_or_else(|| CliError::Other(format!("Secret {id} does not exist")))
    }

    fn owned_secret(&self, entries: Entries) -> Secret {
        Secret { entries, owner: self.owner(), renewal_id: self.args.renewal_id.clone() }
    }

    fn owner(&self) -> String {
        format!("{}/{}", self.namespace, self.args.name)
    }

    fn unshared_client_id(&self, client: &ClientSecret) -> Result<SecretId, CliError> {
        let id = client_id(client);
        if self.secret_ids().iter().filter(|other| **other == id).count() > 1 {
            return Err(CliError::Usage(format!("Secret {id} has more than one use; choose another name")));
        }
        Ok(id)
    }

    fn join_id(&self, region: &str) -> SecretId {
        self.generated_id(&format!("join-{region}"))
    }

    fn generated_id(&self, suffix: &str) -> SecretId {
        self.local_id(&format!("{}-{suffix}", self.args.name))
    }

    fn local_id(&self, name: &str) -> SecretId {
        SecretId { namespace: self.namespace.to_owned(), name: name.to_owned() }
    }
}

fn client_id(client: &ClientSecret) -> SecretId {
    SecretId { namespace: client.namespace.clone(), name: client.secret.clone() }
}

/// Returns the fingerprint that identifies a cluster through all rotations. Nodes report an invalid key themselves.
fn first_cluster_key(keys: &Entries) -> Option<KeyFingerprint> {
    Some(KeyFile::parse(keys.get("cluster.key")?).ok()?.first_key().fingerprint())
}

/// Returns the keys that other regions need, including ID keys that were added for a rotation.
fn shared_keys(entries: &Entries) -> Entries {
    let is_shared = |name: &str| SHARED_KEYS.contains(&name) || name.starts_with("id-");
    entries
        .iter()
        .filter(|(name, _)| is_shared(name))
        .map(|(name, key)| (name.clone(), key.clone()))
        .collect()
}

/// Generates 32 random bytes in hexadecimal for each name.
fn generate_secrets<'a>(names: impl IntoIterator<Item = &'a str>) -> Entries {
    let mut rng = host::new_rng();
    let mut generate = || rng.random::<[u8; 32]>().iter().map(|byte| format!("{byte:02x}")).collect();
    names.into_iter().map(|name| (name.to_owned(), generate())).collect()
}

/// Escapes all but the unreserved characters of RFC 3986.
fn percent_encode(text: &str) -> String {
    let encode = |byte: u8| match byte.is_ascii_alphanumeric() || b"-._~".contains(&byte) {
        true => char::from(byte).to_string(),
        false => format!("%{byte:02X}"),
    };
    text.bytes().map(encode).collect()
}
