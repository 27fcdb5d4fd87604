//! A Kubernetes Secret, and its JSON representation in the API.

use std::collections::BTreeMap;
use std::fmt;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use serde_json::{Value as Json, json};
use sojourn_toolkit::error::CliError;

/// The label that names the installation to which a Secret or a data volume belongs.
pub(super) const INSTALLATION_LABEL: &str = "sojourn/installation";
const OWNER_ANNOTATION: &str = "sojourn/owner";
const RENEWAL_ID_ANNOTATION: &str = "sojourn/renewal-id";

/// The entries of a Secret, by file name.
pub(super) type Entries = BTreeMap<String, String>;

/// The namespace and name of a Secret.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct SecretId {
    pub(super) namespace: String,
    pub(super) name: String,
}

impl SecretId {
    pub(super) fn collection_path(&self) -> String {
        format!("/api/v1/namespaces/{}/secrets", self.namespace)
    }

    pub(super) fn path(&self) -> String {
        format!("{}/{}", self.collection_path(), self.name)
    }
}

impl fmt::Display for SecretId {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "{}/{}", self.namespace, self.name)
    }
}

/// The content of a Secret. It does not implement `Debug`, so that it cannot be logged.
#[derive(Clone, Default, PartialEq, Eq)]
pub(super) struct Secret {
    pub(super) entries: Entries,
    /// The namespace and name of the installation that wrote the Secret. Empty if a user created it.
    pub(super) owner: String,
    /// The value of `--renewal-id` when the Secret's certificates were issued.
    pub(super) renewal_id: String,
}

impl Secret {
    pub(super) fn from_object(id: &SecretId, object: &Json) -> Result<Self, CliError> {
        let mut entries = Entries::new();
        for (key, value) in object["data"].as_object().into_iter().flatten() {
            let bytes = value.as_str().and_then(|encoded| STANDARD.decode(encoded).ok());
            let text = bytes.and_then(|bytes| String::from_utf8(bytes).ok());
            let text =
                text.ok_or_else(|| CliError::Other(format!("{key} in Secret {id} is not UTF-8 text")))?;
            entries.insert(key.clone(), text);
        }
        let annotation =
            |name: &str| object["metadata"]["annotations"][name].as_str().unwrap_or_default().to_owned();
        Ok(Self {
            entries,
            owner: annotation(OWNER_ANNOTATION),
            renewal_id: annotation(RENEWAL_ID_ANNOTATION),
        })
    }

    pub(super) fn to_object(&self, id: &SecretId, installation: &str) -> Json {
        let mut object = manifest(&id.name, &self.entries);
        let metadata = &mut object["metadata"];
        metadata["namespace"] = json!(id.namespace);
        // Omit `app.kubernetes.io/instance`: Argo CD would track the Secret by that label, and prune it.
        metadata["labels"] = json!({ "app.kubernetes.io/name": "sojourn", INSTALLATION_LABEL: installation });
        metadata["annotations"] =
            json!({ OWNER_ANNOTATION: self.owner, RENEWAL_ID_ANNOTATION: self.renewal_id });
        object
    }
}

/// Returns the manifest of a Secret without a namespace.
pub(super) fn manifest(name: &str, entries: &Entries) -> Json {
    let data: BTreeMap<_, _> = entries.iter().map(|(key, text)| (key, STANDARD.encode(text))).collect();
    json!({ "apiVersion": "v1", "kind": "Secret", "metadata": { "name": name }, "data": data })
}

/// Returns an entry that the Secret `id` must have.
pub(super) fn required_entry<'a>(
    id: &SecretId,
    entries: &'a Entries,
    key: &str,
) -> Result<&'a str, CliError> {
    let text = entries.get(key).filter(|text| !text.is_empty());
    text.map(String::as_str).ok_or_else(|| CliError::Other(format!("Secret {id} has no entry {key}")))
}
