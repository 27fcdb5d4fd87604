//! The name of a principal within its namespace.

use sojourn_base::status::Failure;

use crate::coordinator::validation::{check_namespace, check_principal};

/// Identifies a principal by its namespace and name.
#[derive(Clone, Copy)]
pub struct PrincipalName<'a> {
    /// The namespace that the principal belongs to.
    pub namespace: &'a str,
    /// The principal's name within the namespace.
    pub principal: &'a str,
}

impl PrincipalName<'_> {
    /// Validates the namespace and the principal name.
    ///
    /// # Errors
    /// Either name is invalid.
    pub fn validate(self) -> Result<(), Failure> {
        check_namespace(self.namespace)?;
        check_principal(self.principal)
    }
}
