//! One cluster for the multi-region tests that inject no fault and assert no cluster-wide state.
//!
//! Single nodes are not shared, because starting one for each test costs less CPU time than an idle one.

use std::ffi::c_int;
use std::ops::Deref;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use parking_lot::Mutex;

use crate::harness::Cluster;

static CLUSTER: Mutex<Option<Arc<Cluster>>> = Mutex::new(None);

#[expect(unsafe_code, reason = "statics are never dropped, and the test runner has no teardown hook")]
unsafe extern "C" {
    safe fn atexit(callback: extern "C" fn()) -> c_int;
}

extern "C" fn stop_cluster() {
    CLUSTER.lock().take();
}

/// A cluster with one node in each of `eu`, `us` and `ap`. It stops when the test binary exits.
pub(crate) struct SharedCluster(Arc<Cluster>);

impl SharedCluster {
    pub(crate) fn get() -> Self {
        let start = || {
            assert_eq!(atexit(stop_cluster), 0);
            Arc::new(Cluster::start_with_config("eu,us,ap", 1, "[api]\nfeed_expiry_interval_ms = 1000"))
        };
        Self(CLUSTER.lock().get_or_insert_with(start).clone())
    }
}

impl Deref for SharedCluster {
    type Target = Cluster;

    fn deref(&self) -> &Cluster {
        &self.0
    }
}

impl Drop for SharedCluster {
    fn drop(&mut self) {
        if std::thread::panicking() {
            self.print_logs();
        }
    }
}

/// Returns the calling test's own namespace. It belongs to the test's thread, so a spawned task must be given
/// the result.
pub(crate) fn shop() -> &'static str {
    static NEXT_NUMBER: AtomicUsize = AtomicUsize::new(0);
    thread_local! {
        static NAMESPACE: &'static str = format!("shop{}", NEXT_NUMBER.fetch_add(1, Ordering::Relaxed)).leak();
    }
    assert!(tokio::task::try_id().is_none(), "a spawned task runs on another thread than its test");
    NAMESPACE.with(|namespace| *namespace)
}
