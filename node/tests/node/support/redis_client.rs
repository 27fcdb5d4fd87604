//! The RESP client of the node and cluster tests. Unlike a client library, it sends only what a test asks
//! for, never reconnects, and can leave replies unread.

use std::time::Duration;

use tokio::io::{AsyncBufReadExt, AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt, BufReader};
use tokio::net::TcpStream;

const NO_OWNER_SUFFIX: &str = "nothing was changed (NO_REPLICA)";

const WAIT_TIMEOUT: Duration = Duration::from_secs(60);
const POLL_INTERVAL: Duration = Duration::from_millis(5);

async fn with_timeout<T>(work: impl Future<Output = T>) -> T {
    tokio::time::timeout(WAIT_TIMEOUT, work).await.expect("timed out waiting for the Redis port")
}

/// A single connection to a Redis port.
pub(crate) struct RedisClient<S = TcpStream>(BufReader<S>);

impl RedisClient {
    pub(crate) async fn connect(address: &str) -> Self {
        Self::new(TcpStream::connect(address).await.unwrap())
    }

    /// Waits until a starting node answers `PING`, and returns that connection. Before that, the node replies
    /// `LOADING` or closes the connection.
    pub(crate) async fn connect_when_ready(address: &str) -> Self {
        with_timeout(async {
            loop {
                if let Ok(stream) = TcpStream::connect(address).await {
                    let mut client = Self::new(stream);
                    if client.run_typed(&["PING"]).await == ["+PONG"] {
                        return client;
                    }
                }
                tokio::time::sleep(POLL_INTERVAL).await;
            }
        })
        .await
    }
}

impl<S: AsyncRead + AsyncWrite + Unpin> RedisClient<S> {
    pub(crate) fn new(stream: S) -> Self {
        Self(BufReader::new(stream))
    }

    /// Sends `line` as an inline command and returns the reply.
    pub(crate) async fn run_inline(&mut self, line: &str) -> String {
        self.0.get_mut().write_all(format!("{line}\r\n").as_bytes()).await.unwrap();
        self.read_reply().await
    }

    /// Sends all lines as pipelined inline commands in one write, and returns their replies.
    pub(crate) async fn run_pipelined(&mut self, lines: &[String]) -> Vec<String> {
        let mut replies = vec![self.run_inline(&lines.join("\r\n")).await];
        while replies.len() < lines.len() {
            replies.push(self.read_reply().await);
        }
        replies
    }

    /// Sends inline commands as one pipeline. Returns the elements of the replies that arrive before the
    /// connection closes, each with its RESP type marker, as in `+OK`, `:1` and `$value`.
    pub(crate) async fn run_typed(&mut self, lines: &[&str]) -> Vec<String> {
        let _ = self.0.write_all(format!("{}\r\n", lines.join("\r\n")).as_bytes()).await;
        let mut elements = Vec::new();
        for _ in lines {
            elements.extend(with_timeout(self.read_elements()).await.unwrap_or_default());
        }
        elements
    }

    /// Sends a command of any size as a RESP array, without reading the reply. Ignores write errors, because
    /// the node may have closed the connection.
    pub(crate) async fn send_command(&mut self, parts: &[&str]) {
        let encoded: String = parts.iter().map(|part| format!("${}\r\n{part}\r\n", part.len())).collect();
        let _ = self.0.get_mut().write_all(format!("*{}\r\n{encoded}", parts.len()).as_bytes()).await;
    }

    /// Sends a command and returns its reply, or `None` if the connection is closed.
    pub(crate) async fn run_command(&mut self, parts: &[&str]) -> Option<String> {
        self.send_command(parts).await;
        self.try_read_reply().await
    }

    /// Runs a command, and repeats it while its key has no owner. A busy machine can delay a lease renewal.
    pub(crate) async fn run_when_owned(&mut self, parts: &[&str]) -> String {
        with_timeout(async {
            loop {
                let reply = self.run_command(parts).await.expect("the connection must stay open");
                if !reply.ends_with(NO_OWNER_SUFFIX) {
                    return reply;
                }
                tokio::time::sleep(POLL_INTERVAL).await;
            }
        })
        .await
    }

    /// Like [`Self::run_when_owned`], but repeats a whole pipeline.
    pub(crate) async fn run_pipelined_when_owned(&mut self, lines: &[String]) -> Vec<String> {
        with_timeout(async {
            loop {
                let replies = self.run_pipelined(lines).await;
                if !replies.iter().any(|reply| reply.ends_with(NO_OWNER_SUFFIX)) {
                    return replies;
                }
                tokio::time::sleep(POLL_INTERVAL).await;
            }
        })
        .await
    }

    /// Waits until a reply starts to arrive or the connection closes.
    pub(crate) async fn wait_until_readable(&mut self) {
        let _ = self.0.fill_buf().await;
    }

    pub(crate) async fn read_reply(&mut self) -> String {
        self.try_read_reply().await.expect("the connection must stay open")
    }

    /// Reads the next reply and joins its elements with spaces. Returns `None` if the connection is closed.
    pub(crate) async fn try_read_reply(&mut self) -> Option<String> {
        let elements = with_timeout(self.read_elements()).await?;
        Some(elements.iter().map(|element| &element[1..]).collect::<Vec<_>>().join(" "))
    }

    /// Reads one reply, with arrays flattened. Each element starts with its type marker.
    async fn read_elements(&mut self) -> Option<Vec<String>> {
        let mut parts = Vec::new();
        let mut left = 1;
        while left > 0 {
            left -= 1;
            let mut head = String::new();
            self.0.read_line(&mut head).await.ok()?;
            let (kind, head) = head.strip_suffix("\r\n")?.trim_end().split_at(1);
            match kind {
                "$" if head != "-1" => {
                    let mut bytes = vec![0; head.parse::<usize>().unwrap() + 2];
                    self.0.read_exact(&mut bytes).await.ok()?;
                    bytes.truncate(bytes.len() - 2);
                    parts.push(format!("${}", String::from_utf8(bytes).unwrap()));
                }
                "$" => parts.push("$nil".to_owned()),
                "*" => left += head.parse::<usize>().unwrap(),
                _ => parts.push(format!("{kind}{head}")),
            }
        }
        Some(parts)
    }

    /// Asserts that the next bytes on the wire are `expected`.
    pub(crate) async fn assert_received(&mut self, expected: &str) {
        let mut received = vec![0; expected.len()];
        with_timeout(self.0.read_exact(&mut received)).await.unwrap();
        assert_eq!(String::from_utf8_lossy(&received), expected);
    }

    pub(crate) async fn read_until_closed(&mut self) -> String {
        let mut received = String::new();
        with_timeout(self.0.read_to_string(&mut received)).await.unwrap();
        received
    }

    pub(crate) async fn assert_replies(&mut self, commands: &[(&str, &str)]) {
        for (command, reply) in commands {
            assert_eq!(self.run_inline(command).await, *reply, "{command}");
        }
    }
}
