//! Macros that generate the methods shared by the request builders.

/// Adds the `timeout_ms` method to a request builder that has a `timeout_ms` field.
macro_rules! timeout_setting {
    ($call:ident) => {
        impl $call<'_> {
            /// Sets the timeout for the request, including retries, in milliseconds. Defaults to
            /// `request_timeout_ms` from the client configuration.
            pub fn timeout_ms(mut self, timeout_ms: u32) -> Self {
                self.timeout_ms = Some(timeout_ms);
                self
            }
        }
    };
}

/// Adds the write option methods to a request builder that has `request.options` and `timeout_ms` fields.
macro_rules! write_settings {
    ($call:ident) => {
        $crate::calls::builder_macros::timeout_setting!($call);

        impl $call<'_> {
            /// Sets how many replicas must have the write before the node responds. Defaults to the level in
            /// the namespace's policy, or else `LocalOne`.
            pub fn consistency(mut self, level: $crate::Consistency) -> Self {
                self.options().set_consistency(level.to_wire());
                self
            }

            /// Sets whether the write must be on disk before the node responds. Defaults to the durability in
            /// the namespace's policy, or else `Buffered`.
            pub fn durability(mut self, durability: $crate::Durability) -> Self {
                self.options().set_durability(durability.to_wire());
                self
            }

            /// Orders this write after the writes that an earlier request made or saw. `token` is the causal
            /// token from that request's response.
            pub fn after(mut self, token: &$crate::CausalToken) -> Self {
                self.options().causal_token = token.to_wire();
                self
            }

            /// Sets an idempotency key of at most 64 bytes, so that you can resend the write without applying
            /// it twice. By default, each request gets a random key, which protects only the client's
            /// automatic retries. With your own key, an update costs two more round trips within the region,
            /// after which every node of the region recognizes it.
            pub fn idempotency_key(mut self, key: impl Into<bytes::Bytes>) -> Self {
                self.options().idempotency_key = key.into();
                self
            }

            fn options(&mut self) -> &mut sojourn_proto::session::v1::WriteOptions {
                self.request.options.get_or_insert_default()
            }

            fn prepare(&mut self) -> $crate::client::RequestSettings {
                let (timeout_ms, client) = (self.timeout_ms, self.client);
                client.prepare_write(timeout_ms, self.options())
            }
        }
    };
}

/// Adds the read option methods to a request builder that has `request.options` and `timeout_ms` fields.
macro_rules! read_settings {
    ($call:ident) => {
        $crate::calls::builder_macros::timeout_setting!($call);

        impl $call<'_> {
            /// Sets how many replicas are read and merged. Defaults to the level in the namespace's policy,
            /// or else `LocalOne`.
            pub fn consistency(mut self, level: $crate::Consistency) -> Self {
                self.options().set_consistency(level.to_wire());
                self
            }

            /// Sets the maximum replication lag for revocations that this read accepts, in milliseconds. If
            /// the responding node may be further behind any region, it could be missing a logout, and the
            /// read fails with [`Error::RevocationsTooStale`](crate::Error::RevocationsTooStale). The result
            /// includes the actual lag.
            pub fn revocations_staleness_ms_max(mut self, staleness_ms_max: u64) -> Self {
                self.options().revocations_staleness_ms_max = Some(staleness_ms_max);
                self
            }

            /// Asks the node to report how far it may be behind on each region's logouts. For example, a lag
            /// of 2 seconds means that the node may be missing the logouts of the last 2 seconds.
            pub fn report_revocations_staleness(mut self) -> Self {
                self.options().report_revocations_staleness = true;
                self
            }

            /// Reads only these attributes (at most 64), and no counters or sets. Use it when you need a
            /// small part of a large session.
            pub fn attributes<N: Into<String>>(mut self, names: impl IntoIterator<Item = N>) -> Self {
                self.options().attributes.extend(names.into_iter().map(Into::into));
                self
            }

            /// Requires a login that is no older than `age_max`, at an assurance level (authentication
            /// strength) of at least `level_min`. Otherwise the read fails with
            /// [`Error::LoginNeeded`](crate::Error::LoginNeeded).
            pub fn recent_login(mut self, level_min: u32, age_max: std::time::Duration) -> Self {
                self.options().login_level_min = level_min;
                let age_ms_max = u64::try_from(age_max.as_millis()).unwrap_or(u64::MAX);
                self.options().login_age_ms_max = Some(age_ms_max);
                self
            }

            /// Makes the read see at least the writes that an earlier request made or saw. `token` is the
            /// causal token from that request's response.
            pub fn after(mut self, token: &$crate::CausalToken) -> Self {
                self.options().causal_token = token.to_wire();
                self
            }

            /// Returns the names of the attributes that the read is limited to. An empty list means the whole
            /// session.
            fn selected_attributes(&self) -> Vec<String> {
                self.request.options.as_ref().map(|options| options.attributes.clone()).unwrap_or_default()
            }

            fn options(&mut self) -> &mut sojourn_proto::session::v1::ReadOptions {
                self.request.options.get_or_insert_default()
            }

            fn prepare(&self) -> $crate::client::RequestSettings {
                self.client.settings_for_read(self.timeout_ms, self.request.options.as_ref())
            }
        }
    };
}

/// Implements `IntoFuture` for a request builder, so that `.await` sends the request.
macro_rules! send_by_await {
    ($call:ident, $answer:ty) => {
        impl<'c> IntoFuture for $call<'c> {
            type Output = Result<$answer, $crate::Error>;
            type IntoFuture = futures::future::BoxFuture<'c, Self::Output>;

            fn into_future(self) -> Self::IntoFuture {
                Box::pin(self.send())
            }
        }
    };
}

pub(super) use {read_settings, send_by_await, timeout_setting, write_settings};
