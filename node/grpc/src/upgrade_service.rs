//! Implements `sojourn.cluster.v1.UpgradeService`.

use std::sync::Arc;

use sojourn_membership::MembershipHandle;
use sojourn_membership::internal::FinalizeError;
use sojourn_proto::cluster::v1 as pb;
use sojourn_proto::cluster::v1::upgrade_service_server::UpgradeService;
use tonic::{Request, Response, Status};

use super::handler::RequestHandler;
use super::status::{Failure, Reason};

pub(super) struct UpgradeServiceImpl {
    pub(super) handler: Arc<RequestHandler>,
    pub(super) membership: MembershipHandle,
}

#[tonic::async_trait]
impl UpgradeService for UpgradeServiceImpl {
    async fn finalize_upgrade(
        &self,
        request: Request<pb::FinalizeUpgradeRequest>,
    ) -> Result<Response<pb::FinalizeUpgradeResponse>, Status> {
        let caller = self.handler.identify_caller(request.extensions())?;
        let entry = caller.begin_audit("FinalizeUpgrade", "").map_err(Failure::into_status)?;
        let result = self.membership.finalize_upgrade().await.map_err(|error| {
            let reason = match error {
                FinalizeError::OlderRelease(_) | FinalizeError::Unreachable(_) => Reason::NodeChangeRefused,
                FinalizeError::Interrupted(_) => Reason::NotYet,
                FinalizeError::Disk(_) => Reason::StoreFailed,
            };
            Failure::new(reason, error.to_string())
        });
        caller.finish_audit(entry, result.as_ref().err().map(|failure| failure.reason().as_str()));
        result.map_err(Failure::into_status)?;
        let cluster_data_format = self.handler.cluster_record.borrow().cluster_format;
        Ok(Response::new(pb::FinalizeUpgradeResponse { cluster_data_format }))
    }
}
