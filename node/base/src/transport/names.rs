//! Connecting by name, also while nobody resolves it: then to what was reached last.
//!
//! The certificate must name the node and the host all the same, so that an address which
//! somebody else has by now is refused, and only one that has passed is remembered.

use std::collections::BTreeMap;
use std::io;
use std::net::SocketAddr;
use std::time::Duration;

use parking_lot::Mutex;

use crate::env::{Connection, Environment};

/// How long a name may take to be resolved.
const LOOK_UP_MAX: Duration = Duration::from_secs(1);
/// After a failure a name that was reached before is not looked up again for this long: the
/// system may hold a thread for each attempt for half a minute.
const LOOK_UP_PAUSE: Duration = Duration::from_secs(5);

/// What was reached behind each `host:port` with a name for a host.
#[derive(Default)]
pub(super) struct Names {
    known: Mutex<BTreeMap<String, Known>>,
}

struct Known {
    reached: String,
    /// Until then it is not looked up.
    rests_until: Duration,
}

impl Names {
    /// Connects to `host:port`; says to what it has connected.
    pub(super) async fn connect(
        &self,
        env: &Environment,
        address: &str,
    ) -> io::Result<(Box<dyn Connection>, String)> {
        if is_numeric(address) {
            return Ok((env.network.connect(address).await?, address.to_owned()));
        }
        let mut failed =
            io::Error::new(io::ErrorKind::NotFound, format!("{address} did not resolve to any address"));
        for place in self.find(env, address).await? {
            match env.network.connect(&place).await {
                Ok(connection) => return Ok((connection, place)),
                Err(error) => failed = error,
            }
        }
        Err(failed)
    }

    /// The right node has answered there.
    pub(super) fn reach(&self, address: &str, place: String) {
        if !is_numeric(address) {
            self.remember(address, place, Duration::ZERO);
        }
    }

    async fn find(&self, env: &Environment, address: &str) -> io::Result<Vec<String>> {
        let now = env.clock.monotonic();
        let reached = self.known.lock().get(address).map(|known| (known.reached.clone(), known.rests_until));
        if let Some((reached, _)) = reached.as_ref().filter(|(_, rests_until)| *rests_until > now) {
            return Ok(vec![reached.clone()]);
        }
        let late = |_| Err(io::Error::new(io::ErrorKind::TimedOut, format!("resolving {address} timed out")));
        let found =
            tokio::time::timeout(LOOK_UP_MAX, env.network.resolve(address)).await.unwrap_or_else(late);
        match (found, reached) {
            (Err(error), Some((reached, _))) => {
                crate::debug!(
                    address,
                    %error,
                    reached,
                    "cannot resolve a host name; using its last known address"
                );
                self.remember(address, reached.clone(), now + LOOK_UP_PAUSE);
                Ok(vec![reached])
            }
            (found, _) => found,
        }
    }

    fn remember(&self, address: &str, reached: String, rests_until: Duration) {
        let mut known = self.known.lock();
        match known.get_mut(address) {
            Some(known) => {
                known.reached = reached;
                known.rests_until = known.rests_until.max(rests_until);
            }
            None => drop(known.insert(address.to_owned(), Known { reached, rests_until })),
        }
    }

    /// What was reached last, by `host:port`.
    pub(super) fn reached(&self) -> BTreeMap<String, String> {
        let known = self.known.lock();
        known.iter().map(|(address, known)| (address.clone(), known.reached.clone())).collect()
    }

    /// What [`Self::reached`] told before a restart.
    pub(super) fn recall(&self, resolved: &BTreeMap<String, String>) {
        let known = resolved.iter().map(|(address, reached)| {
            (address.clone(), Known { reached: reached.clone(), rests_until: Duration::ZERO })
        });
        self.known.lock().extend(known);
    }
}

fn is_numeric(address: &str) -> bool {
    address.parse::<SocketAddr>().is_ok()
}
