//! Unstable. What only Sojourn's own crates may use. No release freezes it.

pub use crate::access::cluster_rules::RedisRule;
pub use crate::access::methods::Method;
pub use crate::access::operators::{Operator, OperatorProfile};
pub use crate::audit::record::ChangedValues;
pub use crate::audit::verify::verify_audit_log;
pub use crate::coordinator::endings::Endings;
pub use crate::coordinator::erasure::Erasures;
pub use crate::coordinator::policies::Policies;
pub use crate::coordinator::principals::Principals;
pub use crate::service::access_rules::AccessRuleService;
pub use crate::service::client_routes::ClientRoutes;
pub use crate::service::export::RecordExportService;
pub use crate::service::feed::ChangeFeedService;
pub use crate::service::id_options::IdOptions;
pub use crate::service::ids::django_session_id;
pub use crate::service::keys::command_messages::{BlockCounts, ForwardedCommand, ForwardedReply};
pub use crate::service::keys::commands::{CommandExecutor, CommandRoute};
pub use crate::service::keys::expiry_copies::{
    ExpiryChange, ExpiryStandby, ExpiryUpdate, ExpiryUpdateOutcome,
};
pub use crate::service::keys::listing::{Listing, ListingCorrection};
pub use crate::service::keys::scripts::ScriptStore;
pub use crate::service::keys::settings::RedisKeySettings;
pub use crate::service::keys::transaction::KeySnapshot;
pub use crate::service::protobuf::encode_session;

pub mod admission {
    pub use crate::admission::*;
}

pub mod readiness {
    pub use crate::readiness::*;
}

pub mod support {
    pub use crate::service::support::*;
}

pub mod shards {
    pub use crate::shard_fields::*;
    pub use crate::shard_tree::*;
}
