//! Request builders. Each builder sends its request when it is awaited.

mod batch_get;
mod builder_macros;
mod create;
mod end_all_sessions;
mod end_namespace;
mod end_session;
mod erasure;
mod get;
mod receipt;
mod region_wait;
mod revoke;
mod rotate;
mod set_policy;
mod touch;
mod update;

pub use batch_get::BatchGetCall;
pub use create::CreateCall;
pub use end_all_sessions::EndAllSessionsCall;
pub use end_namespace::EndNamespaceCall;
pub use end_session::EndSessionCall;
pub use erasure::ErasePrincipalCall;
pub use get::GetCall;
pub use receipt::{PrincipalReceiptCall, ReceiptCall};
pub use revoke::RevokeCall;
pub use rotate::RotateCall;
pub use set_policy::SetPolicyCall;
pub use touch::TouchCall;
pub use update::UpdateCall;

use crate::error::Error;

fn unexpected_response_error<T>(request_name: &str) -> Result<T, Error> {
    Err(Error::protocol_violation(format!("wrong response type for a {request_name} request")))
}
