//! Encrypts the session IDs in messages between nodes. TLS already protects the connection, but this keeps
//! IDs secret even from someone who obtains the decrypted traffic.

use std::sync::Arc;

use arc_swap::ArcSwap;
use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use ring::aead::{AES_256_GCM, Aad, LessSafeKey, NONCE_LEN, Nonce, UnboundKey};
use sojourn_base::env::{Rng, SharedRng};
use sojourn_model::session::secret::ROTATED_ID_SEPARATOR;
use sojourn_proto::session::v1::pipeline_call::Call;
use sojourn_proto::session::v1::pipeline_reply::Reply;

const KEY_DERIVATION_CONTEXT: &str = "sojourn 2026-12 session ids between nodes v1";

const SALT_BYTES: usize = 24;

/// Encrypts the session IDs that are sent between nodes, so that only nodes with the cluster key can read
/// them. An encrypted ID starts with [`ROTATED_ID_SEPARATOR`], which a plaintext ID never does.
#[derive(Clone)]
pub struct SessionIdCipher {
    /// The first key encrypts. During a rotation, other nodes may use the second.
    root_keys: Arc<ArcSwap<Vec<[u8; 32]>>>,
    rng: SharedRng,
}

impl SessionIdCipher {
    pub(crate) fn new(key_secret: &[u8; 32], rng: SharedRng) -> Self {
        let cipher = Self { root_keys: Arc::default(), rng };
        cipher.replace_keys(std::iter::once(*key_secret));
        cipher
    }

    pub(crate) fn replace_keys(&self, secrets: impl Iterator<Item = [u8; 32]>) {
        self.root_keys
            .store(Arc::new(secrets.map(|it| blake3::derive_key(KEY_DERIVATION_CONTEXT, &it)).collect()));
    }

    /// Encrypts the session IDs in a request, in place.
    pub(crate) fn encrypt_request(&self, request: &mut Call) {
        session_ids_in_request_mut(request).for_each(|id| self.encrypt_id(id));
    }

    /// Decrypts the session IDs in a request, in place. An ID that cannot be decrypted is left unchanged, and
    /// is later rejected like any other invalid ID.
    pub fn decrypt_request(&self, request: &mut Call) {
        session_ids_in_request_mut(request).for_each(|id| self.decrypt_id(id));
    }

    /// Encrypts the new session ID in the reply to a create or rotate request, in place.
    pub fn encrypt_session_id_in_reply(&self, reply: &mut Reply) {
        session_id_in_reply_mut(reply).into_iter().for_each(|id| self.encrypt_id(id));
    }

    /// Decrypts the new session ID in the reply to a create or rotate request, in place.
    pub(crate) fn decrypt_session_id_in_reply(&self, reply: &mut Reply) {
        session_id_in_reply_mut(reply).into_iter().for_each(|id| self.decrypt_id(id));
    }

    fn encrypt_id(&self, id: &mut String) {
        if id.is_empty() {
            return;
        }
        // Take the plaintext out first, so that a failure leaves an empty ID instead of an unencrypted one.
        if let Some(encrypted) = self.encrypt(std::mem::take(id).as_bytes()) {
            *id = format!("{ROTATED_ID_SEPARATOR}{}", URL_SAFE_NO_PAD.encode(encrypted));
        }
    }

    pub(crate) fn encrypt(&self, plain: &[u8]) -> Option<Vec<u8>> {
        let salt: [u8; SALT_BYTES] = self.rng.with(|rng| rng.random());
        let mut encrypted = Vec::with_capacity(SALT_BYTES + plain.len() + AES_256_GCM.tag_len());
        encrypted.extend_from_slice(&salt);
        encrypted.extend_from_slice(plain);
        let key = derive_single_use_key(self.root_keys.load().first()?, &salt)?;
        let tag =
            key.seal_in_place_separate_tag(fixed_nonce(), Aad::empty(), &mut encrypted[SALT_BYTES..]).ok()?;
        encrypted.extend_from_slice(tag.as_ref());
        Some(encrypted)
    }

    pub(crate) fn decrypt(&self, encrypted: &[u8]) -> Option<Vec<u8>> {
        let (salt, text) = encrypted.split_first_chunk::<SALT_BYTES>()?;
        self.root_keys.load().iter().find_map(|root_key| {
            let mut text = text.to_vec();
            let key = derive_single_use_key(root_key, salt)?;
            let plain_len = key.open_in_place(fixed_nonce(), Aad::empty(), &mut text).ok()?.len();
            text.truncate(plain_len);
            Some(text)
        })
    }

    fn decrypt_id(&self, id: &mut String) {
        let decrypt = || {
            let bytes = URL_SAFE_NO_PAD.decode(id.strip_prefix(ROTATED_ID_SEPARATOR)?).ok()?;
            String::from_utf8(self.decrypt(&bytes)?).ok()
        };
        if let Some(plain) = decrypt() {
            *id = plain;
        }
    }
}

/// Derives a single-use key from a random salt. Each key encrypts only one ID, so a fixed nonce is safe.
fn derive_single_use_key(root_key: &[u8; 32], salt: &[u8; SALT_BYTES]) -> Option<LessSafeKey> {
    let key = blake3::keyed_hash(root_key, salt);
    Some(LessSafeKey::new(UnboundKey::new(&AES_256_GCM, key.as_bytes()).ok()?))
}

