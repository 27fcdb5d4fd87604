//! The demo's example applications, one in each region.

use std::time::Duration;

use sojourn_client::{CausalToken, Changes, Client, Error, Session, SessionId};
use sojourn_toolkit::cluster::{LocalCluster, connect_to_region};
use sojourn_toolkit::error::CliError;

const NAMESPACE: &str = "shop";
const REQUEST_TIMEOUT: Duration = Duration::from_secs(5);

/// An example application that is connected to one region.
pub(crate) struct DemoApp {
    client: Client,
}

/// The demo's three example applications, one in each region.
pub(crate) struct RegionalApps {
    /// The example application that is connected to the European region.
    pub(crate) eu: DemoApp,
    /// The example application that is connected to the United States region.
    pub(crate) us: DemoApp,
    /// The example application that is connected to the Asia-Pacific region.
    pub(crate) ap: DemoApp,
}

impl RegionalApps {
    /// Connects each application to the nodes of its region.
    pub(crate) async fn connect(cluster: &LocalCluster) -> Result<Self, CliError> {
        let app = async |region: &str| {
            Ok::<_, CliError>(DemoApp {
                client: connect_to_region(cluster.cluster_state(), Some(region), REQUEST_TIMEOUT).await?,
            })
        };
        Ok(Self { eu: app("eu").await?, us: app("us").await?, ap: app("ap").await? })
    }
}

impl DemoApp {
    /// Creates a session. Returns its ID, and a causal token with which another region can wait for the new
    /// session.
    pub(crate) async fn create_session(&self, changes: Changes) -> Result<(SessionId, CausalToken), Error> {
        let created = self.client.create(NAMESPACE).changes(changes).await?;
        Ok((created.id, created.token))
    }

    /// Reads a session, after waiting until this region has received the writes that `token` identifies.
    pub(crate) async fn read_session_with_causal_token(
        &self,
        id: &SessionId,
        token: &CausalToken,
    ) -> Result<Session, Error> {
        Ok(self.client.get(NAMESPACE, id).after(token).await?.session)
    }

    /// Reads a session as this region currently sees it.
    pub(crate) async fn read_session(&self, id: &SessionId) -> Result<Session, Error> {
        Ok(self.client.get(NAMESPACE, id).await?.session)
    }

    /// Applies `changes` to a session, and returns a causal token with which a later read can wait for this
    /// write.
    pub(crate) async fn update_session(
        &self,
        id: &SessionId,
        changes: Changes,
    ) -> Result<CausalToken, Error> {
        Ok(self.client.update(NAMESPACE, id, changes).await?.token)
    }

    /// Applies `changes` to a session, and waits until the write is synced to disk.
    pub(crate) async fn update_session_durably(
        &self,
        id: &SessionId,
        changes: Changes,
    ) -> Result<CausalToken, Error> {
        let request = self.client.update(NAMESPACE, id, changes);
        Ok(request.durability(sojourn_client::Durability::Synced).await?.token)
    }

    /// Marks a session as in use, which restarts its idle timeout.
    pub(crate) async fn touch_session(&self, id: &SessionId) -> Result<(), Error> {
        self.client.touch(NAMESPACE, id).await.map(|_| ())
    }

    /// Revokes a session with the reason "logout".
    pub(crate) async fn log_out(&self, id: &SessionId) -> Result<(), Error> {
        self.client.revoke(NAMESPACE, id, "logout").await.map(|_| ())
    }
}

/// Returns "OK" for a successful result, and otherwise the error's reason code.
pub(crate) fn format_result_code<T>(result: &Result<T, Error>) -> String {
    result.as_ref().err().map_or_else(|| "OK".to_owned(), |error| error.reason().to_owned())
}
