//! Builder methods that make a request wait until regions have applied a revocation.

/// Adds `wait_regions` and `wait_all_regions` to a request builder that has a `request.wait` field.
macro_rules! receipt_settings {
    ($call:ident) => {
        impl $call<'_> {
            /// Waits until these regions have applied the revocation, or until shortly before the request
            /// times out. Running out of time is not an error: the receipt shows which regions are still
            /// pending.
            pub fn wait_regions(mut self, regions: impl IntoIterator<Item = impl Into<String>>) -> Self {
                let regions = regions.into_iter().map(Into::into).collect();
                self.request.wait = Some(sojourn_proto::session::v1::ReceiptWait { all: false, regions });
                self
            }

            /// Like [`Self::wait_regions`], but waits for all regions.
            pub fn wait_all_regions(mut self) -> Self {
                let regions = Vec::new();
                self.request.wait = Some(sojourn_proto::session::v1::ReceiptWait { all: true, regions });
                self
            }
        }
    };
}

pub(super) use receipt_settings;
