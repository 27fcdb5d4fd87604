//! Selects the request's session among several cookies with the same name. Browsers also send cookies that
//! were set for other domains and paths, without indicating their origin.

use super::calls::{Calls, End, Found};
use super::cookie::{Content, Shown};
use super::state::Live;
use crate::error::Error;
use crate::model::Read;

/// The result of looking up all session cookies in a request.
pub(super) enum Chosen {
    Live {
        live: Box<Live>,
        /// True if the cookie was signed or encrypted with an older key.
        outdated: bool,
        /// The request's other cookies whose sessions may also be live.
        others: Vec<Content>,
    },
    /// None of the cookies names a live session.
    Over(End),
}

impl Calls {
    /// Selects the first cookie whose session is live. A session that cannot be read is skipped, but is not
    /// assumed to have ended.
    ///
    /// # Errors
    /// Fails if no session is known to be live and at least one could not be read.
    pub(super) async fn choose(&self, shown: Vec<Shown>) -> Result<Chosen, Error> {
        let (mut end, mut failure, mut others) = (End::Unknown, None, Vec::new());
        let mut shown = shown.into_iter();
        while let Some(Shown { content, outdated }) = shown.next() {
            match self.find(&content).await {
                Ok(Found::Live(read)) => {
                    others.extend(shown.map(|shown| shown.content));
                    let Read { session, token, id_replaced, .. } = *read;
                    let live = Box::new(Live { id: content.id, token, session, id_replaced });
                    return Ok(Chosen::Live { live, outdated, others });
                }
                Ok(Found::Over(this)) => end = end.max(this),
                Err(error) => {
                    others.push(content);
                    failure.get_or_insert(error);
                }
            }
        }
        failure.map_or(Ok(Chosen::Over(end)), Err)
    }
}
