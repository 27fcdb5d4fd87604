//! The metrics of what is short, and of what is rejected because of that.

use sojourn_service::internal::admission::{Resource, Shortage};

use super::Metrics;
use super::page::MetricsPage;

impl Metrics {
    pub(super) fn is_disk_writable(&self) -> bool {
        let engine = &self.handler.coordinator.engine;
        engine.monitor().check_writable().is_ok()
            && engine.monitor().log_write_age().as_millis() < u128::from(engine.config().disk_timeout_ms)
    }

    pub(super) fn add_admission_metrics(&self, page: &mut MetricsPage) {
        let coordinator = &self.handler.coordinator;
        let label = |resource: Resource| vec![("resource", resource.label().to_owned())];
        page.add_gauge(
            "sojourn_admission_delay_seconds",
            "How long the oldest request has been waiting for CPU time",
            coordinator.gate.queue_delay().as_secs_f64(),
        );
        page.add_labeled_gauge(
            "sojourn_resource_usage_ratio",
            "The used share of this node's disk space, and of its memory for indexes",
            vec![
                (label(Resource::DiskSpace), f64::from(coordinator.engine.monitor().disk_percent()) / 100.0),
                (label(Resource::Memory), f64::from(coordinator.engine.monitor().memory_percent()) / 100.0),
            ],
        );
        let shortage = coordinator.growth.shortage();
        let level = |resource| match shortage {
            Some(Shortage { restriction, resource: short, .. }) if short == resource => restriction as u8,
            _ => 0,
        };
        page.add_labeled_gauge(
            "sojourn_write_restriction",
            "The level from 1 to 5 at which this node rejects writes for its scarcest resource, otherwise 0",
            [Resource::DiskSpace, Resource::Memory, Resource::DiskWrites]
                .map(|it| (label(it), level(it).into()))
                .into(),
        );
    }
}
