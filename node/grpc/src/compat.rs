//! Deprecated names from earlier releases. The crate root re-exports them.

#![allow(deprecated, reason = "deprecated items refer to each other")]

use std::sync::Arc;

use sojourn_replication::ForwardHandler;
use tonic::service::Routes;

use crate::{ApiDependencies, GrpcApi, Metrics, StreamShutdown, TokenEndpointError};

#[doc(hidden)]
pub use sojourn_replication::Broadcast;

#[deprecated(note = "renamed to `GrpcApi`")]
#[doc(hidden)]
pub type Api = GrpcApi;

#[deprecated(note = "renamed to `ApiDependencies`")]
#[doc(hidden)]
pub type ApiParts<'a> = ApiDependencies<'a>;

#[deprecated(note = "renamed to `StreamShutdown`")]
#[doc(hidden)]
pub type Endings = StreamShutdown;

#[deprecated(note = "renamed to `TokenEndpointError`")]
#[doc(hidden)]
pub type Unanswered = TokenEndpointError;

impl GrpcApi {
    #[deprecated(note = "renamed to `forwarded_request_handler`")]
    #[doc(hidden)]
    pub fn forwarded(&self) -> Arc<dyn ForwardHandler> {
        self.forwarded_request_handler()
    }

    #[deprecated(note = "renamed to `wait_until_idle`")]
    #[doc(hidden)]
    pub async fn idle(&self) {
        self.wait_until_idle().await
    }

    #[deprecated(note = "renamed to `console_routes`")]
    #[doc(hidden)]
    pub fn operations(&self) -> Routes {
        self.console_routes()
    }

    #[deprecated(note = "renamed to `wait_for_streams_to_close`")]
    #[doc(hidden)]
    pub async fn streams_ended(&self) {
        self.wait_for_streams_to_close().await
    }
}

impl Metrics {
    #[deprecated(note = "renamed to `render_text`")]
    #[doc(hidden)]
    pub async fn text(&self) -> Result<String, std::fmt::Error> {
        self.render_text().await
    }
}
