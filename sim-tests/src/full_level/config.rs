//! Builds a simulated node's configuration from the plan.

use sojourn_node::config::internal::Settings;

use super::certificates::{CLUSTER_ID, ClusterCa};
use crate::internal::plan::{Plan, has_admission_workload, has_redis_workload};
use crate::run_error::SimulationAborted;

/// The initial gRPC port of every node. A `NodesMoved` fault assigns other ports.
pub(super) const INITIAL_GRPC_PORT: u16 = 7000;

/// The Redis port of every node, in runs that have Redis clients.
pub(super) const REDIS_PORT: u16 = 7100;

/// Returns the initial `host:port` address of the node called `name`.
pub(super) fn node_address(name: &str) -> String {
    format!("{name}:{INITIAL_GRPC_PORT}")
}

/// Builds the configuration of one node. `seeds` lists the names (not the addresses) of the nodes that it
/// contacts to join the cluster.
pub(super) fn node_config(
    plan: &Plan,
    cluster_ca: &ClusterCa,
    (name, region): (&str, &str),
    bootstrap_node: &str,
    seeds: &[String],
) -> Result<Settings, SimulationAborted> {
    let shape = &plan.shape;
    let to_run_error =
        |error: &dyn std::fmt::Display| SimulationAborted(format!("cannot configure {name}: {error}"));
    let tls = cluster_ca.issue_node_certificate(name, region).map_err(|error| to_run_error(&error))?;
    let bootstraps_alone = shape.first_node_bootstraps_alone && name == bootstrap_node;
    let seeds: Vec<String> =
        seeds.iter().filter(|_| !bootstraps_alone).map(|seed| node_address(seed)).collect();
    let bootstrap_setting = match shape.first_node_bootstraps_alone {
        true => format!("bootstrap = {bootstraps_alone}"),
        false => format!("founder = {bootstrap_node:?}"),
    };
    let text = format!(
        r#"
        [node]
        cluster_id = "{CLUSTER_ID}"
        name = "{name}"
        region = "{region}"
        listen = "0.0.0.0:{INITIAL_GRPC_PORT}"
        advertise = "{address}"
        data_dir = "unused"
        {bootstrap_setting}
        seeds = {seeds:?}
        [tls]
        cert_file = {cert:?}
        key_file = {key:?}
        ca_file = {ca:?}
        [keys]
        cluster_key_file = {cluster_key:?}
        "#,
        address = node_address(name),
        cert = tls.cert_file,
        key = tls.key_file,
        ca = tls.ca_file,
        cluster_key = cluster_ca.cluster_key_file(),
    );
    let mut config = Settings::parse(&text).map_err(|error| to_run_error(&error))?;
    config.engine.sync_interval_ms = shape.sync_interval_ms;
    config.engine.checkpoint_interval_ms = shape.checkpoint_interval_ms;
    config.engine.sweep_interval_ms = shape.sweep_interval_ms;
    config.engine.removal_margin_ms = shape.expired_session_retention_ms;
    config.engine.log_disk_bytes_max = Some(shape.log_disk_bytes_max);
    config.engine.block_bytes_max = shape.log_block_bytes_max;
    config.engine.cache_bytes_max = shape.cache_bytes_max;
    config.engine.clock_offset_max_ms = shape.clock_offset_ms_max;
    // With the default threshold, no simulated session would be large enough to be stored with deltas.
    config.engine.base_bytes_min = 128;
    config.engine.delta_percent_max = 100;
    config.engine.verify_excerpts = true;
    config.membership.partition_count = shape.partition_count;
    config.membership.replicas_per_region = shape.replicas_per_region;
    if let Some(entries) = shape.raft_entries_between_snapshots {
        config.membership.snapshot_entries = entries;
    }
    if let Some(bytes_max) = shape.transfer_chunk_bytes_max {
        config.replication.transfer_chunk_bytes_max = bytes_max;
    }
    config.replication.release_after_ms = shape.moved_partition_retention_ms();
    let buffer_bytes_max = shape.peer_buffer_bytes_max;
    config.replication.buffer_bytes_max = buffer_bytes_max;
    config.replication.in_flight_bytes_max = config.replication.in_flight_bytes_max.min(buffer_bytes_max);
    config.replication.batch_bytes_max =
        config.replication.batch_bytes_max.min(config.replication.in_flight_bytes_max);
    config.api.adopted_ids_allowed = has_admission_workload(plan);
    config.access.grants_file = cluster_ca.write_grants_file(plan).map_err(|error| to_run_error(&error))?;
    if shape.redis_web_users_per_region > 0 || has_redis_workload(plan) {
        config.redis.listen = format!("0.0.0.0:{REDIS_PORT}");
        config.redis.tls = true;
        config.redis.password_file =
            cluster_ca.write_redis_password_file().map_err(|error| to_run_error(&error))?;
    }
    config.validate().map_err(|error| to_run_error(&error))?;
    Ok(config)
}
