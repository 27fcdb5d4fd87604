//! The echo server, which uses only tonic and TLS.

use std::convert::Infallible;
use std::future::{Ready, ready};
use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};

use bytes::Bytes;
use futures::StreamExt;
use futures::stream::BoxStream;
use rustls::ServerConfig;
use sojourn_toolkit::host;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::mpsc;
use tokio_rustls::TlsAcceptor;
use tokio_rustls::server::TlsStream;
use tokio_stream::wrappers::ReceiverStream;
use tonic::body::Body;
use tonic::codegen::{BoxFuture, Service, http};
use tonic::server::{Grpc, NamedService, StreamingService, UnaryService};
use tonic::transport::Server;
use tonic::transport::server::Connected;
use tonic::{Request, Response, Status, Streaming};

use super::codec::{
    RESPONSE_BYTES_MAX, RawBytesCodec, STREAM_METHOD_PATH, UNARY_METHOD_PATH, requested_response_bytes,
};
use crate::tls::{CONNECTION_WINDOW_BYTES, STREAM_WINDOW_BYTES};

/// Serves echo requests on `listener` until the future is dropped.
pub(super) async fn serve(
    listener: TcpListener,
    tls: Arc<ServerConfig>,
) -> Result<(), tonic::transport::Error> {
    let (sender, incoming) = mpsc::channel(16);
    let accept_task = host::spawn(accept_tls_connections(listener, tls.into(), sender));
    let echo = EchoService { response_buffer: Bytes::from(vec![0x5a; RESPONSE_BYTES_MAX]) };
    let outcome = Server::builder()
        .initial_stream_window_size(STREAM_WINDOW_BYTES)
        .initial_connection_window_size(CONNECTION_WINDOW_BYTES)
        .add_service(echo)
        .serve_with_incoming(ReceiverStream::new(incoming))
        .await;
    accept_task.abort();
    outcome
}

async fn accept_tls_connections(
    listener: TcpListener,
    tls: TlsAcceptor,
    sender: mpsc::Sender<io::Result<TlsConnection>>,
) {
    while let Ok((stream, _)) = listener.accept().await {
        // A failure to set `TCP_NODELAY` affects only latency, so the benchmark continues.
        let _ = stream.set_nodelay(true);
        if let Ok(stream) = tls.accept(stream).await
            && sender.send(Ok(TlsConnection(stream))).await.is_err()
        {
            return;
        }
    }
}

/// A gRPC service that responds with as many bytes as each request asks for.
#[derive(Clone)]
struct EchoService {
    /// A preallocated buffer. Each response is a slice of this buffer, so the server does not allocate memory
    /// for response bodies.
    response_buffer: Bytes,
}

impl EchoService {
    fn response_for(&self, request: &Bytes) -> Bytes {
        self.response_buffer.slice(..requested_response_bytes(request))
    }
}

impl NamedService for EchoService {
    const NAME: &'static str = "sojourn.bench.Echo";
}

impl Service<http::Request<Body>> for EchoService {
    type Response = http::Response<Body>;
    type Error = Infallible;
    type Future = BoxFuture<Self::Response, Self::Error>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), Infallible>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, request: http::Request<Body>) -> Self::Future {
        let echo = self.clone();
        Box::pin(async move {
            let mut grpc = Grpc::new(RawBytesCodec);
            Ok(match request.uri().path() {
                UNARY_METHOD_PATH => grpc.unary(echo, request).await,
                STREAM_METHOD_PATH => grpc.streaming(echo, request).await,
                _ => Status::unimplemented("unknown echo method").into_http(),
            })
        })
    }
}

impl UnaryService<Bytes> for EchoService {
    type Response = Bytes;
    type Future = Ready<Result<Response<Bytes>, Status>>;

    fn call(&mut self, request: Request<Bytes>) -> Self::Future {
        ready(Ok(Response::new(self.response_for(request.get_ref()))))
    }
}

impl StreamingService<Bytes> for EchoService {
    type Response = Bytes;
    type ResponseStream = BoxStream<'static, Result<Bytes, Status>>;
    type Future = Ready<Result<Response<Self::ResponseStream>, Status>>;

    fn call(&mut self, request: Request<Streaming<Bytes>>) -> Self::Future {
        let echo = self.clone();
        let responses = request.into_inner().map(move |request| Ok(echo.response_for(&request?)));
        ready(Ok(Response::new(responses.boxed())))
    }
}

/// Wraps a TLS stream to implement tonic's `Connected` trait, without any connection info.
struct TlsConnection(TlsStream<TcpStream>);

impl Connected for TlsConnection {
    type ConnectInfo = ();

    fn connect_info(&self) {}
}

impl AsyncRead for TlsConnection {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        Pin::new(&mut self.0).poll_read(cx, buffer)
    }
}

impl AsyncWrite for TlsConnection {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.0).poll_write(cx, bytes)
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.0).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.0).poll_shutdown(cx)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        slices: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.0).poll_write_vectored(cx, slices)
    }

    fn is_write_vectored(&self) -> bool {
        self.0.is_write_vectored()
    }
}
