//! Unstable. What only Sojourn's own crates may use. No release freezes it.

use std::sync::Arc;

use sojourn_base::env::Environment;
pub use sojourn_base::internal::{
    CertificateInfo, KeyFile, KeyKind, KeyState, RevocationSet, RotationStep, describe_build, set_commit,
    timestamped_serial, version_and_commit,
};
pub use sojourn_config::internal::NodeKeys;
use sojourn_config::internal::Settings;
pub use sojourn_model::internal as model;
pub use sojourn_service::internal as service;
pub use sojourn_service::internal::readiness::fault_label;
use sojourn_storage::store::Store;

pub use crate::keys::encrypt_store;
use crate::run::{DaemonResources, ProcessContext, RunError, run_with_resources};
pub use crate::running_binary::running_binary_path;
pub use crate::upgrade_state::UpgradeState;
use crate::workers::supervise_workers;

/// Runs a node inside another program, like [`crate::run::run_in_process`] but with every setting.
pub async fn run_node(
    process: &ProcessContext,
    config: Settings,
    env: Environment,
    store: Arc<dyn Store>,
    shutdown: impl Future<Output = ()>,
) -> Result<(), RunError> {
    let keys = NodeKeys::load(&config.keys)?;
    let env = supervise_workers(env);
    run_with_resources(process, DaemonResources::default(), config, keys, env, store, shutdown).await
}
