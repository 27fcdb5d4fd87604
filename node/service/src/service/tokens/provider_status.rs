//! The state of each OIDC provider. The HTTP port writes it, and the metrics and the node's status read it.

use std::collections::BTreeMap;

use parking_lot::Mutex;

/// Unstable. The check that has found a problem with a provider.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum ProviderCheck {
    /// The settings are plausible by themselves.
    Settings,
    /// The provider's keys can be fetched.
    Keys,
    /// The settings and grants match the provider's tokens.
    Tokens,
}

/// Unstable. A provider's problems, and what has become of its logout requests.
#[derive(Clone, Debug, Default)]
pub struct ProviderStatus {
    /// A description of each problem that currently endangers logouts.
    pub problems: BTreeMap<ProviderCheck, String>,
    /// The logouts that were stored.
    pub applied: u64,
    /// The logout tokens that the provider signed, but that were not applied.
    pub failed: u64,
    /// The other unsuccessful requests, which anyone can cause.
    pub rejected: u64,
    /// The tokens that are waiting for the provider's keys.
    pub pending: u64,
}

/// Unstable. The status of each provider, by name.
#[derive(Default)]
pub struct ProviderStatuses(Mutex<BTreeMap<String, ProviderStatus>>);

impl ProviderStatuses {
    /// Changes a provider's status, and adds the provider if it is new.
    pub fn update<T>(&self, provider: &str, change: impl FnOnce(&mut ProviderStatus) -> T) -> T {
        change(self.0.lock().entry(provider.to_owned()).or_default())
    }

    /// Returns a copy of all statuses.
    #[must_use]
    pub fn snapshot(&self) -> BTreeMap<String, ProviderStatus> {
        self.0.lock().clone()
    }

    /// Describes each problem for `sojourn doctor`.
    pub fn warnings(&self) -> impl Iterator<Item = String> {
        self.snapshot().into_iter().flat_map(|(name, status)| {
            let warning = move |problem| format!("logouts from OIDC provider {name} may be lost: {problem}");
            status.problems.into_values().map(warning)
        })
    }
}
