//! Every way to find out whether a session is live.

use std::collections::BTreeSet;

use futures::FutureExt;
use sojourn_client::{Error, TokenRefused, TokenVerifier, Watch, WatchKind};
use sojourn_proto::token::v1::IntrospectRequest;
use sojourn_proto::token::v1::token_service_client::TokenServiceClient;
use tokio::sync::Mutex;

use super::case::{Case, Ending};
use super::region::Region;

#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) enum Reader {
    Get,
    Redis,
    Gateway,
    Introspection,
    Refresh,
    Verifier,
    Cache,
    List,
    Feed,
    Restore,
}

impl Reader {
    pub(super) const ALL: [Self; 10] = [
        Self::Get,
        Self::Redis,
        Self::Gateway,
        Self::Introspection,
        Self::Refresh,
        Self::Verifier,
        Self::Cache,
        Self::List,
        Self::Feed,
        Self::Restore,
    ];

    pub(super) fn follows_feed(self) -> bool {
        matches!(self, Self::Verifier | Self::Cache | Self::Feed)
    }
}

/// The readers of one ending's namespace in one region.
pub(super) struct Readers<'a> {
    pub(super) ending: Ending,
    region: &'a Region,
    verifier: TokenVerifier,
    feed_and_revoked_keys: Mutex<(Watch, BTreeSet<Vec<u8>>)>,
}

/// Only a definite rejection counts as an ending.
pub(super) fn is_accepted<T>(result: Result<T, Error>) -> bool {
    match result {
        Ok(_) => true,
        Err(Error::Revoked(_) | Error::NotFound) => false,
        Err(error) => panic!("{error}"),
    }
}

impl<'a> Readers<'a> {
    pub(super) async fn start(ending: Ending, region: &'a Region) -> Self {
        let namespace = ending.namespace();
        let watch = region.client.watch(&namespace).await.unwrap();
        let verifier = region.client.token_verifier(&namespace, "orders").await.unwrap();
        Self { ending, region, verifier, feed_and_revoked_keys: Mutex::new((watch, BTreeSet::new())) }
    }

    pub(super) async fn sees_live_session(&self, case: &Case) -> bool {
        let Case { namespace, id, token, .. } = case;
        let Region { client, cached_client, channel, .. } = self.region;
        match case.reader {
            Reader::Get | Reader::Restore => is_accepted(client.get(namespace, id).await),
            Reader::Cache => is_accepted(cached_client.get(namespace, id).await),
            Reader::Refresh => is_accepted(client.refresh(namespace, id, "orders").await),
            Reader::Redis => {
                let count = self.region.redis(case.ending as u8, &["EXISTS", id.reveal()]).await;
                count.parse::<u8>().expect(&count) == 1
            }
            Reader::Gateway => {
                let status = self.region.post(&format!("/gateway/g{}", case.ending as u8), id.reveal(), "");
                assert!(matches!(status, 200 | 401), "{status}");
                status == 200
            }
            Reader::Introspection => {
                let request = IntrospectRequest { namespace: namespace.clone(), access_token: token.clone() };
                TokenServiceClient::new(channel.clone())
                    .introspect(request)
                    .await
                    .unwrap()
                    .into_inner()
                    .active
            }
            Reader::Verifier => match self.verifier.verify(token) {
                Err(TokenRefused::Ended) => false,
                Ok(_) | Err(TokenRefused::Unconfirmed) => true,
                Err(refused) => panic!("{refused}"),
            },
            Reader::List => {
                let mut listed = Vec::new();
                for user in &case.users {
                    listed.extend(client.list_sessions(namespace, user).await.unwrap());
                }
                listed.iter().any(|it| it.session_ref == case.reference)
            }
            Reader::Feed => {
                let (watch, revoked) = &mut *self.feed_and_revoked_keys.lock().await;
                while let Some(events) = watch.next().now_or_never() {
                    let events = events.unwrap().unwrap().into_iter();
                    revoked.extend(
                        events
                            .filter(|it| matches!(it.kind, WatchKind::Revoked { .. }))
                            .map(|it| it.key.to_vec()),
                    );
                }
                !revoked.contains(&case.reference)
            }
        }
    }
}
