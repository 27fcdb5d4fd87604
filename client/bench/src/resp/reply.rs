//! Parses RESP2 replies from a byte stream. Arrays are not supported, because no benchmark command returns
//! one.

use std::io;

use bytes::{Buf, BytesMut};
use tokio::io::{AsyncRead, AsyncReadExt};

/// The minimum free space in the buffer for one read.
const READ_BYTES_MIN: usize = 32 << 10;

/// One reply, which borrows from the receive buffer.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(super) enum Reply<'a> {
    Status(&'a [u8]),
    Error(&'a [u8]),
    Integer(i64),
    Bulk(&'a [u8]),
    Nil,
}

/// The server sent bytes that are not a supported reply.
#[derive(Debug, Eq, PartialEq, thiserror::Error)]
#[error("the server sent an invalid reply")]
pub(super) struct InvalidReply;

/// The received bytes that have not been parsed yet.
#[derive(Debug, Default)]
pub(super) struct ReplyBuffer(BytesMut);

impl ReplyBuffer {
    /// Waits for more bytes from `stream`. Fails if the server has closed the connection.
    pub(super) async fn fill(&mut self, stream: &mut (impl AsyncRead + Unpin)) -> io::Result<()> {
        self.0.reserve(READ_BYTES_MIN);
        match stream.read_buf(&mut self.0).await? {
            0 => Err(io::Error::new(io::ErrorKind::UnexpectedEof, "the server closed the connection")),
            _ => Ok(()),
        }
    }

    /// Removes the next reply and passes it to `inspect`. Returns `None` if the reply is incomplete.
    pub(super) fn take<T>(&mut self, inspect: impl FnOnce(Reply<'_>) -> T) -> io::Result<Option<T>> {
        let parsed = parse(&self.0).map_err(|error| io::Error::new(io::ErrorKind::InvalidData, error))?;
        let Some((reply, length)) = parsed else { return Ok(None) };
        let inspected = inspect(reply);
        self.0.advance(length);
        Ok(Some(inspected))
    }
}

/// Returns the first reply in `bytes` and its encoded length, or `None` if it is incomplete.
fn parse(bytes: &[u8]) -> Result<Option<(Reply<'_>, usize)>, InvalidReply> {
    let Some(newline) = bytes.iter().position(|byte| *byte == b'\n') else { return Ok(None) };
    let [kind, text @ .., b'\r'] = &bytes[..newline] else { return Err(InvalidReply) };
    let line_length = newline + 1;
    let reply = match (kind, text) {
        (b'+', _) => Reply::Status(text),
        (b'-', _) => Reply::Error(text),
        (b':', _) => Reply::Integer(parse_number(text)?),
        (b'$', b"-1") => Reply::Nil,
        (b'$', _) => {
            let value_length = parse_number::<u32>(text)? as usize;
            let Some(body) = bytes[line_length..].get(..value_length + 2) else { return Ok(None) };
            let value = body.strip_suffix(b"\r\n").ok_or(InvalidReply)?;
            return Ok(Some((Reply::Bulk(value), line_length + body.len())));
        }
        _ => return Err(InvalidReply),
    };
    Ok(Some((reply, line_length)))
}

fn parse_number<T: std::str::FromStr>(text: &[u8]) -> Result<T, InvalidReply> {
    str::from_utf8(text).ok().and_then(|text| text.parse().ok()).ok_or(InvalidReply)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parses_a_reply_only_once_it_is_complete() {
        for (bytes, reply) in [
            (&b"+OK\r\n"[..], Reply::Status(b"OK")),
            (b"-TRYAGAIN later\r\n", Reply::Error(b"TRYAGAIN later")),
            (b":-2\r\n", Reply::Integer(-2)),
            (b"$-1\r\n", Reply::Nil),
            (b"$0\r\n\r\n", Reply::Bulk(b"")),
            (b"$4\r\na\r\nb\r\n", Reply::Bulk(b"a\r\nb")),
        ] {
            assert_eq!(parse(&[bytes, b":1\r\n"].concat()), Ok(Some((reply, bytes.len()))));
            for length in 0..bytes.len() {
                assert_eq!(parse(&bytes[..length]), Ok(None));
            }
        }
    }

    #[test]
    fn rejects_invalid_replies() {
        for bytes in [&b"\n"[..], b"\r\n", b"+OK\n", b":x\r\n", b"$-2\r\n", b"$1\r\nabc", b"*0\r\n"] {
            assert_eq!(parse(bytes), Err(InvalidReply), "{bytes:?}");
        }
    }
}
