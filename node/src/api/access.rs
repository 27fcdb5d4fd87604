//! Which grant each request needs, and what of an answer its client may see.

use std::time::Duration;

use sojourn_proto::session::v1::pipeline_call::Call;
use sojourn_proto::session::v1::pipeline_reply::Reply;
use sojourn_proto::{directory, export, feed, session, token};
use tonic::Extensions;

use super::handler::{Handler, Hop, method, subject};
use super::status::Failure;
use crate::access::{Caller, Role, role_of};
use crate::audit::Entry;
use crate::engine::Tally;
use crate::security::PeerIdentity;

/// A request that not every client may make.
pub(super) trait Governed {
    /// Its method, by its path.
    const METHOD: &'static str;

    /// The namespace that it is about, if it is about one.
    fn namespace(&self) -> &str;

    /// # Errors
    /// The client has no grant for it, or calls too fast.
    fn admit(&self, caller: &Caller) -> Result<(), Failure>;
}

/// An answer that may name what is not every client's business.
pub(super) trait Seen: Sized {
    /// Without what the client has no grant for.
    fn seen_by(self, _: &Caller) -> Self {
        self
    }
}

/// The role of a method that is about one namespace; a wrong name does not compile.
#[allow(clippy::panic, reason = "it is run by the compiler alone")]
const fn needed(path: &str) -> Role {
    match role_of(path) {
        Some(role) => role,
        None => panic!("the method needs no role of its own"),
    }
}

macro_rules! governed {
    ($($method:literal: $request:ty;)*) => {$(
        impl Governed for $request {
            const METHOD: &'static str = $method;

            fn namespace(&self) -> &str {
                &self.namespace
            }

            fn admit(&self, caller: &Caller) -> Result<(), Failure> {
                const ROLE: Role = needed($method);
                caller.admit($method, ROLE, &self.namespace)
            }
        }
    )*};
}

governed! {
    "/sojourn.session.v1.SessionService/Create": session::v1::CreateRequest;
    "/sojourn.session.v1.SessionService/Get": session::v1::GetRequest;
    "/sojourn.session.v1.SessionService/Update": session::v1::UpdateRequest;
    "/sojourn.session.v1.SessionService/Touch": session::v1::TouchRequest;
    "/sojourn.session.v1.SessionService/Rotate": session::v1::RotateRequest;
    "/sojourn.session.v1.SessionService/Revoke": session::v1::RevokeRequest;
    "/sojourn.session.v1.SessionService/Receipt": session::v1::ReceiptRequest;
    "/sojourn.session.v1.SessionService/BatchGet": session::v1::BatchGetRequest;
    "/sojourn.directory.v1.DirectoryService/ListSessions": directory::v1::ListSessionsRequest;
    "/sojourn.directory.v1.DirectoryService/EndSession": directory::v1::EndSessionRequest;
    "/sojourn.directory.v1.DirectoryService/EndAllSessions": directory::v1::EndAllSessionsRequest;
    "/sojourn.directory.v1.DirectoryService/EndNamespace": directory::v1::EndNamespaceRequest;
    "/sojourn.directory.v1.DirectoryService/GetPolicy": directory::v1::GetPolicyRequest;
    "/sojourn.directory.v1.DirectoryService/SetPolicy": directory::v1::SetPolicyRequest;
    "/sojourn.feed.v1.FeedService/Watch": feed::v1::WatchRequest;
    "/sojourn.feed.v1.ExplainService/Explain": feed::v1::ExplainRequest;
    "/sojourn.token.v1.TokenService/Mint": token::v1::MintRequest;
    "/sojourn.token.v1.TokenService/Refresh": token::v1::RefreshRequest;
    "/sojourn.token.v1.TokenService/Introspect": token::v1::IntrospectRequest;
    "/sojourn.export.v1.ExportService/Export": export::v1::ExportRequest;
    "/sojourn.export.v1.ExportService/Import": export::v1::ImportRequest;
}

/// These name no namespace: who has any grant may ask, and [`Seen`] leaves out what is not theirs.
macro_rules! open {
    ($($method:literal: $request:ty;)*) => {$(
        impl Governed for $request {
            const METHOD: &'static str = $method;

            fn namespace(&self) -> &str {
                ""
            }

            fn admit(&self, _: &Caller) -> Result<(), Failure> {
                Ok(())
            }
        }
    )*};
}

open! {
    "/sojourn.directory.v1.DirectoryService/Receipt": directory::v1::ReceiptRequest;
    "/sojourn.directory.v1.DirectoryService/ListPolicies": directory::v1::ListPoliciesRequest;
    "/sojourn.token.v1.TokenService/GetKeys": token::v1::GetKeysRequest;
}