fn fixed_nonce() -> Nonce {
    Nonce::assume_unique_for_key([0; NONCE_LEN])
}

fn session_ids_in_request_mut(call: &mut Call) -> impl Iterator<Item = &mut String> {
    let (single_id, batch_ids) = match call {
        Call::Create(request) => (Some(&mut request.adopted_session_id), None),
        Call::Get(request) => (Some(&mut request.session_id), None),
        Call::Update(request) => (Some(&mut request.session_id), None),
        Call::Touch(request) => (Some(&mut request.session_id), None),
        Call::Rotate(request) => (Some(&mut request.session_id), None),
        Call::Revoke(request) => (Some(&mut request.session_id), None),
        Call::Receipt(request) => (Some(&mut request.session_id), None),
        Call::BatchGet(request) => (None, Some(&mut request.session_ids)),
    };
    single_id.into_iter().chain(batch_ids.into_iter().flatten())
}

fn session_id_in_reply_mut(reply: &mut Reply) -> Option<&mut String> {
    match reply {
        Reply::Create(response) => Some(&mut response.session_id),
        Reply::Rotate(response) => Some(&mut response.session_id),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use prost::Message;
    use sojourn_proto::session::v1 as pb;

    use super::*;

    const ID: &str = "5vJ2m0cQ3yq8w1Z7xR4nK6tB9aE2hL0pD5sG8uF1iO3";

    fn new_cipher(secret: u8) -> SessionIdCipher {
        SessionIdCipher::new(&[secret; 32], SharedRng::from_seed(secret.into()))
    }

    fn contains_plaintext_id(message: &impl Message) -> bool {
        message.encode_to_vec().windows(ID.len()).any(|bytes| bytes == ID.as_bytes())
    }

    #[test]
    fn decrypts_with_every_accepted_key_and_no_retired_one() {
        let cipher = |keys: &[u8]| {
            let cipher = SessionIdCipher::new(&[0; 32], SharedRng::from_seed(1));
            cipher.replace_keys(keys.iter().map(|key| [*key; 32]));
            cipher
        };
        let encrypted = cipher(&[1, 2]).encrypt(b"id").unwrap();
        assert_eq!(cipher(&[2, 1]).decrypt(&encrypted).unwrap(), b"id");
        assert_eq!(cipher(&[2]).decrypt(&encrypted), None);
    }

    #[test]
    fn forwarded_requests_hide_ids_and_round_trip() {
        let session_id = || ID.to_owned();
        let calls = [
            Call::Create(pb::CreateRequest { adopted_session_id: session_id(), ..Default::default() }),
            Call::Get(pb::GetRequest { session_id: session_id(), ..Default::default() }),
            Call::Update(pb::UpdateRequest { session_id: session_id(), ..Default::default() }),
            Call::Touch(pb::TouchRequest { session_id: session_id(), ..Default::default() }),
            Call::Rotate(pb::RotateRequest { session_id: session_id(), ..Default::default() }),
            Call::Revoke(pb::RevokeRequest { session_id: session_id(), ..Default::default() }),
            Call::Receipt(pb::ReceiptRequest { session_id: session_id(), ..Default::default() }),
            Call::BatchGet(pb::BatchGetRequest { session_ids: vec![session_id(); 2], ..Default::default() }),
        ];
        for plain in calls {
            let message = |call: &Call| pb::PipelineCall { call: Some(call.clone()), ..Default::default() };
            let mut call = plain.clone();
            new_cipher(1).encrypt_request(&mut call);
            assert!(contains_plaintext_id(&message(&plain)) && !contains_plaintext_id(&message(&call)));
            let mut with_another_key = call.clone();
            new_cipher(2).decrypt_request(&mut with_another_key);
            assert_eq!(with_another_key, call);
            new_cipher(1).decrypt_request(&mut call);
            assert_eq!(call, plain);
            new_cipher(1).decrypt_request(&mut call);
            assert_eq!(call, plain, "a plaintext ID must stay unchanged");
        }
    }

    #[test]
    fn replies_hide_issued_ids_and_round_trip() {
        let session_id = || ID.to_owned();
        for plain in [
            Reply::Create(pb::CreateResponse { session_id: session_id(), ..Default::default() }),
            Reply::Rotate(pb::RotateResponse { session_id: session_id(), ..Default::default() }),
            Reply::Touch(pb::TouchResponse::default()),
        ] {
            let mut reply = plain.clone();
            new_cipher(1).encrypt_session_id_in_reply(&mut reply);
            assert!(!contains_plaintext_id(&pb::PipelineReply { id: 0, reply: Some(reply.clone()) }));
            new_cipher(1).decrypt_session_id_in_reply(&mut reply);
            assert_eq!(reply, plain);
        }
    }

    #[test]
    fn encrypting_same_id_twice_gives_different_ciphertexts() {
        let cipher = new_cipher(1);
        let [mut first, mut second] = [ID, ID].map(str::to_owned);
        cipher.encrypt_id(&mut first);
        cipher.encrypt_id(&mut second);
        assert_ne!(first, second);
    }
}
