//! A connection to a Redis port on this machine, with or without TLS.

use std::io;
use std::net::{Ipv4Addr, SocketAddr};
use std::time::Duration;

use futures::future::try_join_all;
use rustls::pki_types::ServerName;
use sojourn_toolkit::error::CliError;
use tokio::io::{AsyncRead, AsyncWrite, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;

use super::reply::{Reply, ReplyBuffer};
use super::requests::{Expected, Failure, encode_command};

/// How long a server may take to accept a connection, or to reply to one pipeline.
const SERVER_TIMEOUT: Duration = Duration::from_secs(60);

/// A server's Redis port.
#[derive(Clone)]
pub(crate) struct Endpoint {
    /// The address of the port.
    pub(crate) address: SocketAddr,
    /// The TLS client settings, or `None` for a plaintext port.
    pub(crate) tls: Option<TlsConnector>,
}

impl Endpoint {
    /// Opens a TCP connection, without a TLS handshake.
    pub(super) async fn connect_tcp(&self) -> io::Result<TcpStream> {
        let stream = TcpStream::connect(self.address).await?;
        stream.set_nodelay(true)?;
        Ok(stream)
    }

    pub(super) fn connect_error(&self, error: io::Error) -> CliError {
        CliError::from_io_error(format!("cannot connect to {}", self.address), error)
    }
}

trait ByteStream: AsyncRead + AsyncWrite + Unpin {}

impl<T: AsyncRead + AsyncWrite + Unpin> ByteStream for T {}

/// A connection that sends one pipeline at a time.
pub(crate) struct Connection {
    stream: Box<dyn ByteStream>,
    replies: ReplyBuffer,
}

impl Connection {
    /// Connects to `endpoint`.
    pub(crate) async fn open(endpoint: &Endpoint) -> Result<Self, CliError> {
        let connect = async {
            let tcp = endpoint.connect_tcp().await?;
            let name = ServerName::IpAddress(Ipv4Addr::LOCALHOST.into());
            let stream: Box<dyn ByteStream> = match &endpoint.tls {
                Some(tls) => Box::new(tls.connect(name, tcp).await?),
                None => Box::new(tcp),
            };
            Ok(Self { stream, replies: ReplyBuffer::default() })
        };
        with_timeout(connect).await.map_err(|error| endpoint.connect_error(error))
    }

    /// Opens `count` connections, spread evenly over `endpoints`.
    pub(super) async fn open_many(endpoints: &[Endpoint], count: usize) -> Result<Vec<Self>, CliError> {
        try_join_all(endpoints.iter().cycle().take(count).map(Self::open)).await
    }

    /// Returns the server's reply to `INFO`.
    pub(crate) async fn info(&mut self) -> Result<String, CliError> {
        let mut request = Vec::new();
        encode_command(&mut request, &[b"INFO"]);
        let mut info = None;
        self.exchange(&request, 1, |_, reply| {
            if let Reply::Bulk(text) = reply {
                info = Some(String::from_utf8_lossy(text).into_owned());
            }
        })
        .await?;
        info.ok_or_else(|| CliError::Other("the server rejected INFO".into()))
    }

    /// Sends the encoded `requests`, and calls `on_outcome` for each reply, in order.
    pub(crate) async fn send_pipeline(
        &mut self,
        requests: &[u8],
        expected: &[Expected],
        mut on_outcome: impl FnMut(Result<(), Failure>),
    ) -> Result<(), CliError> {
        self.exchange(requests, expected.len(), |index, reply| on_outcome(expected[index].check(reply))).await
    }

    async fn exchange(
        &mut self,
        requests: &[u8],
        reply_count: usize,
        mut on_reply: impl FnMut(usize, Reply<'_>),
    ) -> Result<(), CliError> {
        let exchange = async {
            self.stream.write_all(requests).await?;
            self.stream.flush().await?;
            for index in 0..reply_count {
                while self.replies.take(|reply| on_reply(index, reply))?.is_none() {
                    self.replies.fill(&mut self.stream).await?;
                }
            }
            Ok(())
        };
        with_timeout(exchange).await.map_err(|error| CliError::from_io_error("a Redis request failed", error))
    }
}

async fn with_timeout<T>(work: impl Future<Output = io::Result<T>>) -> io::Result<T> {
    tokio::time::timeout(SERVER_TIMEOUT, work).await?
}