impl Seen for directory::v1::ListSessionsResponse {}
impl Seen for directory::v1::EndSessionResponse {}
impl Seen for directory::v1::EndAllSessionsResponse {}
impl Seen for directory::v1::EndNamespaceResponse {}
impl Seen for directory::v1::ReceiptResponse {}
impl Seen for directory::v1::GetPolicyResponse {}
impl Seen for directory::v1::SetPolicyResponse {}

impl Seen for directory::v1::ListPoliciesResponse {
    fn seen_by(mut self, caller: &Caller) -> Self {
        self.policies.retain(|policy| caller.sees(&policy.namespace));
        self
    }
}

impl Seen for export::v1::ListNamespacesResponse {
    fn seen_by(mut self, caller: &Caller) -> Self {
        self.live_records.retain(|namespace, _| caller.sees(namespace));
        self
    }
}

fn admit(call: &Call, caller: &Caller) -> Result<(), Failure> {
    match call {
        Call::Create(request) => request.admit(caller),
        Call::Get(request) => request.admit(caller),
        Call::Update(request) => request.admit(caller),
        Call::Touch(request) => request.admit(caller),
        Call::Revoke(request) => request.admit(caller),
        Call::BatchGet(request) => request.admit(caller),
        Call::Rotate(request) => request.admit(caller),
        Call::Receipt(request) => request.admit(caller),
    }
}

/// The line of a request in the audit log, if it is to be there.
///
/// # Errors
/// The log cannot be written.
pub(super) fn begin<R: Governed>(request: &R, caller: &Caller) -> Result<Option<Entry>, Failure> {
    caller.begin(R::METHOD, request.namespace())
}

/// The same for calls about sessions: of changes only logins are told.
fn begin_call(call: &Call, caller: &Caller) -> Result<Option<Entry>, Failure> {
    let (entry, changes) = match call {
        Call::Create(request) => (begin(request, caller)?, request.changes.as_ref()),
        Call::Rotate(request) => (begin(request, caller)?, request.changes.as_ref()),
        Call::Revoke(request) => (begin(request, caller)?, None),
        Call::Update(request) if request.changes.as_ref().is_some_and(|it| it.set_auth.is_some()) => {
            (begin(request, caller)?, request.changes.as_ref())
        }
        _ => return Ok(None),
    };
    let login =
        changes.and_then(|changes| changes.set_auth.as_ref()).is_some_and(|it| !it.principal.is_empty());
    Ok(entry.map(|entry| Entry { login, ..entry }))
}

impl Handler {
    /// Who makes a request.
    pub(super) fn caller(&self, extensions: &Extensions) -> Caller {
        self.access.caller(extensions.get::<PeerIdentity>())
    }

    /// The answer to a call that its client may not make.
    pub(super) fn refusal(&self, caller: &Caller, call: &Call) -> Option<Reply> {
        Some(self.refuse(call, admit(call, caller).err()?))
    }

    fn refuse(&self, call: &Call, failure: Failure) -> Reply {
        let error = failure.into_error();
        self.observe(method(call), Some(&error), self.coordinator.env.clock.monotonic());
        Reply::Error(error)
    }

    /// Answers a call, and writes it into the audit log if it is to be there. The way of a call is deep: its state is on
    /// the heap, so that the front ends above need no larger stacks.
    pub(super) async fn call_of(
        &self,
        caller: &Caller,
        call: Call,
        timeout: Option<Duration>,
        hop: Hop,
    ) -> Reply {
        let _under_way = match caller.enter() {
            Ok(under_way) => under_way,
            Err(failure) => return self.refuse(&call, failure),
        };
        if let Some(reply) = self.call_soon(&call, timeout).await {
            return reply;
        }
        if let Call::Create(request) = &call {
            let held = || {
                let Tally { sessions, bytes } = self.coordinator.engine.tally_of(&request.namespace);
                (sessions, bytes)
            };
            if let Err(failure) = caller.admit_session(&request.namespace, held) {
                return self.refuse(&call, failure);
            }
        }
        let entry = match begin_call(&call, caller) {
            Ok(Some(entry)) => entry,
            Ok(None) => return Box::pin(self.call(call, timeout, hop)).await,
            Err(failure) => return Reply::Error(failure.into_error()),
        };
        let shown = subject(&call).1.to_owned();
        let reply = Box::pin(self.call(call, timeout, hop)).await;
        let (id, failed) = match &reply {
            Reply::Create(made) => (&made.session_id, None),
            Reply::Error(error) => (&shown, Some(error.reason.as_str())),
            _ => (&shown, None),
        };
        let target = self.target(&entry.namespace, id);
        let session = target.map(|target| format!("{:032x}", u128::from_be_bytes(target.key.0)));
        caller.ended(Some(Entry { session: session.unwrap_or_default(), ..entry }), failed);
        reply
    }
}
