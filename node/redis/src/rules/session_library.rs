//! The well-known session libraries, and the logout rule of each.
//!
//! This module is pure: it uses no clock, randomness or I/O.

use sojourn_config::WriteAfterDeleteRule;

/// A web session library whose Redis keys Sojourn recognizes without configuration.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum SessionLibrary {
    Aiohttp,
    AspNetTicketStore,
    BetterAuth,
    Django,
    /// The Node.js libraries express-session and @fastify/session, which use the same Redis stores.
    Express,
    Fiber,
    Flask,
    /// Flask-Session up to 0.5, and Quart-Session.
    FlaskWithUuid,
    Koa,
    Laravel,
    Magento,
    MediaWiki,
    /// PHP's own sessions, through phpredis or another handler.
    Php,
    /// The Redis session stores of the Ruby frameworks Rack and Rails.
    Rack,
    GoScs,
    Spring,
    Starsessions,
    Symfony,
}

impl SessionLibrary {
    pub(crate) fn logout_rule(self) -> WriteAfterDeleteRule {
        match self {
            // These libraries generate a new ID when the cookie's session is missing, so only a stale request
            // writes a deleted key.
            Self::Aiohttp
            | Self::AspNetTicketStore
            | Self::BetterAuth
            | Self::Django
            | Self::Express
            | Self::Flask
            | Self::Koa
            | Self::Rack
            | Self::GoScs
            | Self::Spring => WriteAfterDeleteRule::Never,
            // These libraries can reuse the cookie's ID. A PHP request has its own connection, so that
            // connection's reads reveal whether a write is stale.
            Self::Laravel | Self::Magento | Self::MediaWiki | Self::Php | Self::Symfony => {
                WriteAfterDeleteRule::IfSeenAbsent
            }
            // These can reuse it over pooled connections, where a new login is indistinguishable from a stale write.
            Self::Fiber | Self::FlaskWithUuid | Self::Starsessions => WriteAfterDeleteRule::Always,
        }
    }
}
