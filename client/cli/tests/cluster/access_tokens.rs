//! Tests that access tokens can be verified locally in any region, and become invalid after a logout.

use std::time::{SystemTime, UNIX_EPOCH};

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use ring::digest::{SHA256, digest};
use serde_json::{Value, json};
use sojourn_client::{Auth, Changes, Error, KeyProof, TokenRefused, WatchKind};
use sojourn_proto::token::v1::IntrospectRequest;
use sojourn_proto::token::v1::token_service_client::TokenServiceClient;

use crate::harness::{Cluster, eventually};
use crate::shared::{SharedCluster, shop};

#[path = "../../../src/tokens/sender.rs"]
mod sender;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn token_is_valid_in_other_regions_until_logout() {
    let cluster = SharedCluster::get();
    let eu = cluster.client("eu").await;
    let us = cluster.client("us").await;
    let auth = || Changes::new().auth(Auth::new("ada").level(2));
    let verifier = us.token_verifier(shop(), "orders").await.unwrap();
    let anonymous = eu.create(shop()).await.unwrap();
    let rejected = eu.access_token(shop(), &anonymous.id, "orders").await;
    assert!(matches!(rejected, Err(Error::LoginNeeded(_))), "{rejected:?}");

    let session = eu.create(shop()).changes(auth()).await.unwrap();
    let token = eu.access_token(shop(), &session.id, "orders").await.unwrap().token;
    let claims = verifier.verify(&token).unwrap();
    assert_eq!((claims.sub.as_str(), claims.acr.as_str()), ("ada", "2"));
    let invoices_verifier = us.token_verifier(shop(), "invoices").await.unwrap();
    assert_eq!(
        invoices_verifier.verify(&token),
        Err(TokenRefused::Invalid),
        "a token for another audience must be rejected"
    );
    let bank = us.token_verifier("bank", "orders").await.unwrap();
    assert_eq!(
        bank.verify(&token),
        Err(TokenRefused::Invalid),
        "a token from another namespace must be rejected"
    );
    assert_eq!(verifier.verify(&format!("{}x", &token[..token.len() - 1])), Err(TokenRefused::Invalid));

    let introspect = async |token: &str| {
        let request = IntrospectRequest { namespace: shop().into(), access_token: token.to_owned() };
        let mut node = TokenServiceClient::new(cluster.channel("us").await);
        node.introspect(request).await.unwrap().into_inner().active
    };
    eventually("the session replicates to `us`", || async { introspect(&token).await }).await;
    eu.revoke(shop(), &session.id, "logout").await.unwrap();
    eventually("the verifier sees the logout", || async {
        verifier.verify(&token) == Err(TokenRefused::Ended)
    })
    .await;
    assert!(!introspect(&token).await);

