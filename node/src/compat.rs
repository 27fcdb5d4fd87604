//! Deprecated names from earlier releases. Each public module re-exports its namesake here.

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

    use crate::recover::recover_from_lost_raft_majority;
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
}

pub(crate) mod run {
    use std::future::Future;
    use std::sync::Arc;

    use sojourn_base::env::Environment;
    use sojourn_config::Config;
    use sojourn_storage::store::Store;

    use crate::run::{ProcessContext, RunError, run_in_process};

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
}

#[cfg(feature = "planted-bugs")]
pub(crate) mod root {
    #[deprecated(note = "renamed to `injected_bugs`")]
    #[doc(hidden)]
    pub mod planted {
        pub use sojourn_model::injected_bugs::{InjectedBug as Plant, activate, is_active};
    }
}
