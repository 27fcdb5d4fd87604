//! Implements `sojourn.token.v1.TokenService`.

use std::sync::Arc;

use sojourn_proto::token::v1 as pb;
use sojourn_proto::token::v1::token_service_server::TokenService;
use sojourn_service::service::tokens::AccessTokenService;
use tonic::{Request, Response, Status};

use super::handler::RequestHandler;
use super::status::Failure;
use super::timeout::request_timeout;

pub(super) struct TokenServiceImpl {
    pub(super) handler: Arc<RequestHandler>,
    pub(super) tokens: AccessTokenService,
}

#[tonic::async_trait]
impl TokenService for TokenServiceImpl {
    async fn mint(&self, request: Request<pb::MintRequest>) -> Result<Response<pb::MintResponse>, Status> {
        let permit = self.handler.authorize(request.extensions(), request.get_ref())?;
        let timeout = request_timeout(request.metadata())?;
        let response = self.tokens.issue_access_token(&permit, request.into_inner(), timeout).await;
        response.map(Response::new).map_err(Failure::into_status)
    }

    async fn refresh(
        &self,
        request: Request<pb::RefreshRequest>,
    ) -> Result<Response<pb::MintResponse>, Status> {
        let permit = self.handler.authorize(request.extensions(), request.get_ref())?;
        let timeout = request_timeout(request.metadata())?;
        let response = self.tokens.refresh_access_token(&permit, request.into_inner(), timeout).await;
        response.map(Response::new).map_err(Failure::into_status)
    }

    async fn introspect(
        &self,
        request: Request<pb::IntrospectRequest>,
    ) -> Result<Response<pb::IntrospectResponse>, Status> {
        let permit = self.handler.authorize(request.extensions(), request.get_ref())?;
        let timeout = request_timeout(request.metadata())?;
        let response = self.tokens.introspect(&permit, request.into_inner(), timeout).await;
        response.map(Response::new).map_err(Failure::into_status)
    }

    async fn get_keys(
        &self,
        request: Request<pb::GetKeysRequest>,
    ) -> Result<Response<pb::GetKeysResponse>, Status> {
        self.handler.authorize(request.extensions(), request.get_ref())?;
        // This method never waits, but it rejects a malformed timeout like the others.
        request_timeout(request.metadata())?;
        Ok(Response::new(self.tokens.public_keys()))
    }
}
