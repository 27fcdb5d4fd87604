//! Tests the load generator against a server with scripted replies.

use std::time::Duration;

use sojourn_toolkit::host;
use tokio::io::{AsyncBufReadExt, AsyncWriteExt, BufReader};
use tokio::net::TcpListener;

use super::closed_loop::ClosedLoop;
use super::open_loop::OpenLoop;
use super::*;

/// Starts a server for one connection. It waits for `stall`, and then answers each command with the next of
/// `replies`.
async fn start_server(stall: Duration, replies: Vec<&'static str>) -> [Endpoint; 1] {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap();
    host::spawn(async move {
        let (reader, mut writer) = listener.accept().await.unwrap().0.into_split();
        tokio::time::sleep(stall).await;
        let mut lines = BufReader::new(reader).lines();
        let mut replies = replies.into_iter();
        while let Ok(Some(line)) = lines.next_line().await {
            if line.starts_with('*') {
                writer.write_all(replies.next().unwrap_or_default().as_bytes()).await.unwrap();
            }
        }
    });
    [Endpoint { address, tls: None }]
}

fn writes(encoder: &mut SessionEncoder, count: u64) -> EachSession<'_> {
    EachSession { encoder, command: SessionCommand::Set, sessions: 0..count }
}

#[tokio::test]
async fn rejected_and_unreplicated_writes_do_not_count_as_served() {
    let replies = vec!["+OK\r\n", "-OOM full\r\n", ":2\r\n", "+OK\r\n", "+OK\r\n", ":1\r\n"];
    let endpoints = start_server(Duration::ZERO, replies).await;
    let load =
        ClosedLoop { connection_count: 1, pipeline_depth: 2, awaited_replica_count: 2, ..ClosedLoop::BULK };
    let tally = load.run(&endpoints, &mut writes(&mut SessionEncoder::new(512), 4)).await.unwrap();
    assert_eq!(tally.success_count, 1);
    assert_eq!(tally.latencies.count(), 1);
    assert_eq!(tally.describe_failures().unwrap(), "1 OOM, 2 wrong reply");
}

#[tokio::test]
async fn a_stall_delays_every_request_that_was_due_during_it() {
    let endpoints = start_server(Duration::from_millis(300), vec!["+OK\r\n"; 100]).await;
    let load = OpenLoop::on_one_connection(1_000.0, Duration::from_millis(100));
    let tally = load.run(&endpoints, &mut writes(&mut SessionEncoder::new(512), 100)).await.unwrap().tally;
    assert_eq!(tally.success_count, 100);
    assert!(tally.latencies.quantile_ms(0.5).unwrap() > 100.0);
}
