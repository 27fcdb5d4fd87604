//! Logouts that an OpenID Connect (OIDC) provider has sent, and the rule that decides which sessions they end.
//!
//! A session names its login at the provider in attributes, and a Redis key in its login. A logout is stored under that name instead of
//! under a session key, so it also ends sessions that the receiving node has never seen. Like a principal's
//! data, logouts are split into one record per period, so that they expire after the sessions that they end.
//!
//! This module is pure: it uses no clock, randomness or I/O.

use std::borrow::Cow;

use bytes::Bytes;

use super::provider_claim::CLAIMS;
use super::provider_index::{INDEX_ATTRIBUTE, ProviderIndex};
use crate::command::{Changes, SetMemberChanges};
use crate::session::epoch::PROVIDER_LOGOUTS_SET_NAME;
use crate::session::identity::LoginAgreement;
use crate::session::late_delete::NO_LOGOUT_RULE_CODE;
use crate::session::redis_login::claim_in_method;
use crate::session::view::SessionFieldView;
use crate::session::{
    DecodeError, DecodeLimits, RedisKeyGeneration, RegisterWrite, Session, SessionView, Value, ValueKind,
};

pub use super::provider_claim::{ProviderClaim, ProviderLogoutLocator};

/// The `revoke_reason` of a session that a provider's logout has ended.
pub const PROVIDER_LOGOUT_REASON: &str = "oidc_logout";

const ISSUER_ATTRIBUTE: &str = "oidc_iss";

/// The number of recent logout tokens that a record remembers, to reject their replay.
const REMEMBERED_TOKENS_MAX: usize = 16;

/// One logout token that a node has accepted.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ProviderLogout {
    /// Logins before this time are ended, in milliseconds since the Unix epoch.
    cutoff_ms: u64,
    issuer_hash: [u8; 16],
    token_id_hash: [u8; 16],
    /// Whether the token named one session. Its `sub` then applies only to sessions that store no `sid`.
    has_session_id: bool,
}

impl ProviderLogout {
    /// Describes the logout token with the `jti` claim `token_id`, which ends the logins before `cutoff_ms`.
    #[must_use]
    pub fn new(issuer: &str, token_id: &str, has_session_id: bool, cutoff_ms: u64) -> Self {
        Self { cutoff_ms, issuer_hash: hash(issuer), token_id_hash: hash(token_id), has_session_id }
    }

    /// Returns whether both logouts come from the same token.
    #[must_use]
    pub fn is_same_token(&self, other: &Self) -> bool {
        (self.issuer_hash, self.token_id_hash) == (other.issuer_hash, other.token_id_hash)
    }

    /// Returns the changes that add this logout to its record.
    #[must_use]
    pub fn to_changes(&self) -> Changes {
        let change = SetMemberChanges {
            name: PROVIDER_LOGOUTS_SET_NAME.into(),
            add: vec![self.encode()],
            remove: Vec::new(),
        };
        Changes { change_sets: vec![change], ..Changes::default() }
    }

    /// Like [`Self::to_changes`], but also names the sessions' `index`, and removes old logouts in `known`. One is
    /// removed only if this logout ends all of its sessions too.
    #[doc(hidden)]
    #[must_use]
    pub fn to_changes_replacing(&self, known: &[Self], index: &ProviderIndex) -> Changes {
        let is_covered = |old: &&Self| {
            (old.issuer_hash, old.has_session_id) == (self.issuer_hash, self.has_session_id)
                && old.cutoff_ms <= self.cutoff_ms
        };
        let mut covered: Vec<Bytes> = known.iter().filter(is_covered).map(Self::encode).collect();
        // The encoding sorts by cutoff.
        covered.sort_unstable();
        covered.truncate(covered.len().saturating_sub(REMEMBERED_TOKENS_MAX));
        let mut changes = self.to_changes();
        changes.change_sets.iter_mut().for_each(|change| change.remove.append(&mut covered));
        let label = Value { kind: ValueKind::Text, bytes: index.label().to_owned().into() };
        changes.set_attributes.push((INDEX_ATTRIBUTE.into(), label));
        changes
    }

    /// Returns the latest logout of each kind, which together end the same sessions as all of `logouts`.
    #[doc(hidden)]
    #[must_use]
    pub fn keep_latest(mut logouts: Vec<Self>) -> Vec<Self> {
        logouts.sort_by_key(|it| (it.issuer_hash, it.has_session_id, std::cmp::Reverse(it.cutoff_ms)));
        logouts.dedup_by_key(|it| (it.issuer_hash, it.has_session_id));
        logouts.shrink_to_fit();
        logouts
    }

