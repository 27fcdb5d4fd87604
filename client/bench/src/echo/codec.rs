//! The echo protocol. Messages are raw bytes, which is the cheapest possible gRPC codec.

use bytes::{Buf, BufMut, Bytes};
use tonic::Status;
use tonic::codec::{Codec, DecodeBuf, Decoder, EncodeBuf, Encoder};

/// The gRPC path of the unary echo method.
pub(super) const UNARY_METHOD_PATH: &str = "/sojourn.bench.Echo/Unary";
/// The gRPC path of the streaming echo method.
pub(super) const STREAM_METHOD_PATH: &str = "/sojourn.bench.Echo/Stream";
/// The maximum size of an echo response, in bytes.
pub(super) const RESPONSE_BYTES_MAX: usize = 8 << 20;
/// The size of the request header, which contains the desired response size as a little-endian `u32`.
const REQUEST_HEADER_BYTES: usize = 4;

/// Builds a request of `request_bytes` bytes that asks for a response of `response_bytes` bytes.
pub(super) fn build_request(request_bytes: usize, response_bytes: usize) -> Bytes {
    let response_bytes = u32::try_from(response_bytes.min(RESPONSE_BYTES_MAX)).unwrap_or(0);
    let mut request = response_bytes.to_le_bytes().to_vec();
    request.resize(request_bytes.max(REQUEST_HEADER_BYTES), 0x5a);
    request.into()
}

/// Returns how many response bytes `request` asks for in its header, up to `RESPONSE_BYTES_MAX`.
pub(super) fn requested_response_bytes(request: &Bytes) -> usize {
    let header = request.first_chunk::<REQUEST_HEADER_BYTES>().copied().unwrap_or_default();
    (u32::from_le_bytes(header) as usize).min(RESPONSE_BYTES_MAX)
}

/// A gRPC codec that passes message bytes through unchanged.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct RawBytesCodec;

impl Codec for RawBytesCodec {
    type Encode = Bytes;
    type Decode = Bytes;
    type Encoder = Self;
    type Decoder = Self;

    fn encoder(&mut self) -> Self {
        *self
    }

    fn decoder(&mut self) -> Self {
        *self
    }
}

impl Encoder for RawBytesCodec {
    type Item = Bytes;
    type Error = Status;

    fn encode(&mut self, item: Bytes, buffer: &mut EncodeBuf<'_>) -> Result<(), Status> {
        buffer.put(item);
        Ok(())
    }
}

impl Decoder for RawBytesCodec {
    type Item = Bytes;
    type Error = Status;

    fn decode(&mut self, buffer: &mut DecodeBuf<'_>) -> Result<Option<Bytes>, Status> {
        Ok(Some(buffer.copy_to_bytes(buffer.remaining())))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn request_header_contains_response_size() {
        let sent = build_request(100, 600);
        assert_eq!((sent.len(), requested_response_bytes(&sent)), (100, 600));
        assert_eq!(requested_response_bytes(&build_request(0, usize::MAX)), RESPONSE_BYTES_MAX);
        assert_eq!(requested_response_bytes(&Bytes::from_static(b"abc")), 0);
    }
}
