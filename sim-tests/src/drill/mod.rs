//! Drills: simulations whose cluster, session policy, workload and faults a user describes in a TOML file.

mod durations;
mod error;
mod fault;
mod fields;
mod file;
mod probes;
mod verdict;
mod workload;

pub use error::DrillError;
pub(crate) use probes::is_logout_probe_client;
pub use verdict::{DrillResults, RequestStats};

use self::file::ChaosDrillFile;
use crate::internal::plan::{PLAN_VERSION, Plan, PlannedFault, SimulationDetailLevel};
use crate::internal::plan_validation;

/// A simulated outage that a user described in a TOML file, parsed and validated. It generates one simulation
/// plan per seed.
#[derive(Debug)]
pub struct ChaosDrill {
    config: ChaosDrillFile,
    planned_faults: Vec<PlannedFault>,
}

impl ChaosDrill {
    /// Parses and validates the TOML text of a drill file.
    ///
    /// # Errors
    /// Returns a [`DrillError`] with the problem, the allowed values, and the line number if there is one.
    pub fn parse(text: &str) -> Result<Self, DrillError> {
        let config: ChaosDrillFile =
            toml::from_str(text).map_err(|error| DrillError::from_toml(text, &error))?;
        config.validate()?;
        let mut planned_faults = fault::parse_faults(text, &config)?;
        planned_faults.sort_by_key(|planned| planned.start_at_ms);
        let drill = Self { config, planned_faults };
        plan_validation::validate_plan(&drill.plan_for_seed(0))
            .map_err(|error| DrillError::without_line_number(error.to_string()))?;
        Ok(drill)
    }

    /// Returns the drill's name, as set in its file.
    #[must_use]
    pub fn name(&self) -> &str {
        &self.config.name
    }

    /// Returns whether the drill simulates only the core logic or whole nodes.
    #[must_use]
    pub fn simulation_detail_level(&self) -> SimulationDetailLevel {
        self.config.simulation_detail_level
    }

    /// Generates the simulation plan for a seed. The seed determines the workload and the randomness of the
    /// run, but the cluster and the faults are the same for every seed.
    #[must_use]
    pub fn plan_for_seed(&self, seed: u64) -> Plan {
        let mut shape = self.config.cluster_shape();
        let mut operations = workload::generate_workload(seed, &self.config, &mut shape);
        operations.extend(probes::generate_logout_propagation_checks(
            &self.config,
            &self.planned_faults,
            &mut shape,
        ));
        operations.sort_by_key(|operation| operation.at_ms);
        Plan {
            version: PLAN_VERSION,
            seed,
            level: self.config.simulation_detail_level,
            scenario: Some(format!("drill: {}", self.config.name)),
            shape,
            chaos_duration_ms: self.config.workload_duration.0,
            converge_ms_max: self.config.convergence_timeout.0,
            operations,
            faults: self.planned_faults.clone(),
        }
    }
}

#[cfg(test)]
mod tests;