    fn encode(&self) -> Bytes {
        let flag = [u8::from(self.has_session_id)];
        [&self.cutoff_ms.to_be_bytes()[..], &self.issuer_hash, &self.token_id_hash, &flag].concat().into()
    }

    /// Reads the logouts in an encoded record.
    ///
    /// # Errors
    /// Fails if the record is malformed.
    pub fn read_all(record: &Bytes) -> Result<Vec<Self>, DecodeError> {
        let sets = SessionView::open(record, &DecodeLimits::default())?.content()?.sets;
        let members = sets.iter().filter(|(name, _)| *name == PROVIDER_LOGOUTS_SET_NAME);
        Ok(members.flat_map(|(_, members)| members).filter_map(|member| Self::decode(member)).collect())
    }

    fn decode(member: &[u8]) -> Option<Self> {
        let (cutoff, rest) = member.split_first_chunk::<8>()?;
        let (issuer_hash, rest) = rest.split_first_chunk::<16>()?;
        let (token_id_hash, rest) = rest.split_first_chunk::<16>()?;
        Some(Self {
            cutoff_ms: u64::from_be_bytes(*cutoff),
            issuer_hash: *issuer_hash,
            token_id_hash: *token_id_hash,
            has_session_id: *rest.first()? != 0,
        })
    }
}

/// The claims of the provider's ID token that a session stores in its attributes.
#[derive(Clone)]
pub struct ProviderLogin<'a> {
    record: &'a Bytes,
    issuer: Option<Cow<'a, str>>,
    session_id: Option<Cow<'a, str>>,
    subject: Option<Cow<'a, str>>,
    /// Whether concurrent writes may have stored other claims than these.
    is_contested: bool,
}

impl<'a> ProviderLogin<'a> {
    /// Reads the claims from a session's attributes.
    ///
    /// # Errors
    /// Fails if the record is malformed.
    pub fn read(session: SessionView<'a>) -> Result<Self, DecodeError> {
        // The caller may have taken the login out of its view.
        let mut session = match session.redis_key_generation() {
            RedisKeyGeneration::NONE => session,
            _ => SessionView::open(session.record(), &DecodeLimits::default())?,
        };
        const SESSION_ID: &str = ProviderClaim::SessionId.attribute();
        const SUBJECT: &str = ProviderClaim::Subject.attribute();
        let is_contested = session.has_concurrent_writes(&[SESSION_ID, SUBJECT])?;
        let mut login =
            Self { record: session.record(), issuer: None, session_id: None, subject: None, is_contested };
        if session.redis_key_generation() != RedisKeyGeneration::NONE {
            login.is_contested |= session.login_agreement()? != LoginAgreement::Uncontested;
            let auth = session.take_auth_state()?;
            // A hash with such fields may well be a user's account instead of a session.
            if auth.as_ref().is_none_or(|it| it.attributed_user().is_empty() && it.methods.is_empty())
                && session.redis_after_delete_rule_code() == NO_LOGOUT_RULE_CODE
            {
                return Ok(Self { is_contested: false, ..login });
            }
            let methods = auth.map(|auth| auth.methods).unwrap_or_default();
            let find = |claim| methods.iter().find_map(|it| claim_in_method(it, claim)).map(Cow::Borrowed);
            login.issuer = find("iss");
            login.session_id = find("sid");
            login.subject = find("sub");
        }
        session.for_each_entry(&[ISSUER_ATTRIBUTE, SESSION_ID, SUBJECT], |entry| {
            let SessionFieldView::Attribute(name, value) = entry else { return };
            let field = match name {
                SESSION_ID => &mut login.session_id,
                SUBJECT => &mut login.subject,
                _ => &mut login.issuer,
            };
            *field = claim_text(value.kind, value.bytes);
        })?;
        Ok(login)
    }

