use super::*;

/// A fake target that responds after a fixed delay and fails every touch.
struct FixedDelayTarget(Duration);

impl WorkloadTarget for FixedDelayTarget {
    async fn execute(&self, operation: WorkloadOperation) -> Result<(), String> {
        tokio::time::sleep(self.0).await;
        if operation.kind == OperationKind::Touch { Err("no touches".into()) } else { Ok(()) }
    }
}

fn test_workload(
    concurrency: u32,
    open_loop_requests_per_s: Option<u32>,
    request_mix: RequestMix,
) -> Workload {
    let session_distribution = Arc::new(ZipfDistribution::new(10, 0.99));
    Workload {
        concurrency,
        open_loop_requests_per_s,
        warmup_duration: Duration::from_secs(1),
        measurement_duration: Duration::from_secs(10),
        request_mix,
        session_distribution,
    }
}

async fn unknown_cpu_time() -> Option<u64> {
    None
}

#[tokio::test(start_paused = true)]
async fn closed_loop_sends_next_request_after_each_response() {
    let measured = test_workload(4, None, RequestMix::READS_ONLY)
        .run(FixedDelayTarget(Duration::from_millis(10)), unknown_cpu_time)
        .await
        .unwrap();
    assert!((390.0..=410.0).contains(&measured.throughput_per_s()), "{}", measured.throughput_per_s());
    assert!((9_900..=11_100).contains(&measured.latency_histogram_us.value_at_quantile(0.5)));
}

#[tokio::test(start_paused = true)]
async fn open_loop_maintains_its_request_rate() {
    let measured = test_workload(100, Some(200), RequestMix::READS_ONLY)
        .run(FixedDelayTarget(Duration::from_millis(10)), unknown_cpu_time)
        .await
        .unwrap();
    assert!((195.0..=205.0).contains(&measured.throughput_per_s()), "{}", measured.throughput_per_s());
    assert!(measured.latency_histogram_us.max() < 13_000, "{}", measured.latency_histogram_us.max());
}

#[tokio::test(start_paused = true)]
async fn open_loop_latency_includes_wait_for_a_free_worker() {
    // One worker completes 10 requests per second, but 20 are scheduled. After 11 s, the last request is 5.5
    // s late.
    let measured = test_workload(1, Some(20), RequestMix::READS_ONLY)
        .run(FixedDelayTarget(Duration::from_millis(100)), unknown_cpu_time)
        .await
        .unwrap();
    let worst_ms = measured.latency_histogram_us.max() / 1000;
    assert!((5_200..=5_800).contains(&worst_ms), "{worst_ms} ms");
}

#[tokio::test(start_paused = true)]
async fn counts_failures_separately_from_successes() {
    let mix = RequestMix { read_weight: 1, write_weight: 0, touch_weight: 1 };
    let measured = test_workload(4, None, mix)
        .run(FixedDelayTarget(Duration::from_millis(10)), unknown_cpu_time)
        .await
        .unwrap();
    assert_eq!(measured.first_error.as_deref(), Some("no touches"));
    assert!(measured.error_count > 1_000 && measured.latency_histogram_us.len() > 1_000);
}

#[test]
fn operations_follow_the_configured_mix() {
    let load = test_workload(1, None, RequestMix { read_weight: 8, write_weight: 1, touch_weight: 1 });
    let mut rng = host::new_rng();
    let reads = (0..10_000)
        .filter(|number| load.random_operation(&mut rng, *number).kind == OperationKind::Read)
        .count();
    assert!((7_500..8_500).contains(&reads), "{reads}");
}
