//! Adapters for the released [`sojourn_config::Config`], and deprecated names. Each public module re-exports its namesake here.

#![allow(deprecated, reason = "deprecated items refer to each other")]

pub(crate) mod console {
    use crate::console::ConsoleDependencies;

    #[deprecated(note = "renamed to `ConsoleDependencies`")]
    #[doc(hidden)]
    pub type ConsoleParts = ConsoleDependencies;
}

pub(crate) mod recover {
    use std::sync::Arc;

    use sojourn_base::env::Environment;
    use sojourn_config::Config;
    use sojourn_storage::store::Store;

    use crate::recover::recover_stopped_node;
    use crate::run::RunError;

    #[deprecated(note = "renamed to `recover_from_lost_raft_majority`")]
    #[doc(hidden)]
    pub async fn recover_majority(
        config: &Config,
        env: &Environment,
        store: Arc<dyn Store>,
        lost: &[String],
    ) -> Result<String, RunError> {
        recover_from_lost_raft_majority(config, env, store, lost).await
    }

    /// Removes the `lost` nodes from the Raft state of this stopped node, and returns a report for the operator.
    ///
    /// # Errors
    /// Fails if the recovery is unsafe or unnecessary, or if the disk fails.
    pub async fn recover_from_lost_raft_majority(
        config: &Config,
        env: &Environment,
        store: Arc<dyn Store>,
        lost: &[String],
    ) -> Result<String, RunError> {
        recover_stopped_node(&config.into(), env, store, lost).await
    }
}

pub(crate) mod run {
    use std::future::Future;
    use std::sync::Arc;

    use sojourn_base::env::Environment;
    use sojourn_config::Config;
    use sojourn_storage::store::Store;

    use crate::internal::run_node;
    use crate::run::{ProcessContext, RunError};

    #[deprecated(note = "renamed to `ProcessContext`")]
    #[doc(hidden)]
    pub type Process = ProcessContext;

    #[deprecated(note = "renamed to `run_in_process`")]
    #[doc(hidden)]
    pub async fn run_in(
        process: &ProcessContext,
        config: Config,
        env: Environment,
        store: Arc<dyn Store>,
        shutdown: impl Future<Output = ()>,
    ) -> Result<(), RunError> {
        run_in_process(process, config, env, store, shutdown).await
    }

    /// Runs a node until `shutdown` completes or a fatal error occurs.
    ///
    /// # Errors
    /// Returns the error that prevented the node from starting, or that stopped it.
    pub async fn run(
        config: Config,
        env: Environment,
        store: Arc<dyn Store>,
        shutdown: impl Future<Output = ()>,
    ) -> Result<(), RunError> {
        run_in_process(&ProcessContext::default(), config, env, store, shutdown).await
    }

    /// Runs a node like [`run`], and shares its readiness, metrics and console through `process`.
    ///
    /// # Errors
    /// Returns the error that prevented the node from starting, or that stopped it.
    pub async fn run_in_process(
        process: &ProcessContext,
        config: Config,
        env: Environment,
        store: Arc<dyn Store>,
        shutdown: impl Future<Output = ()>,
    ) -> Result<(), RunError> {
        run_node(process, (&config).into(), env, store, shutdown).await
    }
}

#[cfg(feature = "planted-bugs")]
pub(crate) mod root {
    #[deprecated(note = "renamed to `injected_bugs`")]
    #[doc(hidden)]
    pub mod planted {
        pub use sojourn_model::injected_bugs::{InjectedBug as Plant, activate, is_active};
    }
}