    /// Returns this login, and a variant for each claim that has lost to a concurrent write. Concurrent logins of one
    /// user share a session, so a logout of either must end it.
    #[doc(hidden)]
    pub fn with_concurrent_logins(self) -> Result<impl Iterator<Item = Self>, DecodeError> {
        let mut variants = Vec::new();
        if self.is_contested {
            let session = Session::decode(self.record, &DecodeLimits::default())?;
            let losers = |claim| {
                let winner = self.value_of(claim);
                let values = stored_claims(&session, claim).map(|(value, _)| value.into_owned());
                values.filter(move |value| Some(value.as_str()) != winner).map(|value| Some(value.into()))
            };
            variants.extend(
                losers(ProviderClaim::SessionId).map(|session_id| Self { session_id, ..self.clone() }),
            );
            variants.extend(losers(ProviderClaim::Subject).map(|subject| Self { subject, ..self.clone() }));
        }
        Ok([self].into_iter().chain(variants))
    }

    fn value_of(&self, claim: ProviderClaim) -> Option<&str> {
        self.claims().find(|(it, _)| *it == claim).map(|(_, value)| value)
    }

    /// Returns each claim under which a logout of this session could be stored, with its value.
    pub fn claims(&self) -> impl Iterator<Item = (ProviderClaim, &str)> {
        [(ProviderClaim::SessionId, &self.session_id), (ProviderClaim::Subject, &self.subject)]
            .into_iter()
            .filter_map(|(claim, value)| Some((claim, value.as_deref()?)))
    }

    /// Returns whether one of `logouts`, which are stored under this session's `claim`, ends the session.
    ///
    /// # Errors
    /// Fails if the session's record is malformed.
    pub fn is_ended_by(&self, claim: ProviderClaim, logouts: &[ProviderLogout]) -> Result<bool, DecodeError> {
        let issuer_hash = self.issuer.as_deref().map(hash);
        let has_own_session_id = claim == ProviderClaim::Subject && self.session_id.is_some();
        let applicable = logouts.iter().filter(|logout| {
            issuer_hash.is_none_or(|issuer_hash| issuer_hash == logout.issuer_hash)
                && !(logout.has_session_id && has_own_session_id)
        });
        let Some(cutoff_ms) = applicable.map(|logout| logout.cutoff_ms).max() else { return Ok(false) };
        let session = Session::decode(self.record, &DecodeLimits::default())?;
        Ok(login_time_ms(&session, claim, self.value_of(claim)) < cutoff_ms)
    }
}

/// Returns the claims that `changes` write, with their values.
#[doc(hidden)]
pub fn written_claims(changes: &Changes) -> impl Iterator<Item = (ProviderClaim, Cow<'_, str>)> {
    changes.set_attributes.iter().filter_map(|(name, value)| {
        let claim = CLAIMS.into_iter().find(|it| it.attribute() == &**name)?;
        Some((claim, claim_text(value.kind, &value.bytes)?))
    })
}

/// Returns when the session logged in through the provider: the earlier of the times at which its login and
/// its `claim` were written. A region that has not received a logout may write either one again, in a step-up
/// or by saving the whole session, and that must not revive the session. A new login writes both.
fn login_time_ms(session: &Session, claim: ProviderClaim, value: Option<&str>) -> u64 {
    let writes = stored_claims(session, claim).filter(|(stored, _)| Some(&**stored) == value);
    let claim_ms = writes.map(|(_, written_ms)| written_ms).min().unwrap_or(0);
    let login = session.body().and_then(|body| body.auth.winning_login());
    login.map_or(session.birth.created, RegisterWrite::timestamp).wall_ms().min(claim_ms)
}

/// Returns all concurrent values of a claim, each with its time in milliseconds since the Unix epoch.
fn stored_claims(session: &Session, claim: ProviderClaim) -> impl Iterator<Item = (Cow<'_, str>, u64)> {
    let register = session.body().and_then(|body| body.attributes.get(claim.attribute()));
    let in_attribute = register.into_iter().flat_map(|register| register.writes()).filter_map(|write| {
        let value = write.value.as_ref()?;
        Some((claim_text(value.kind, &value.bytes)?, write.timestamp().wall_ms()))
    });
    // A renamed or imported key has a login that is older than its write.
    let logins = session.body().into_iter().flat_map(|body| body.auth.writes());
    in_attribute.chain(logins.filter_map(move |write| {
        let login = write.value.as_ref()?;
        let login_ms = match login.auth_time_ms {
            0 => session.birth.created.wall_ms(),
            login_ms => login_ms,
        };
        Some((claim.value_in(login)?.into(), login_ms))
    }))
}

