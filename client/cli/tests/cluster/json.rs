//! Tests JSON attributes that applications in other languages write, and that `serde_json` cannot parse
//! losslessly.
//!
//! Such a value must not affect other attributes, and must keep its exact text until it is changed.

use std::collections::BTreeMap;

use sojourn_client::{Changes, Client, Error, ReadCacheConfig, SessionId, Value};

use crate::harness::{Cluster, block_until};

/// JSON texts by attribute name.
type JsonDocuments = BTreeMap<String, String>;

/// Returns JSON documents that `serde_json` fails to parse.
fn unparsable_documents() -> JsonDocuments {
    let nested = |levels: usize| format!("{}{}", "[".repeat(levels), "]".repeat(levels));
    documents_from_pairs([
        ("half-a-pair", r#""\ud83d""#.to_owned()),
        ("half-a-pair-inside", r#"{"name":"Ad\ud83d","age":36}"#.to_owned()),
        ("half-a-pair-as-key", r#"{"\udead":1}"#.to_owned()),
        ("pair-in-the-wrong-order", r#""\ude00\ud83d""#.to_owned()),
        ("beyond-f64", "1e400".to_owned()),
        ("beyond-f64-inside", "[-1E+999]".to_owned()),
        ("128-levels", nested(128)),
        ("200-levels", nested(200)),
        ("200-objects", format!("{}1{}", r#"{"a":"#.repeat(200), "}".repeat(200))),
    ])
}

/// Returns JSON documents whose text changes when `serde_json` parses and serializes them.
fn lossy_documents() -> JsonDocuments {
    documents_from_pairs([
        ("beyond-u64", "12345678901234567890123".to_owned()),
        ("below-i64", "-9223372036854775809".to_owned()),
        ("more-digits-than-f64", "0.1000000000000000055511151231257827".to_owned()),
        ("below-the-smallest-f64", "1e-400".to_owned()),
        ("minus-zero", "-0".to_owned()),
        ("exponent", "[1E2,1.50]".to_owned()),
        ("one-key-twice", r#"{"a":1,"a":2}"#.to_owned()),
        ("escapes-blanks-and-order", "{ \"b\" : \"\\u00e4\\/\" ,\n\t\"a\" : [ ] }\n".to_owned()),
        ("a-key-of-serde-json", r#"{"$serde_json::private::RawValue":"1"}"#.to_owned()),
        ("127-levels", format!("{}{}", "[ ".repeat(127), "]".repeat(127))),
    ])
}

fn documents_from_pairs<const N: usize>(documents: [(&str, String); N]) -> JsonDocuments {
    documents.into_iter().map(|(name, text)| (name.to_owned(), text)).collect()
}

fn all_documents() -> JsonDocuments {
    unparsable_documents().into_iter().chain(lossy_documents()).collect()
}

/// Returns the expected documents after those at even positions are removed, and the rest are set to `"new"`.
fn expected_after_edits(documents: &JsonDocuments) -> JsonDocuments {
    documents.keys().skip(1).step_by(2).map(|name| (name.clone(), r#""new""#.to_owned())).collect()
}

async fn connect_caching_client(cluster: &Cluster) -> Client {
    Client::connect(cluster.client_config("eu").read_cache(ReadCacheConfig::new(1_000))).await.unwrap()
}

/// Writes the documents verbatim as JSON attributes, as an application in another language would.
async fn write_documents(client: &Client, id: &SessionId, documents: &JsonDocuments) {
    let set = |changes: Changes, (name, text): (&String, &String)| changes.set(name, Value::json(text));
    client.update("shop", id, documents.iter().fold(Changes::new(), set)).await.unwrap();
}

/// Returns the session's JSON attributes, except those that the test applications write themselves.
async fn stored_documents(client: &Client, id: &SessionId) -> JsonDocuments {
    let attributes = client.get("shop", id).await.unwrap().session.attributes;
    let json = attributes.into_iter().filter_map(|(name, value)| match value {
        Value::Json(text) if !["user", "visits", "theme", "city"].contains(&name.as_str()) => {
            Some((name, text))
        }
        _ => None,
    });
    json.collect()
}

mod framework {
    use std::sync::Arc;

    use sojourn_client::SojournStore;
    use tower_sessions::Session;
    use tower_sessions::session::Id;

    use super::*;

    struct TowerApp {
        client: Client,
        store: Arc<SojournStore>,
    }

    impl TowerApp {
        fn new(client: &Client) -> Self {
            Self { client: client.clone(), store: Arc::new(SojournStore::new(client.clone(), "shop")) }
        }

        fn session_for_request(&self, id: Option<Id>) -> Session {
            Session::new(id, self.store.clone(), None)
        }

        /// Creates a session, and then writes `documents` to it as another application would.
        async fn create_shared_session(&self, documents: &JsonDocuments) -> Option<Id> {
            let session = self.session_for_request(None);
            session.insert("user", "ada").await.unwrap();
            session.save().await.unwrap();
            write_documents(&self.client, &sojourn_session_id(&session), documents).await;
            session.id()
        }
    }

    fn sojourn_session_id(session: &Session) -> SessionId {
        SessionId::from(session.id().unwrap().to_string())
    }

    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    async fn loads_session_with_unparsable_json_and_can_replace_it() {
        let cluster = Cluster::start("eu", 1);
        let application = TowerApp::new(&connect_caching_client(&cluster).await);
        let id = application.create_shared_session(&all_documents()).await;
        let session = application.session_for_request(id);
        assert_eq!(session.get::<String>("user").await.unwrap().as_deref(), Some("ada"));
        for (name, text) in unparsable_documents() {
            assert_eq!(
                session.get::<String>(&name).await.unwrap(),
                Some(text),
                "{name} must be readable as a string"
            );
            assert!(
                session.get::<Vec<u32>>(&name).await.is_err(),
                "{name} must not be readable as another type"
            );
        }
        session.insert("visits", 1).await.unwrap();
        session.save().await.unwrap();
        assert_eq!(
            stored_documents(&application.client, &sojourn_session_id(&session)).await,
            all_documents(),
            "a save must preserve the documents"
        );

        let session = application.session_for_request(id);
        for (number, name) in all_documents().keys().enumerate() {
            match number % 2 {
                0 => drop(session.remove_value(name).await.unwrap()),
                _ => session.insert(name, "new").await.unwrap(),
            }
        }
        session.save().await.unwrap();
        assert_eq!(
            stored_documents(&application.client, &sojourn_session_id(&session)).await,
            expected_after_edits(&all_documents())
        );

        // The store reserves this attribute name for its own use in the `tower-sessions` record.
        let reserved = documents_from_pairs([("sojourn.loaded", "1".to_owned())]);
        write_documents(&application.client, &sojourn_session_id(&session), &reserved).await;
        let session = application.session_for_request(id);
        assert_eq!(session.get::<String>("user").await.unwrap().as_deref(), Some("ada"));
        session.clear().await;
        session.insert("user", "eve").await.unwrap();
        session.save().await.unwrap();
        assert_eq!(
            stored_documents(&application.client, &sojourn_session_id(&session)).await,
            reserved,
            "another application's attribute must be preserved"
        );
    }

    /// At login, `tower-sessions` cycles the ID by copying everything that it has loaded into a new session.
    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    async fn cycling_id_preserves_exact_json_text() {
        let cluster = Cluster::start("eu", 1);
        let application = TowerApp::new(&connect_caching_client(&cluster).await);
        for documents in [lossy_documents(), all_documents()] {
            let id = application.create_shared_session(&documents).await;
            let text = Changes::new().set("text", "dark");
            application.client.update("shop", &id.unwrap().to_string().into(), text).await.unwrap();

            let session = application.session_for_request(id);
            session.cycle_id().await.unwrap();
            session.save().await.unwrap();
            assert_eq!(
                stored_documents(&application.client, &sojourn_session_id(&session)).await,
                documents,
                "a login must preserve the documents"
            );
            session.insert("exponent", "changed").await.unwrap();
            session.cycle_id().await.unwrap();
            session.save().await.unwrap();
            let mut expected = documents;
            expected.insert("exponent".into(), r#""changed""#.into());
            assert_eq!(
                stored_documents(&application.client, &sojourn_session_id(&session)).await,
                expected,
                "a second login must preserve unchanged documents"
            );
            let copied = application.client.get("shop", &sojourn_session_id(&session)).await.unwrap().session;
            assert_eq!(copied.attributes["text"], Value::from("dark"), "a text value must remain text");
        }
    }
}

mod web {
    use axum::Router;
    use axum::extract::Path;
    use axum::http::StatusCode;
    use axum::routing::get;
    use serde::{Deserialize, Serialize};
    use sojourn_client::Auth;
    use sojourn_client::web::{SessionConfig, SessionLayer, WebError, WebSession};

    use super::*;
    use crate::browser::Browser;

    #[derive(Default, Serialize, Deserialize)]
    #[serde(default)]
    struct Profile {
        theme: String,
        cart: Vec<String>,
        #[serde(flatten)]
        address: Address,
    }

    #[derive(Default, Serialize, Deserialize)]
    #[serde(default)]
    struct Address {
        city: String,
    }

    type HandlerResult = Result<String, WebError>;

    fn build_json_app(client: &Client) -> Router {
        let read = async |session: WebSession, Path(name): Path<String>| -> HandlerResult {
            Ok(session.get::<String>(&name).await?.unwrap_or_default())
        };
        let remove = async |session: WebSession, Path(name): Path<String>| session.remove(&name);
        let replace = async |session: WebSession, Path(name): Path<String>| session.insert(&name, "new");
        let number = async |session: WebSession, Path((name, number)): Path<(String, u128)>| {
            session.insert(&name, &number)
        };
        let profile = async |session: WebSession| -> HandlerResult {
            let profile: Profile = session.data().await?;
            Ok(format!("{}{}", profile.theme, profile.address.city))
        };
        let theme = async |session: WebSession, Path(theme): Path<String>| {
            session.update(|profile: &mut Profile| profile.theme = theme).await
        };
        let log_in =
            async |session: WebSession, Path(user): Path<String>| session.log_in(Auth::new(&user)).await;
        let app = Router::new()
            .route("/read/{name}", get(read))
            .route("/remove/{name}", get(remove))
            .route("/replace/{name}", get(replace))
            .route("/number/{name}/{number}", get(number))
            .route("/profile", get(profile))
            .route("/theme/{theme}", get(theme))
            .route("/login/{user}", get(log_in));
        app.layer(SessionLayer::new(client.clone(), SessionConfig::new("shop")).unwrap())
    }

    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    async fn typed_access_leaves_unrelated_json_attributes_intact() {
        let cluster = Cluster::start("eu", 1);
        let client = connect_caching_client(&cluster).await;
        let app = build_json_app(&client);
        let mut browser = Browser::default();
        browser.visit(&app, "/theme/dark").await;
        write_documents(&client, &browser.session_id(), &all_documents()).await;
        assert_eq!(browser.visit(&app, "/profile").await.body, "dark");
        assert_eq!(browser.visit(&app, "/theme/light").await.status, StatusCode::OK);
        assert_eq!(browser.visit(&app, "/profile").await.body, "light");
        assert_eq!(
            stored_documents(&client, &browser.session_id()).await,
            all_documents(),
            "an update must preserve the other documents"
        );

        write_documents(
            &client,
            &browser.session_id(),
            &documents_from_pairs([("cart", "[1e400]".to_owned())]),
        )
        .await;
        let response = browser.visit(&app, "/profile").await;
        assert_eq!(
            response.status,
            StatusCode::INTERNAL_SERVER_ERROR,
            "an unparsable struct field must fail the request"
        );
        assert_eq!(
            browser.visit(&app, "/read/theme").await.body,
            "light",
            "other attributes must remain readable"
        );
    }

    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    async fn unparsable_json_can_be_read_as_text_replaced_and_removed() {
        let cluster = Cluster::start("eu", 1);
        let client = connect_caching_client(&cluster).await;
        let app = build_json_app(&client);
        let mut browser = Browser::default();
        browser.visit(&app, "/theme/dark").await;
        write_documents(&client, &browser.session_id(), &all_documents()).await;
        for (name, text) in unparsable_documents() {
            assert_eq!(browser.visit(&app, &format!("/read/{name}")).await.body, text, "{name}");
        }
        assert_eq!(browser.visit(&app, "/login/ada").await.status, StatusCode::OK);
        assert_eq!(
            stored_documents(&client, &browser.session_id()).await,
            all_documents(),
            "a login must preserve the documents"
        );
        for (number, name) in all_documents().keys().enumerate() {
            let action = if number % 2 == 0 { "remove" } else { "replace" };
            assert_eq!(browser.visit(&app, &format!("/{action}/{name}")).await.status, StatusCode::OK);
        }
        assert_eq!(
            stored_documents(&client, &browser.session_id()).await,
            expected_after_edits(&all_documents())
        );
    }

    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    async fn saves_number_change_beyond_f64_precision() {
        let cluster = Cluster::start("eu", 1);
        let client = connect_caching_client(&cluster).await;
        let app = build_json_app(&client);
        let mut browser = Browser::default();
        for number in ["12345678901234567890123", "12345678901234567890124"] {
            browser.visit(&app, &format!("/number/order/{number}")).await;
            assert_eq!(stored_documents(&client, &browser.session_id()).await["order"], number);
        }
    }
}

/// Extracts the exact text of each JSON attribute from the CLI's JSON output.
fn documents_in_cli_output(attributes: &serde_json::Value) -> JsonDocuments {
    let text = |value: &serde_json::Value| {
        let exact = value["json_text"].as_str().map(str::to_owned);
        exact.unwrap_or_else(|| value["json"].to_string())
    };
    attributes.as_object().unwrap().iter().map(|(name, value)| (name.clone(), text(value))).collect()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn cli_prints_and_archives_exact_json_text() {
    let cluster = Cluster::start("eu", 1);
    let id = connect_caching_client(&cluster).await.create("shop").await.unwrap().id;
    let dir = tempfile::tempdir().unwrap();
    let archive = dir.path().join("ended");
    let cursor = dir.path().join("watch.cursor");
    let archiving = ["archive", "shop", "--dir", archive.to_str().unwrap(), "--count", "1"];
    let watching = ["watch", "shop", "--values", "--cursor", cursor.to_str().unwrap(), "--count", "1"];
    let pairs: Vec<String> = all_documents().iter().map(|(name, text)| format!("{name}={text}")).collect();
    let mut setting = vec!["session", "set", "--namespace", "shop", id.reveal(), "--json"];
    setting.extend(pairs.iter().map(String::as_str));
    let getting = ["session", "get", "--namespace", "shop", id.reveal()];
    // Assert nothing until the session is revoked. After an earlier panic, `archive` would wait forever.
    let (set, got, watched, archived) = std::thread::scope(|threads| {
        let archived = threads.spawn(|| cluster.cli(&archiving));
        let watched = threads.spawn(|| cluster.cli(&watching));
        block_until("`archive` and `watch` start", || archive.join("cursor").exists() && cursor.exists());
        let set = cluster.cli(&setting);
        let got = cluster.cli(&getting);
        cluster.cli_ok(&["session", "revoke", "--namespace", "shop", id.reveal()]);
        (set, got, watched.join().unwrap(), archived.join().unwrap())
    });
    assert!(set.status.success() && archived.status.success());

    let json = |text: &[u8]| serde_json::from_slice::<serde_json::Value>(text).unwrap();
    let got = &json(&got.stdout)["session"]["attributes"];
    assert_eq!(documents_in_cli_output(got), all_documents(), "`session get` must print the exact JSON text");
    assert!(got["beyond-f64"]["json"].is_null());
    let changed = json(&watched.stdout)["changed"]["attributes"].clone();
    let to_pair = |it: &serde_json::Value| (it["name"].as_str().unwrap().to_owned(), it["value"].clone());
    assert_eq!(
        documents_in_cli_output(&changed.as_array().unwrap().iter().map(to_pair).collect()),
        all_documents(),
        "watch"
    );
    let line = json(&std::fs::read(archive.join("ended-000001.jsonl")).unwrap());
    assert_eq!(documents_in_cli_output(&line["final_state"]["attributes"]), all_documents(), "archive");
}

/// Covers the invalid JSON that the serializers of some languages produce.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn rejects_invalid_json_with_attribute_name_and_changes_nothing() {
    let cluster = Cluster::start("eu", 1);
    let client = connect_caching_client(&cluster).await;
    let id = client.create("shop").await.unwrap().id;
    for invalid in ["NaN", "-Infinity", "{'a':1}", "[1,]", "\u{feff}1", "\"\t\"", "01", ""] {
        let changes = Changes::new().set("fine", "1").set("price", Value::json(invalid));
        let rejected = client.update("shop", &id, changes).await;
        let Err(Error::InvalidArgument(details)) = rejected else { panic!("{invalid}: {rejected:?}") };
        assert!(
            details.message.contains("valid JSON") && details.metadata["name"] == "price",
            "{invalid}: {details}"
        );
    }
    assert!(client.get("shop", &id).await.unwrap().session.attributes.is_empty());
}
