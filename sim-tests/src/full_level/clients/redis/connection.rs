//! A minimal RESP2 client for one node.

use std::io;
use std::pin::Pin;
use std::task::{Context, Waker};
use std::time::Duration;

use sojourn_node::security::NodeTls;
use tokio::io::{AsyncBufRead, AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader};
use tokio_rustls::TlsConnector;
use tokio_rustls::client::TlsStream;
use tokio_rustls::rustls::pki_types::ServerName;

use crate::env::{SimNetwork, SimStream};
use crate::full_level::certificates::{CLUSTER_ID, REDIS_PASSWORD};
use crate::full_level::clients::{ClientContext, client_host_name};
use crate::full_level::config::REDIS_PORT;
use crate::full_level::node::SimNode;
use crate::internal::record::RedisReply;

/// How long a client waits for a connection, a send or a reply.
const IO_TIMEOUT: Duration = Duration::from_secs(3);

/// An authenticated Redis connection over TLS. It is unusable after an I/O error or a timeout.
pub(in crate::full_level::clients) struct RedisConnection(BufReader<TlsStream<SimStream>>);

impl RedisConnection {
    pub(in crate::full_level::clients) async fn open(
        context: &ClientContext,
        node: &SimNode,
    ) -> Option<Self> {
        // Do not follow moves, because a node that moves keeps its Redis port.
        let network = SimNetwork {
            fault_layer: context.fault_layer.clone(),
            local_host_name: client_host_name(context.region_name()),
            simulates_service_discovery: false,
        };
        let config = &node.config;
        let tls = NodeTls::load(&config.tls, CLUSTER_ID, &config.node.identity(), node.clock.clone()).ok()?;
        let name = ServerName::try_from(node.name.clone()).ok()?;
        let open = async {
            let stream = network.dial(&format!("{}:{REDIS_PORT}", node.name)).await.ok()?;
            let stream = TlsConnector::from(tls.client_config()).connect(name, stream).await.ok()?;
            let mut connection = Self(BufReader::new(stream));
            connection.execute(&format!("AUTH {REDIS_PASSWORD}")).await?;
            Some(connection)
        };
        tokio::time::timeout(IO_TIMEOUT, open).await.ok()?
    }

    /// Sends one inline command and returns its reply, or `None` after an error reply or an I/O error.
    pub(in crate::full_level::clients) async fn execute(&mut self, line: &str) -> Option<RedisReply> {
        self.execute_pipeline(&[line]).await
    }

    /// Like [`Self::execute`] for several commands, of which all must succeed. Returns the last reply.
    pub(in crate::full_level::clients) async fn execute_pipeline(
        &mut self,
        lines: &[&str],
    ) -> Option<RedisReply> {
        self.send_lines(&(lines.join("\r\n") + "\r\n")).await.ok()?;
        let mut replies = Vec::new();
        for _ in lines {
            replies.push(self.read_reply_with_timeout().await.ok()?);
        }
        let has_failed = replies.iter().any(|reply| matches!(reply, RedisReply::ErrorOrNoReply(_)));
        replies.pop().filter(|_| !has_failed)
    }

    /// Returns whether the node has closed this idle connection. A node closes its Redis connections when it
    /// stops being ready.
    pub(super) fn is_closed(&mut self) -> bool {
        // An idle connection expects no data, so any completed read means that it was closed.
        Pin::new(&mut self.0).poll_fill_buf(&mut Context::from_waker(Waker::noop())).is_ready()
    }

    pub(super) async fn send_lines(&mut self, lines: &str) -> io::Result<()> {
        let send = async {
            self.0.get_mut().write_all(lines.as_bytes()).await?;
            self.0.get_mut().flush().await
        };
        tokio::time::timeout(IO_TIMEOUT, send).await?
    }

    pub(super) async fn read_reply_with_timeout(&mut self) -> io::Result<RedisReply> {
        tokio::time::timeout(IO_TIMEOUT, self.read_reply()).await?
    }

    async fn read_reply(&mut self) -> io::Result<RedisReply> {
        let mut line = String::new();
        self.0.read_line(&mut line).await?;
        let (kind, rest) = line.trim_end().split_at_checked(1).ok_or(io::ErrorKind::UnexpectedEof)?;
        match (kind, rest) {
            ("$" | "*", "-1") => Ok(RedisReply::Nil),
            ("+", _) => Ok(RedisReply::Text(rest.to_owned())),
            ("-", _) => Ok(RedisReply::ErrorOrNoReply(rest.to_owned())),
            (":", _) => rest.parse().map(RedisReply::Integer).map_err(io::Error::other),
            ("$", _) => {
                let length: usize = rest.parse().map_err(io::Error::other)?;
                let mut bytes = vec![0; length + 2];
                self.0.read_exact(&mut bytes).await?;
                Ok(RedisReply::Text(String::from_utf8_lossy(&bytes[..length]).into_owned()))
            }
            ("*", _) => {
                let mut items = Vec::new();
                for _ in 0..rest.parse::<usize>().map_err(io::Error::other)? {
                    items.push(Box::pin(self.read_reply()).await?);
                }
                // If one command of a transaction failed, the outcome of the whole transaction is unknown.
                let failure =
                    items.iter().find(|item| matches!(item, RedisReply::ErrorOrNoReply(_))).cloned();
                Ok(failure.unwrap_or(RedisReply::Array(items)))
            }
            _ => Err(io::ErrorKind::InvalidData.into()),
        }
    }
}
