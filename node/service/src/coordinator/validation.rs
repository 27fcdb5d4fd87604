//! Validates the namespaces, principal names, revocation reasons and idempotency keys in requests.

use sojourn_base::security::identity::is_valid_name;
use sojourn_base::status::Failure;

/// The maximum length of a principal name, in bytes. It equals the default size limit of a login
/// (`session.auth_bytes_max`).
const PRINCIPAL_BYTES_MAX: usize = 4_096;

/// The maximum length of an idempotency key, in bytes.
const IDEMPOTENCY_KEY_BYTES_MAX: usize = 64;

const NAMESPACE_AND_REASON_SYNTAX_HINT: &str = "1 to 64 characters from [a-z0-9_.-]";

/// Validates a namespace name.
///
/// # Errors
/// The name is not 1 to 64 characters from `[a-z0-9_.-]`.
pub fn check_namespace(namespace: &str) -> Result<(), Failure> {
    if is_valid_name(namespace) {
        Ok(())
    } else {
        Err(Failure::invalid_field("namespace", NAMESPACE_AND_REASON_SYNTAX_HINT))
    }
}

/// Validates a principal name.
///
/// # Errors
/// The name is empty or longer than 4,096 bytes.
pub fn check_principal(principal: &str) -> Result<(), Failure> {
    if (1..=PRINCIPAL_BYTES_MAX).contains(&principal.len()) {
        return Ok(());
    }
    Err(Failure::invalid_field("principal", "1 to 4096 bytes long").with_metadata("actual", principal.len()))
}

/// Validates the reason given for a revocation.
///
/// # Errors
/// The reason is not 1 to 64 characters from `[a-z0-9_.-]`.
pub fn check_revocation_reason(reason: &str) -> Result<(), Failure> {
    if is_valid_name(reason) {
        Ok(())
    } else {
        Err(Failure::invalid_field("reason", NAMESPACE_AND_REASON_SYNTAX_HINT))
    }
}

/// Checks that an idempotency key is not too long.
pub(super) fn check_idempotency_key(key: &[u8]) -> Result<(), Failure> {
    if key.len() <= IDEMPOTENCY_KEY_BYTES_MAX {
        return Ok(());
    }
    Err(Failure::invalid_field("options.idempotency_key", "at most 64 bytes long")
        .with_metadata("actual", key.len()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn accepts_principal_names_up_to_login_size_limit() {
        let longest = sojourn_model::session::SessionLimits::default().auth_bytes_max;
        assert!(check_principal(&"x".repeat(longest)).is_ok());
        for invalid in ["", &"x".repeat(longest + 1)] {
            let error = check_principal(invalid).unwrap_err().into_error();
            assert_eq!(
                (error.reason.as_str(), error.metadata["field"].as_str()),
                ("INVALID_FIELD", "principal")
            );
        }
    }

    #[test]
    fn validates_namespaces_reasons_and_idempotency_keys() {
        assert!(check_namespace("shop.eu_1-a").is_ok() && check_revocation_reason("logout").is_ok());
        for bad in ["", "Shop", "a b", &"a".repeat(65)] {
            assert_eq!(check_namespace(bad).unwrap_err().into_error().metadata["field"], "namespace");
            assert_eq!(check_revocation_reason(bad).unwrap_err().into_error().metadata["field"], "reason");
        }
        assert!(check_idempotency_key(&[0; 64]).is_ok());
        assert!(check_idempotency_key(&[0; 65]).is_err());
    }
}
