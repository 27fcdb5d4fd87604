//! The standard gRPC health and server reflection services.

use sojourn_proto::FILE_DESCRIPTOR_SET;
use sojourn_proto::session::v1::session_service_server::SERVICE_NAME;
use tonic::service::Routes;
use tonic_health::ServingStatus;
use tonic_health::pb::health_server::{Health, HealthServer};
use tonic_health::server::health_reporter;

use super::handler::RequestHandler;

/// Creates the gRPC health service, and spawns a task that keeps the reported status up to date.
///
/// The readiness verdict is reported for the session service and for the empty service name, which stands for
/// the whole server.
pub(super) fn start_health_service(handler: &RequestHandler) -> HealthServer<impl Health + use<>> {
    let (reporter, service) = health_reporter();
    let mut verdicts = handler.readiness.watch();
    let task = async move {
        loop {
            let ready = verdicts.borrow_and_update().is_ready();
            let status = if ready { ServingStatus::Serving } else { ServingStatus::NotServing };
            reporter.set_service_status("", status).await;
            reporter.set_service_status(SERVICE_NAME, status).await;
            if verdicts.changed().await.is_err() {
                return;
            }
        }
    };
    handler.coordinator.env.spawn.spawn("api.health", Box::pin(task));
    service
}

/// Adds server reflection that lists `services`, or all of the node's services if it is empty. Both `v1` and
/// `v1alpha` are served, because many tools support only `v1alpha`.
pub(super) fn add_reflection(routes: Routes, services: &[&str]) -> Routes {
    let builder = || {
        let builder = tonic_reflection::server::Builder::configure()
            .register_encoded_file_descriptor_set(FILE_DESCRIPTOR_SET)
            .register_encoded_file_descriptor_set(tonic_health::pb::FILE_DESCRIPTOR_SET);
        services.iter().fold(builder, |builder, name| builder.with_service_name(*name))
    };
    match (builder().build_v1(), builder().build_v1alpha()) {
        (Ok(v1), Ok(v1alpha)) => routes.add_service(v1).add_service(v1alpha),
        (Err(error), _) | (_, Err(error)) => {
            sojourn_base::error!(%error, "gRPC server reflection is unavailable");
            routes
        }
    }
}