    // A global logout also invalidates tokens, but not those of a later login.
    let session = eu.create(shop()).changes(auth()).await.unwrap();
    let token = eu.access_token(shop(), &session.id, "orders").await.unwrap().token;
    assert!(verifier.verify(&token).is_ok());
    eu.end_all_sessions(shop(), "ada").await.unwrap();
    eventually("the verifier sees the logout", || async {
        verifier.verify(&token) == Err(TokenRefused::Ended)
    })
    .await;
    // Token times have a resolution of one second, so a token from the same second as the logout counts as
    // older.
    eventually("a token from a later login is valid", || async {
        let session = eu.create(shop()).changes(auth()).await.unwrap();
        let token = eu.access_token(shop(), &session.id, "orders").await.unwrap().token;
        verifier.verify(&token).is_ok()
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn refresh_token_reuse_revokes_session_in_all_regions() {
    let cluster = SharedCluster::get();
    let eu = cluster.client("eu").await;
    let us = cluster.client("us").await;
    let first = eu.create(shop()).changes(Changes::new().auth(Auth::new("ada"))).await.unwrap();
    let (_, second) = eu.refresh(shop(), &first.id, "orders").await.unwrap();
    let (token, third) = eu.refresh(shop(), &second, "orders").await.unwrap();
    let verifier = us.token_verifier(shop(), "orders").await.unwrap();
    verifier.confirm(&token.token).await.unwrap();
    assert!(verifier.verify(&token.token).is_ok() && eu.get(shop(), &third).await.is_ok());
    eventually("the newest ID replicates to `us`", || async { us.get(shop(), &third).await.is_ok() }).await;

    let stolen = us.refresh(shop(), &second, "orders").await;
    assert!(matches!(stolen, Err(Error::Rotated(_))), "{stolen:?}");
    for client in [&eu, &us] {
        eventually("the session is revoked", || async {
            matches!(client.get(shop(), &third).await, Err(Error::Revoked(_)))
        })
        .await;
    }
    assert!(eu.refresh(shop(), &third, "orders").await.is_err());
    eventually("the session's tokens are revoked", || async {
        verifier.verify(&token.token) == Err(TokenRefused::Ended)
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn dpop_bound_token_requires_proof_from_its_key() {
    const TOKEN_URL: &str = "https://shop.example/token";
    const URL: &str = "https://orders.example/v1/orders";
    let claims = |number: u8, method: &str, url: &str| {
        let iat = SystemTime::now().duration_since(UNIX_EPOCH).unwrap().as_secs();
        json!({ "jti": number.to_string(), "htm": method, "htu": url, "iat": iat })
    };
    let with_token_hash = |token: &str, mut claims: Value| {
        claims["ath"] = URL_SAFE_NO_PAD.encode(digest(&SHA256, token.as_bytes())).into();
        claims
    };
    let cluster = Cluster::start("eu", 1);
    let client = cluster.client("eu").await;
    let verifier = client.token_verifier(shop(), "orders").await.unwrap();
    let login = Changes::new().auth(Auth::new("ada"));
    let session = client.create(shop()).changes(login).await.unwrap();
    let owner = sender::DpopProofSigner::new();
    let thief = sender::DpopProofSigner::new();

    let header = owner.sign_proof("dpop+jwt", claims(1, "POST", TOKEN_URL));
    let proof = KeyProof { header: &header, method: "POST", url: TOKEN_URL };
    let wrong_url_proof = KeyProof { url: URL, ..proof };
    let rejected = client.bound_access_token(shop(), &session.id, "orders", &wrong_url_proof).await;
    assert!(matches!(rejected, Err(Error::InvalidArgument(_))));
    let token = client.bound_access_token(shop(), &session.id, "orders", &proof).await.unwrap().token;

    let verify = |token: &str, header: &str| {
        let proof = KeyProof { header, method: "GET", url: URL };
        verifier.verify_with_proof(token, &proof).map(|claims| claims.sub)
    };
    let sign_proof = |sender: &sender::DpopProofSigner, number: u8| {
        sender.sign_proof("dpop+jwt", with_token_hash(&token, claims(number, "GET", URL)))
    };
    assert_eq!(
        verify(&token, &sign_proof(&thief, 2)),
        Err(TokenRefused::Unproven),
        "a proof signed with another key must be rejected"
    );
    assert_eq!(
        verifier.verify(&token),
        Err(TokenRefused::Unproven),
        "a bound token without a proof must be rejected"
    );
    let used = sign_proof(&owner, 3);
    assert_eq!(verify(&token, &used), Ok("ada".to_owned()));
    assert_eq!(verify(&token, &used), Err(TokenRefused::Unproven), "a replayed proof must be rejected");
    assert_eq!(verify(&token, &sign_proof(&owner, 4)), Ok("ada".to_owned()));
    let unbound = client.access_token(shop(), &session.id, "orders").await.unwrap().token;
    let proof = owner.sign_proof("dpop+jwt", with_token_hash(&unbound, claims(5, "GET", URL)));
    assert_eq!(
        verify(&unbound, &proof),
        Err(TokenRefused::Unproven),
        "an unbound token must fail proof verification"
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn certificate_bound_token_requires_same_certificate() {
    let cluster = Cluster::start("eu", 1);
    let client = cluster.client("eu").await;
    let verifier = client.token_verifier(shop(), "orders").await.unwrap();
    let id = client.create(shop()).changes(Changes::new().auth(Auth::new("ada"))).await.unwrap().id;
    let token = client.certificate_bound_access_token(shop(), &id, "orders", b"abc").await.unwrap().token;
    let claims = verifier.verify_with_certificate(&token, b"abc").unwrap();
    assert_eq!(claims.cnf["x5t#S256"], "ungWv48Bz-pBQUDeXa4iI7ADYaOWF3qctBD_YfIAFa0");
    let unbound = client.access_token(shop(), &id, "orders").await.unwrap().token;
    for rejected in [
        verifier.verify_with_certificate(&token, b"abd"),
        verifier.verify(&token),
        verifier.verify_with_certificate(&unbound, b"abc"),
    ] {
        assert_eq!(rejected, Err(TokenRefused::Unproven));
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn verifier_started_after_logout_rejects_revoked_tokens() {
    let cluster = Cluster::start("eu", 1);
    let client = cluster.client("eu").await;
    let mut revocations = client.watch(shop()).revocations_only().await.unwrap();
    let log_in = async |name: &str| {
        let id = client.create(shop()).changes(Changes::new().auth(Auth::new(name))).await.unwrap().id;
        (client.access_token(shop(), &id, "orders").await.unwrap().token, id)
    };
    let ada = log_in("ada").await;
    let bob = log_in("bob").await;
    let eve = log_in("eve").await;
    client.revoke(shop(), &bob.1, "logout").await.unwrap();
    let first = revocations.next().await.unwrap().unwrap().remove(0);
    assert!(matches!(first.kind, WatchKind::Revoked { .. }), "the revocation feed must not report logins");
    client.end_all_sessions(shop(), "eve").await.unwrap();
    let verifier = client.token_verifier(shop(), "orders").await.unwrap();
    for ((token, _), is_live) in [(&ada, true), (&bob, false), (&eve, false)] {
        assert_eq!(verifier.verify(token), Err(TokenRefused::Unconfirmed));
        verifier.confirm(token).await.unwrap();
        assert_eq!(verifier.verify(token).is_ok(), is_live);
    }
    client.revoke(shop(), &ada.1, "logout").await.unwrap();
    eventually("the verifier sees the logout", || async {
        verifier.verify(&ada.0) == Err(TokenRefused::Ended)
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn verifier_agrees_with_the_nodes_after_a_change_of_user_and_a_new_login() {
    let cluster = Cluster::start("eu", 1);
    let client = cluster.client("eu").await;
    let verifier = client.token_verifier(shop(), "orders").await.unwrap();
    let login = |user: &str| Changes::new().auth(Auth::new(user));
    let mint = async |id| client.access_token(shop(), id, "orders").await.unwrap().token;
    let shared = client.create(shop()).changes(login("ada")).await.unwrap().id;
    let ada = mint(&shared).await;
    client.update(shop(), &shared, login("bob")).await.unwrap();
    let bob = mint(&shared).await;
    eventually("the first user's token ends", || async { verifier.verify(&ada) == Err(TokenRefused::Ended) })
        .await;
    assert!(verifier.verify(&bob).is_ok());

    client.end_all_sessions(shop(), "bob").await.unwrap();
    let next = client.create(shop()).changes(login("bob")).await.unwrap().id;
    let after_logout = mint(&next).await;
    eventually("only the login after the logout counts", || async {
        verifier.confirm(&after_logout).await.unwrap();
        verifier.verify(&bob) == Err(TokenRefused::Ended) && verifier.verify(&after_logout).is_ok()
    })
    .await;
}
