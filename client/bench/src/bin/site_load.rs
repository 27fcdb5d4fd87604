//! A site's requests through the Rust client, for `tests/benchmarks/scaling.py`. It is not part of a release.
//!
//! The argument, the phases on stdin and the results on stdout are those of `tests/stress/generator`, without rates.

#![allow(clippy::disallowed_methods, clippy::print_stdout, reason = "a load generator is never simulated")]

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::time::Instant;

use futures::future::join_all;
use parking_lot::Mutex;
use rand::seq::IndexedRandom;
use serde::Deserialize;
use serde_json::json;
use sojourn_client::{Auth, Changes, Client, ClientConfig, Error, SessionId, TlsConfig};

const NAMESPACE: &str = "shop";
const LIFETIME_MS: u64 = 24 * 3_600_000;
const TIMEOUT_MS: u32 = 48_000;

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Target {
    ports: Vec<u16>,
    certificates: PathBuf,
    #[serde(rename = "ClusterID")]
    cluster_id: String,
    value_bytes: usize,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Phase {
    seconds: usize,
    workers: usize,
    mix: BTreeMap<String, usize>,
}

struct Site {
    client: Client,
    cart: String,
    sessions: Mutex<Vec<SessionId>>,
    /// No request races with the logout of its session.
    leaving: Mutex<Vec<SessionId>>,
}

impl Site {
    async fn send(&self, operation: &str) -> Result<(), Error> {
        let cart = || Changes::new().set("cart", self.cart.as_str());
        let session = || self.sessions.lock().choose(&mut rand::rng()).cloned().ok_or(Error::NotFound);
        match operation {
            "read" => self.client.get(NAMESPACE, &session()?).touch().await.map(drop),
            "update" => self.client.update(NAMESPACE, &session()?, cart()).touch().await.map(drop),
            "logout" => {
                let id = self.leaving.lock().pop().ok_or(Error::NotFound)?;
                self.client.revoke(NAMESPACE, &id, "logout").await.map(drop)
            }
            _ => {
                let login = cart().auth(Auth::new(format!("{:032x}", rand::random::<u128>())));
                let create = self.client.create(NAMESPACE).idle_timeout_ms(LIFETIME_MS);
                let id = create.absolute_timeout_ms(LIFETIME_MS).changes(login).await?.id;
                let mut sessions = self.sessions.lock();
                let mut leaving = self.leaving.lock();
                if sessions.len() > leaving.len() { &mut leaving } else { &mut sessions }.push(id);
                Ok(())
            }
        }
    }

    async fn run(&self, phase: &Phase) -> serde_json::Value {
        let operations: Vec<_> = phase.mix.iter().flat_map(|(name, weight)| vec![name; *weight]).collect();
        let outcomes = Mutex::new(BTreeMap::<String, u64>::new());
        let goodput = Mutex::new(vec![0_u64; phase.seconds]);
        let started_at = Instant::now();
        let second = || started_at.elapsed().as_secs() as usize;
        let choose = || operations.choose(&mut rand::rng()).filter(|_| second() < phase.seconds);
        let work = |_| async {
            while let Some(operation) = choose() {
                let result = self.send(operation).await;
                let outcome = result.as_ref().map_or_else(Error::reason, |()| "ok");
                *outcomes.lock().entry(format!("{operation} {outcome}")).or_default() += 1;
                if let Some(count) = goodput.lock().get_mut(second()) {
                    *count += u64::from(result.is_ok());
                }
            }
        };
        join_all((0..phase.workers).map(work)).await;
        json!({"Outcomes": outcomes.into_inner(), "Goodput": goodput.into_inner(), "LoggedOut": [], "Unconfirmed": []})
    }
}

#[tokio::main(worker_threads = 1)]
async fn main() -> Result<(), Box<dyn std::error::Error>> {
    let target: Target = serde_json::from_str(&std::env::args().nth(1).unwrap_or_default())?;
    let [ca, certificate, key] =
        ["ca.pem", "client.pem", "client.key"].map(|name| target.certificates.join(name));
    let endpoints = target.ports.iter().map(|port| format!("127.0.0.1:{port}"));
    let mut config =
        ClientConfig::new(endpoints, target.cluster_id, TlsConfig::from_files(&ca, &certificate, &key)?);
    // The nodes' clocks are slowed down.
    (config.attempt_timeout_ms, config.request_timeout_ms) = (TIMEOUT_MS, TIMEOUT_MS);
    let client = Client::connect(config).await?;
    let cart = "x".repeat(target.value_bytes);
    let site = Site { client, cart, sessions: Mutex::default(), leaving: Mutex::default() };
    for line in std::io::stdin().lines() {
        println!("{}", site.run(&serde_json::from_str(&line?)?).await);
    }
    Ok(())
}
