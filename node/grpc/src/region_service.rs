//! Implements `sojourn.cluster.v1.RegionService`. It works on a node that is not ready.

use std::sync::Arc;

use sojourn_proto::cluster::v1 as pb;
use sojourn_proto::cluster::v1::region_service_server::RegionService;
use tonic::{Request, Response, Status};

use super::handler::RequestHandler;
use super::status::{Failure, Reason};

pub(super) struct RegionServiceImpl {
    pub(super) handler: Arc<RequestHandler>,
}

#[tonic::async_trait]
impl RegionService for RegionServiceImpl {
    async fn serve_alone(
        &self,
        request: Request<pb::ServeAloneRequest>,
    ) -> Result<Response<pb::ServeAloneResponse>, Status> {
        let replication = &self.handler.replication;
        let caller = self.handler.identify_caller(request.extensions())?;
        let entry = caller.begin_audit("ServeAlone", "").map_err(Failure::into_status)?;
        let result = replication.serve_alone().then_some(()).ok_or_else(|| {
            Failure::new(
                Reason::NodeChangeRefused,
                "a majority of this node's region is in sync; nothing was changed",
            )
        });
        caller.finish_audit(entry, result.as_ref().err().map(|failure| failure.reason().as_str()));
        result.map_err(Failure::into_status)?;
        let in_sync = replication.watch_in_sync_status().borrow().clone();
        Ok(Response::new(pb::ServeAloneResponse { in_sync: Some(in_sync) }))
    }
}
