//! Selects the request's session among several cookies with the same name. Browsers also send cookies that
//! were set for other domains and paths, without indicating their origin.

use super::backend::{InvalidSessionReason, SessionBackend, SessionLookupResult};
use super::cookie::{CookiePayload, RequestCookie};
use super::state::LiveSession;
use crate::error::Error;
use crate::model::Read;

/// The live session that one of a request's cookies refers to, or the reason why there is none. A browser can
/// send several session cookies.
pub(super) enum CookieSelection {
    LiveSessionFound {
        session: Box<LiveSession>,
        /// True if the selected cookie was signed or encrypted with a key other than the newest, so it should
        /// be reissued.
        uses_old_secret_key: bool,
    },
    /// None of the cookies contains the ID of a live session.
    NoLiveSession(InvalidSessionReason),
}

/// The cookies that were not selected.
pub(super) struct OtherCookies {
    /// All of them, except those whose sessions are known to have ended.
    pub(super) possibly_live: Vec<CookiePayload>,
    /// If no session was selected, the cookies whose sessions only an unreachable region can know.
    pub(super) unreachable: Vec<CookiePayload>,
}

impl SessionBackend {
    /// Looks up the session of each cookie in order, and selects the first cookie whose session is live. If a
    /// lookup fails, continues with the next cookie, and treats the skipped session as possibly live.
    ///
    /// # Errors
    /// Fails if no session is known to be live and at least one lookup failed.
    pub(super) async fn select_cookie_with_live_session(
        &self,
        cookies: Vec<RequestCookie>,
    ) -> Result<(CookieSelection, OtherCookies), Error> {
        let mut reason = InvalidSessionReason::NotFound;
        let mut failure = None;
        let mut possibly_live = Vec::new();
        let mut unreachable = Vec::new();
        let mut cookies = cookies.into_iter();
        while let Some(RequestCookie { payload, uses_old_secret_key }) = cookies.next() {
            match self.look_up_session(&payload).await {
                Ok(SessionLookupResult::Live(read)) => {
                    possibly_live.extend(cookies.map(|cookies| cookies.payload));
                    let Read {
                        session,
                        token: causal_token,
                        id_replaced: was_id_rotated_by_other_request,
                        ..
                    } = *read;
                    let live = Box::new(LiveSession {
                        id: payload.session_id,
                        causal_token,
                        session,
                        was_id_rotated_by_other_request,
                    });
                    let selection = CookieSelection::LiveSessionFound { session: live, uses_old_secret_key };
                    return Ok((selection, OtherCookies { possibly_live, unreachable: Vec::new() }));
                }
                Ok(SessionLookupResult::Invalid(InvalidSessionReason::NotFound)) => {
                    possibly_live.push(payload)
                }
                Ok(SessionLookupResult::Unreachable) => {
                    unreachable.push(payload.clone());
                    possibly_live.push(payload);
                }
                Ok(SessionLookupResult::Invalid(this_reason)) => reason = reason.max(this_reason),
                Err(error) => {
                    possibly_live.push(payload);
                    failure.get_or_insert(error);
                }
            }
        }
        failure.map_or(
            Ok((CookieSelection::NoLiveSession(reason), OtherCookies { possibly_live, unreachable })),
            Err,
        )
    }
}
