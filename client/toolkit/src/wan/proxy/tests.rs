use std::time::Duration;

use super::*;
use crate::wan::LinkConditions;

fn link_with_delay(delay_ms: u64) -> Arc<WanLink> {
    Arc::new(WanLink::new(LinkConditions {
        one_way_latency: Duration::from_millis(delay_ms),
        ..LinkConditions::default()
    }))
}

/// Forwards data through `link` between two in-memory pipes, and returns the ends for writing and reading.
fn pipe_through_link(link: Arc<WanLink>) -> (tokio::io::DuplexStream, tokio::io::DuplexStream) {
    let (entry, mut from) = tokio::io::duplex(1 << 16);
    let (mut to, exit) = tokio::io::duplex(1 << 16);
    host::spawn(async move { forward_through_link(&mut from, &mut to, &link).await });
    (entry, exit)
}

#[tokio::test(start_paused = true)]
async fn bytes_arrive_in_order_after_the_delay() {
    let (mut entry, mut exit) = pipe_through_link(link_with_delay(40));
    let start = host::now();
    entry.write_all(b"first ").await.unwrap();
    tokio::time::sleep(Duration::from_millis(10)).await;
    entry.write_all(b"second").await.unwrap();
    let mut read = [0; 12];
    exit.read_exact(&mut read[..6]).await.unwrap();
    assert_eq!(start.elapsed().as_millis(), 40);
    exit.read_exact(&mut read[6..]).await.unwrap();
    assert_eq!(start.elapsed().as_millis(), 50);
    assert_eq!(&read, b"first second");
}

#[tokio::test(start_paused = true)]
async fn partitioned_link_holds_data_until_healed() {
    let link = link_with_delay(40);
    let (mut entry, mut exit) = pipe_through_link(link.clone());
    link.set_mode(LinkMode::Cut);
    entry.write_all(b"held").await.unwrap();
    let mut read = [0; 4];
    let hung = tokio::time::timeout(Duration::from_secs(60), exit.read_exact(&mut read)).await;
    assert!(hung.is_err(), "no bytes must cross a partitioned link");
    link.set_mode(LinkMode::Up);
    exit.read_exact(&mut read).await.unwrap();
    assert_eq!(&read, b"held");
}

#[tokio::test(start_paused = true)]
async fn eof_arrives_after_the_last_byte() {
    let (mut entry, mut exit) = pipe_through_link(link_with_delay(40));
    entry.write_all(b"bye").await.unwrap();
    drop(entry);
    let mut read = Vec::new();
    exit.read_to_end(&mut read).await.unwrap();
    assert_eq!(read, b"bye");
}

#[tokio::test]
async fn reset_closes_connections_and_rejects_new_ones() {
    let server = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let outbound = link_with_delay(0);
    let inbound = link_with_delay(0);
    let target = server.local_addr().unwrap().to_string();
    let proxy = Proxy::start(target, outbound.clone(), inbound).await.unwrap();
    let mut caller = TcpStream::connect(proxy.listen_address()).await.unwrap();
    let (mut callee, _) = server.accept().await.unwrap();
    caller.write_all(b"x").await.unwrap();
    callee.read_u8().await.unwrap();
    outbound.set_mode(LinkMode::Reset);
    assert_eq!(caller.read(&mut [0; 1]).await.unwrap_or(0), 0);
    let mut refused = TcpStream::connect(proxy.listen_address()).await.unwrap();
    assert_eq!(refused.read(&mut [0; 1]).await.unwrap_or(0), 0);
}
