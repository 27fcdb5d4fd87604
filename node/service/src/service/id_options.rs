//! The options of `Create` and `Rotate` for which the released request types have no fields.

use sojourn_proto::session::v1::pipeline_call::Call;

/// Where the ID that a request issues comes from, and how long it is.
#[derive(Clone, Debug, Default)]
pub struct IdOptions {
    pub(super) is_short: bool,
    /// If not 0, the session is adopted from a store that the application used until then.
    pub(super) switched_at_ms: u64,
    pub(super) login_proof: Box<str>,
    pub(super) requires_same_login: bool,
}

impl IdOptions {
    /// Reads the options of a request.
    #[must_use]
    pub fn from_call(call: &Call) -> Self {
        match call {
            Call::Create(create) => Self {
                is_short: create.short_id,
                switched_at_ms: create.switched_at_ms,
                login_proof: create.login_proof.as_str().into(),
                ..Self::default()
            },
            Call::Rotate(rotate) => {
                Self { is_short: rotate.short_id, requires_same_login: rotate.same_login, ..Self::default() }
            }
            _ => Self::default(),
        }
    }

    /// Returns `call` with these options, for forwarding.
    #[must_use]
    pub fn add_to(&self, mut call: Call) -> Call {
        match &mut call {
            Call::Create(create) => {
                create.short_id = self.is_short;
                create.switched_at_ms = self.switched_at_ms;
                create.login_proof = self.login_proof.to_string();
            }
            Call::Rotate(rotate) => {
                rotate.short_id = self.is_short;
                rotate.same_login = self.requires_same_login;
            }
            _ => {}
        }
        call
    }
}