/// Reads an attribute as a claim. Some applications store a numeric `sub` as a JSON number, and `null` for a
/// claim that the ID token lacks.
fn claim_text(kind: ValueKind, bytes: &[u8]) -> Option<Cow<'_, str>> {
    let text = std::str::from_utf8(bytes).ok()?;
    let text = match (kind, text.trim()) {
        (ValueKind::Json, "null") => return None,
        (ValueKind::Json, json) => serde_json::from_str(json).map_or(Cow::Borrowed(json), Cow::Owned),
        (ValueKind::Text | ValueKind::Data, _) => Cow::Borrowed(text),
    };
    (!text.is_empty()).then_some(text)
}

fn hash(text: &str) -> [u8; 16] {
    let mut hash = [0; 16];
    blake3::Hasher::new().update(text.as_bytes()).finalize_xof().fill(&mut hash);
    hash
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;
    use crate::directory::testing::apply_changes;
    use crate::session::{AuthState, Value};
    use crate::step::testing::dot;

    const NOW_MS: u64 = 1_800_000_000_000;
    const ISSUER: &str = "https://sso.example";

    fn set(attributes: &[(&str, &str)], is_login: bool) -> Changes {
        let value = |json: &str| Value { kind: ValueKind::Json, bytes: json.to_owned().into() };
        Changes {
            set_attributes: attributes.iter().map(|(name, json)| ((*name).into(), value(json))).collect(),
            set_auth: is_login.then(|| AuthState {
                principal: "ada".into(),
                level: 1,
                ..AuthState::default()
            }),
            ..Changes::default()
        }
    }

    /// Applies each of `writes` 100 ms after the previous one. The logout falls between the first two.
    fn is_ended(writes: Vec<Changes>, claim: ProviderClaim, token_has_session_id: bool) -> bool {
        let mut session = None;
        for (number, changes) in (0..).zip(writes) {
            apply_changes(&mut session, changes, dot(1, number + 1), NOW_MS + 100 * number);
        }
        let mut logouts = None;
        let logout = ProviderLogout::new(ISSUER, "token", token_has_session_id, NOW_MS + 50);
        apply_changes(&mut logouts, logout.to_changes(), dot(2, 1), NOW_MS);
        let logouts = ProviderLogout::read_all(&logouts.unwrap().encode()).unwrap();
        assert_eq!(logouts, [logout]);
        let record = session.unwrap().encode();
        let view = SessionView::open(&record, &DecodeLimits::default()).unwrap();
        ProviderLogin::read(view).unwrap().is_ended_by(claim, &logouts).unwrap()
    }

    #[test]
    fn only_a_new_login_survives_a_logout() {
        let claim = [("oidc_sub", r#""ada""#)];
        let after = |write| is_ended(vec![set(&claim, true), write], ProviderClaim::Subject, false);
        assert!(after(set(&[("cart", "1")], false)));
        assert!(after(set(&claim, false)), "saving the claim again must not revive the session");
        assert!(after(set(&[], true)), "a step-up must not revive the session");
        assert!(!after(set(&claim, true)));
        assert!(is_ended(vec![set(&claim, false)], ProviderClaim::Subject, false), "no login is needed");
    }

    #[test]
    fn token_with_session_id_spares_the_users_other_provider_sessions() {
        let login = |sid| vec![set(&[("oidc_sid", sid), ("oidc_sub", "7")], true)];
        assert!(is_ended(login(r#""one""#), ProviderClaim::SessionId, true));
        assert!(!is_ended(login(r#""other""#), ProviderClaim::Subject, true));
        assert!(is_ended(login(r#""other""#), ProviderClaim::Subject, false));
        assert!(is_ended(login("null"), ProviderClaim::Subject, true));
    }

    #[test]
    fn logout_spares_sessions_of_another_issuer() {
        let login = |issuer| vec![set(&[("oidc_iss", issuer), ("oidc_sub", "7")], true)];
        assert!(is_ended(login(r#""https:\/\/sso.example""#), ProviderClaim::Subject, false));
        assert!(!is_ended(login(r#""https://other.example""#), ProviderClaim::Subject, false));
    }

    proptest! {
        #[test]
        fn fuzz_arbitrary_bytes_never_panic(bytes: Vec<u8>) {
            let _ = claim_text(ValueKind::Json, &bytes);
            prop_assert_eq!(ProviderLogout::decode(&bytes).is_some(), bytes.len() > 40);
        }
    }
}
