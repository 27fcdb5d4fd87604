//! Tests `SojournStore`, the session store for the `tower-sessions` crate.

use serde_json::json;
use sojourn_client::{Client, SojournStore};
use tower_sessions::cookie::time::{Duration, OffsetDateTime};
use tower_sessions::session::{Id, Record};
use tower_sessions::{Expiry, Session, SessionStore};

use crate::support::Cluster;

async fn start() -> (Cluster, Client, SojournStore) {
    let cluster = Cluster::start(&[("eu", "eu-1")]);
    let client = cluster.connect(cluster.config("eu-1")).await.unwrap();
    let store = SojournStore::new(client.clone(), "shop");
    (cluster, client, store)
}

async fn create_record(store: &SojournStore) -> Record {
    let expiry_date = OffsetDateTime::now_utc() + Duration::hours(1);
    let mut record = Record { id: Id::default(), data: [("cart".to_owned(), json!(1))].into(), expiry_date };
    store.create(&mut record).await.unwrap();
    record
}

#[tokio::test]
async fn loads_saved_record() {
    let (_cluster, _client, store) = start().await;
    let record = create_record(&store).await;
    let mut loaded = store.load(&record.id).await.unwrap().unwrap();
    assert_eq!(loaded.data["cart"], json!(1));
    loaded.data.insert("user".into(), json!("ada"));
    store.save(&loaded).await.unwrap();
    assert_eq!(store.load(&record.id).await.unwrap().unwrap().data["user"], json!("ada"));
    assert!(store.load(&Id::default()).await.unwrap().is_none(), "unknown");
}

#[tokio::test]
async fn concurrent_saves_preserve_each_others_fields() {
    let (_cluster, _client, store) = start().await;
    let id = create_record(&store).await.id;
    let mut first = store.load(&id).await.unwrap().unwrap();
    let mut second = store.load(&id).await.unwrap().unwrap();
    first.data.insert("theme".into(), json!("dark"));
    second.data.remove("cart");
    store.save(&first).await.unwrap();
    store.save(&second).await.unwrap();
    let merged = store.load(&id).await.unwrap().unwrap();
    assert_eq!(merged.data.get("theme"), Some(&json!("dark")));
    assert_eq!(merged.data.get("cart"), None);
}

#[tokio::test]
async fn save_never_resurrects_deleted_session() {
    let (_cluster, _client, store) = start().await;
    let mut record = create_record(&store).await;
    store.delete(&record.id).await.unwrap();
    store.delete(&record.id).await.unwrap();
    record.data.insert("user".into(), json!("eve"));
    assert!(store.save(&record).await.is_err());
    assert!(store.load(&record.id).await.unwrap().is_none());
    let never_created = Record { id: Id::default(), ..record };
    assert!(store.save(&never_created).await.is_err(), "save must not create a session");
}

#[tokio::test]
async fn create_generates_new_id_on_collision() {
    let (_cluster, _client, store) = start().await;
    let first = create_record(&store).await;
    let mut second = first.clone();
    store.create(&mut second).await.unwrap();
    assert_ne!(first.id, second.id);
}

#[tokio::test]
async fn supports_tower_session_lifecycle() {
    let (_cluster, client, store) = start().await;
    let expiry = Some(Expiry::OnInactivity(Duration::minutes(30)));
    let session = Session::new(None, store.clone().into(), expiry);
    session.insert("user", "ada").await.unwrap();
    session.save().await.unwrap();
    let before = session.id().unwrap();

    let session = Session::new(Some(before), store.clone().into(), expiry);
    session.cycle_id().await.unwrap();
    session.insert("role", "admin").await.unwrap();
    session.save().await.unwrap();
    let after = session.id().unwrap();
    assert_ne!(before, after);
    assert!(store.load(&before).await.unwrap().is_none(), "the old ID must be invalid");

    let session = Session::new(Some(after), store.clone().into(), expiry);
    assert_eq!(session.get::<String>("user").await.unwrap().as_deref(), Some("ada"));
    session.clear().await;
    session.insert("theme", "dark").await.unwrap();
    session.save().await.unwrap();
    let remaining = client.get("shop", &after.to_string().into()).await.unwrap().session;
    assert_eq!(remaining.attributes.keys().collect::<Vec<_>>(), ["theme"]);
    session.flush().await.unwrap();
    assert!(store.load(&after).await.unwrap().is_none());
}

#[tokio::test]
async fn saves_during_outages_leave_the_unreachable_session_intact() {
    let (cluster, _client, store) = start().await;
    let id = create_record(&store).await.id;
    let visit = || Session::new(Some(id), store.clone().into(), None);
    // The second outage also strands the first one's data.
    for outage in 1..=2 {
        cluster.sessions().set_outage(true);
        let session = visit();
        session.insert("csrf", outage).await.unwrap();
        session.save().await.unwrap();
        let slow = visit();
        assert_eq!(slow.get("csrf").await.unwrap(), Some(outage));
        cluster.sessions().set_outage(false);
        slow.insert("cart", 2).await.unwrap();
        slow.save().await.unwrap();
        assert_eq!(visit().get("cart").await.unwrap(), Some(1));
        assert_eq!(visit().get_value("csrf").await.unwrap(), None);
    }
}

#[tokio::test]
async fn clearing_an_unreachable_session_ends_it() {
    let (cluster, _client, store) = start().await;
    let id = create_record(&store).await.id;
    let visit = || Session::new(Some(id), store.clone().into(), None);
    cluster.sessions().set_outage(true);
    let session = visit();
    session.clear().await;
    session.insert("goodbye", true).await.unwrap();
    session.save().await.unwrap();
    cluster.sessions().set_outage(false);
    assert_eq!(visit().get_value("cart").await.unwrap(), None);
    assert_eq!(visit().get("goodbye").await.unwrap(), Some(true));
}
