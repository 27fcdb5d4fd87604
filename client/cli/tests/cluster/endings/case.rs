//! One cell of the table: a session, how it ends, and who reads it.

use serde_json::json;
use sojourn_client::{Auth, Changes, Error, SessionId};

use super::readers::Reader;
use super::region::Region;
use crate::oidc_provider::TestProvider;

/// Each ending has its own namespace, which is also the Redis database with its number.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) enum Ending {
    /// The control, which shows that each reader can accept a session.
    None = 1,
    Revoke,
    EndSession,
    GlobalLogout,
    NamespaceLogout,
    ProviderLogout,
    Eviction,
    TightenedPolicy,
    TokenReuse,
    LoginConflict,
}

impl Ending {
    pub(super) const ALL: [Self; 10] = [
        Self::None,
        Self::Revoke,
        Self::EndSession,
        Self::GlobalLogout,
        Self::NamespaceLogout,
        Self::ProviderLogout,
        Self::Eviction,
        Self::TightenedPolicy,
        Self::TokenReuse,
        Self::LoginConflict,
    ];

    pub(super) fn namespace(self) -> String {
        format!("redis.{}", self as u8)
    }
}

pub(super) struct Case {
    pub(super) ending: Ending,
    pub(super) reader: Reader,
    pub(super) namespace: String,
    /// The user who logged in first, and the one whom the concurrent write logs in.
    pub(super) users: [String; 2],
    pub(super) id: SessionId,
    pub(super) reference: Vec<u8>,
    pub(super) token: String,
}

fn login(user: &str) -> Changes {
    Changes::new().auth(Auth::new(user))
}

impl Case {
    pub(super) async fn create(ending: Ending, reader: Reader, region: &Region) -> Self {
        let users = [format!("ada-{reader:?}"), format!("bob-{reader:?}")];
        let id = SessionId::new("sess:8Zq0V1n0Jm2lq7a9dXk3Tb5cWn7eYp2g");
        let mut case = Self {
            ending,
            reader,
            namespace: ending.namespace(),
            users,
            id,
            reference: Vec::new(),
            token: String::new(),
        };
        let user = &case.users[0];
        if case.is_redis_string() {
            case.save_redis_string(region, user).await;
        } else {
            let create =
                region.client.create(&case.namespace).changes(login(user).set("oidc_sid", user.as_str()));
            case.id =
                if reader == Reader::Redis { create.adopted_id(&case.id) } else { create }.await.unwrap().id;
        }
        case.reference =
            region.client.list_sessions(&case.namespace, user).await.unwrap()[0].session_ref.to_vec();
        case.mint_token(region).await;
        case
    }

    /// Some endings exist only for native sessions, which Redis clients can read too.
    fn is_redis_string(&self) -> bool {
        self.reader == Reader::Redis
            && !matches!(self.ending, Ending::ProviderLogout | Ending::TokenReuse | Ending::LoginConflict)
    }

    async fn save_redis_string(&self, region: &Region, user: &str) {
        let value = json!({ "user": user }).to_string();
        assert_eq!(region.redis(self.ending as u8, &["SETEX", self.id.reveal(), "1800", &value]).await, "OK");
    }

    async fn mint_token(&mut self, region: &Region) {
        if matches!(self.reader, Reader::Introspection | Reader::Verifier) {
            self.token = region.client.access_token(&self.namespace, &self.id, "orders").await.unwrap().token;
        }
    }

    /// Changes every field by which a logout finds the session.
    pub(super) async fn write_concurrently(&mut self, region: &Region) {
        if self.is_redis_string() {
            return self.save_redis_string(region, &self.users[1]).await;
        }
        region
            .client
            .update(&self.namespace, &self.id, login(&self.users[1]).remove("oidc_sid"))
            .await
            .unwrap();
        self.mint_token(region).await;
    }

    /// Ends the session in the first region, unless its ending applies to the whole namespace.
    pub(super) async fn end(&self, [here, there]: &[Region; 2], provider: &TestProvider) {
        let Self { namespace, id, users: [user, _], .. } = self;
        let client = &here.client;
        match self.ending {
            Ending::None | Ending::NamespaceLogout | Ending::TightenedPolicy => {}
            Ending::Revoke => drop(client.revoke(namespace, id, "logout").await.unwrap()),
            Ending::EndSession => {
                drop(client.end_session(namespace, user, &self.reference, "stolen").await.unwrap())
            }
            Ending::GlobalLogout => assert_eq!(
                client.end_all_sessions(namespace, user).report().await.unwrap().sessions_ended,
                Some(1)
            ),
            Ending::ProviderLogout => {
                let form = format!("logout_token={}", provider.logout_token(json!({ "sid": user })));
                assert_eq!(here.post("/oidc/sso/backchannel-logout", "", &form), 200);
            }
            Ending::Eviction => {
                // Freeing the slot again must not bring the evicted session back.
                let newer = client.create(namespace).changes(login(user)).await.unwrap().id;
                client.revoke(namespace, &newer, "logout").await.unwrap();
            }
            Ending::TokenReuse => {
                client.refresh(namespace, id, "orders").await.unwrap();
                assert!(matches!(
                    client.refresh(namespace, id, "orders").await,
                    Err(Error::Revoked(_) | Error::Rotated(_))
                ));
            }
            Ending::LoginConflict => {
                for (region, role) in [(here, "buyer"), (there, "admin")] {
                    region
                        .client
                        .update(namespace, id, Changes::new().auth(Auth::new(user).role(role)))
                        .await
                        .unwrap();
                }
            }
        }
    }
}
