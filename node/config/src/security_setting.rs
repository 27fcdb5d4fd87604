//! Lists the settings that nodes compare with each other.

use serde::{Deserialize, Serialize};

macro_rules! security_settings {
    ($($variant:ident = $name:literal;)*) => {
        /// Unstable. A setting that should mean the same on all nodes that use it.
        #[doc(hidden)]
        #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
        #[non_exhaustive]
        pub enum SecuritySetting {
            $(#[serde(rename = $name)] $variant,)*
        }

        impl SecuritySetting {
            /// Returns the setting's name in the configuration file.
            #[must_use]
            pub fn name(self) -> &'static str {
                match self {
                    $(Self::$variant => $name,)*
                }
            }
        }
    };
}

security_settings! {
    ApiKeys = "access.api_keys_file";
    Grants = "access.grants_file";
    AdoptedIds = "api.adopted_ids_allowed";
    ConsolePassword = "api.console_password_file";
    OperationsTls = "api.health_tls";
    MetricsLogin = "api.metrics_need_login";
    TokenAlgorithm = "api.token_algorithm";
    TokenClients = "api.token_clients";
    TokenIssuer = "api.token_issuer";
    AuditLog = "audit.file";
    AuditFailure = "audit.on_failure";
    Gateways = "http.gateway";
    OidcProviders = "http.oidc_provider";
    ClusterKeyFile = "keys.cluster_key_file";
    IdKey = "keys.id_key_file";
    OtherIdKeys = "keys.other_id_key_files";
    RedisNamespace = "redis.namespace";
    RedisPassword = "redis.password_file";
    RedisPrefixes = "redis.prefix";
    RedisTls = "redis.tls";
    RedisUsers = "redis.users";
    AbsoluteTimeoutDefault = "session.absolute_timeout_ms_default";
    AbsoluteTimeoutMax = "session.absolute_timeout_ms_max";
    IdleTimeoutDefault = "session.idle_timeout_ms_default";
    IdleTimeoutMax = "session.idle_timeout_ms_max";
    Authorities = "tls.ca_file";
    Revocations = "tls.crl_file";
}
