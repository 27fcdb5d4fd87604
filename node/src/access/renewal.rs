//! Takes the file of grants over when it has changed.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use super::{Access, Grants, GrantsError};
use crate::env::Spawn;

/// Time between two looks at the file.
const LOOK_EVERY: Duration = Duration::from_secs(5);

/// A file that is looked at again and again.
pub struct GrantsRenewal {
    /// The file.
    pub path: PathBuf,
    /// Where its grants are put in force.
    pub access: Arc<Access>,
    /// Reads it.
    pub spawn: Arc<dyn Spawn>,
}

impl Grants {
    /// Reads a file.
    ///
    /// # Errors
    /// It cannot be read, or says what grants do not say.
    pub fn read(path: &Path) -> Result<Self, GrantsError> {
        let text = sojourn_files::text::read(path).map_err(|error| GrantsError::Unreadable {
            path: path.display().to_string(),
            detail: error.to_string(),
        })?;
        Self::parse(&text)
    }
}

impl GrantsRenewal {
    /// Looks for ever. A file that cannot be used leaves all as it is.
    pub async fn run(self) {
        let mut seen = self.read().await;
        loop {
            tokio::time::sleep(LOOK_EVERY).await;
            let now = self.read().await;
            if now == seen {
                continue;
            }
            seen = now;
            match Grants::read(&self.path) {
                Ok(grants) => {
                    self.access.renew(grants);
                    tracing::info!("the grants have changed and are in force");
                }
                Err(error) => {
                    tracing::error!(%error, "the grants have changed and cannot be used; the old ones stay in force");
                }
            }
        }
    }

    async fn read(&self) -> Option<Vec<u8>> {
        let path = self.path.clone();
        self.spawn.run_blocking(move || std::fs::read(path).ok()).await?
    }
}
