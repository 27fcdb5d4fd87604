//! The entries of the cluster's access rules. Their JSON form is part of data format 11, and of backups.

use serde::{Deserialize, Serialize};
use sojourn_config::WriteAfterDeleteRule;

use crate::access::permissions::Permissions;

/// One immutable change.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) struct Entry {
    /// A key's ID, a client's name, a Redis key prefix, a certificate's owner or the hash of a public key.
    pub(crate) name: String,
    /// When the change was made. It is later than the entries that it replaced.
    pub(crate) at_ms: u64,
    pub(crate) rule: Rule,
}

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Rule {
    Key {
        client: String,
        sha256: String,
        expires_at_ms: Option<u64>,
    },
    Revocation,
    /// `None` lets the grants file decide.
    Grants(Option<Permissions>),
    /// The default value removes the rule.
    Redis(RedisRule),
    /// Entries that ended up to this entry's time have been dropped.
    Horizon,
    /// Revokes an owner's certificates. Since data format 13.
    RevokedCertificates {
        issued_until_ms: u64,
    },
    /// Revokes all certificates with a public key. Since data format 13.
    RevokedPublicKey {
        owner: String,
    },
}

/// What an entry's name refers to.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Kind {
    Key,
    Client,
    Prefix,
    Horizon,
    Certificate,
}

impl Kind {
    /// Returns whether a subject's revocation outlasts all other changes.
    pub(super) fn is_revoked_permanently(self) -> bool {
        matches!(self, Self::Key | Self::Certificate)
    }
}

impl Rule {
    pub(super) fn kind(&self) -> Kind {
        match self {
            Self::Key { .. } | Self::Revocation => Kind::Key,
            Self::Grants(_) => Kind::Client,
            Self::Redis(_) => Kind::Prefix,
            Self::Horizon => Kind::Horizon,
            Self::RevokedCertificates { .. } | Self::RevokedPublicKey { .. } => Kind::Certificate,
        }
    }

    /// Returns whether the rule cannot give anyone access.
    pub(crate) fn only_revokes(&self) -> bool {
        match self {
            Self::Revocation | Self::RevokedCertificates { .. } | Self::RevokedPublicKey { .. } => true,
            Self::Grants(Some(permissions)) => permissions.is_empty(),
            _ => false,
        }
    }
}

/// The cluster's settings for the Redis keys with one prefix. `None` leaves a setting to other rules.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct RedisRule {
    /// Whether a deleted key can be written again.
    pub after_delete: Option<WriteAfterDeleteRule>,
    /// The dotted paths to the user name, one per line.
    pub principal: Option<String>,
    /// Whether concurrent writes are merged by JSON field.
    pub json: Option<bool>,
    /// Whether key names are stored.
    pub listed: Option<bool>,
}

impl RedisRule {
    /// Combines two concurrent rules, so that a logout that either protects stays protected.
    pub(super) fn merge(&self, later: &Self) -> Self {
        // An unset rule may fall back to a built-in one, so it is stricter than `always`.
        let strictness = |rule: &Option<_>| (*rule != Some(WriteAfterDeleteRule::Always), *rule);
        let names_user =
            |path: &&Option<String>| path.as_ref().map_or(1, |path| if path.is_empty() { 0 } else { 2 });
        Self {
            after_delete: std::cmp::max_by_key(self.after_delete, later.after_delete, strictness),
            principal: std::cmp::max_by_key(&self.principal, &later.principal, names_user).clone(),
            json: later.json.or(self.json),
            listed: later.listed.or(self.listed),
        }
    }
}
