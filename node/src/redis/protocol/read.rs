//! PURE. Reads commands: arrays of bulk strings, or a line that somebody has typed.

use bytes::{Buf, Bytes, BytesMut};

/// A line that is longer is no command.
const LINE_BYTES_MAX: usize = 64 << 10;

/// A count may lie, so no more room is made for parts that have not come yet.
const PARTS_EXPECTED_MAX: usize = 16;

/// What one command may have.
#[derive(Clone, Copy, Debug)]
pub(in crate::redis) struct Limits {
    /// Its parts, the name included.
    pub(in crate::redis) parts_max: usize,
    /// All parts together, in bytes.
    pub(in crate::redis) bytes_max: usize,
}

/// The command that is being read. Its bytes may come in any pieces.
#[derive(Debug, Default)]
pub(in crate::redis) struct Reader {
    parts: Vec<Bytes>,
    parts_left: usize,
    /// The length of the part that comes next, once it is known.
    part_bytes: Option<usize>,
    bytes: usize,
}

impl Reader {
    /// The next command, or none until more bytes have come.
    ///
    /// # Errors
    /// What comes is no command, or passes a limit; the text is the one that Redis has for it. Nothing after it can be
    /// understood.
    pub(in crate::redis) fn next(
        &mut self,
        input: &mut BytesMut,
        limits: Limits,
    ) -> Result<Option<Vec<Bytes>>, String> {
        loop {
            if let Some(bytes) = self.part_bytes {
                let Some(rest) = input.get(bytes..bytes + 2) else {
                    input.reserve(bytes + 2 - input.len());
                    return Ok(None);
                };
                if rest != b"\r\n" {
                    return Err("Protocol error: a bulk string is longer than it says".to_owned());
                }
                // Copied, so that what is kept of it does not hold the whole buffer.
                self.parts.push(Bytes::copy_from_slice(&input[..bytes]));
                input.advance(bytes + 2);
                (self.part_bytes, self.parts_left) = (None, self.parts_left - 1);
                if self.parts_left == 0 {
                    self.bytes = 0;
                    return Ok(Some(std::mem::take(&mut self.parts)));
                }
                continue;
            }
            let Some((line, line_bytes)) = first_line(input)? else { return Ok(None) };
            if self.parts_left > 0 {
                self.part_bytes = Some(self.part_length(line, limits)?);
            } else if line.first() == Some(&b'*') {
                let count = number(line).filter(|count| *count <= limits.parts_max as i64);
                let count = count.ok_or("Protocol error: invalid multibulk length")?;
                // Redis takes an empty command for none.
                self.parts_left = usize::try_from(count).unwrap_or(0);
                self.parts.reserve(self.parts_left.min(PARTS_EXPECTED_MAX));
            } else {
                self.parts = typed(line).ok_or("Protocol error: unbalanced quotes in request")?;
            }
            input.advance(line_bytes);
            if self.parts_left == 0 && !self.parts.is_empty() {
                return Ok(Some(std::mem::take(&mut self.parts)));
            }
        }
    }

    fn part_length(&mut self, line: &[u8], limits: Limits) -> Result<usize, String> {
        if line.first() != Some(&b'$') {
            let got = line.first().copied().unwrap_or(b' ').escape_ascii();
            return Err(format!("Protocol error: expected '$', got '{got}'"));
        }
        let length = number(line).and_then(|length| usize::try_from(length).ok());
        let length = length.filter(|length| self.bytes.saturating_add(*length) <= limits.bytes_max);
        let length = length.ok_or_else(|| {
            format!("Protocol error: invalid bulk length; a command has at most {} bytes", limits.bytes_max)
        })?;
        self.bytes += length;
        Ok(length)
    }
}

/// A line without its end, and its length with it.
fn first_line(input: &[u8]) -> Result<Option<(&[u8], usize)>, String> {
    let Some(end) = input.iter().take(LINE_BYTES_MAX).position(|byte| *byte == b'\n') else {
        let is_too_long = input.len() >= LINE_BYTES_MAX;
        return if is_too_long { Err("Protocol error: too big inline request".to_owned()) } else { Ok(None) };
    };
    let line = &input[..end];
    Ok(Some((line.strip_suffix(b"\r").unwrap_or(line), end + 1)))
}

/// The number behind the first byte of a line.
fn number(line: &[u8]) -> Option<i64> {
    std::str::from_utf8(line.get(1..)?).ok()?.parse().ok()
}

/// The parts of a line that somebody has typed, with `"…"` and `'…'` around those that have spaces. None if a quote is
/// not closed.
fn typed(line: &[u8]) -> Option<Vec<Bytes>> {
    let (mut parts, mut part, mut quote) = (Vec::new(), None::<Vec<u8>>, None);
    for byte in line {
        match (quote, *byte) {
            (Some(open), byte) if byte == open => quote = None,
            (None, b'"' | b'\'') => {
                quote = Some(*byte);
                part.get_or_insert_default();
            }
            (None, byte) if byte.is_ascii_whitespace() => parts.extend(part.take().map(Bytes::from)),
            (_, byte) => part.get_or_insert_default().push(byte),
        }
    }
    parts.extend(part.take().map(Bytes::from));
    quote.is_none().then_some(parts)
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    const LIMITS: Limits = Limits { parts_max: 9, bytes_max: 1_000 };

    fn encoded(command: &[Vec<u8>]) -> Vec<u8> {
        let mut bytes = format!("*{}\r\n", command.len()).into_bytes();
        for part in command {
            bytes.extend(format!("${}\r\n", part.len()).into_bytes());
            bytes.extend(part);
            bytes.extend(b"\r\n");
        }
        bytes
    }

    /// All commands of some bytes that come in pieces, and what was wrong in the end.
    fn read(bytes: &[u8], piece: usize) -> (Vec<Vec<Bytes>>, Option<String>) {
        let (mut reader, mut input, mut commands) = (Reader::default(), BytesMut::new(), Vec::new());
        for piece in bytes.chunks(piece) {
            input.extend_from_slice(piece);
            loop {
                match reader.next(&mut input, LIMITS) {
                    Ok(Some(command)) => commands.push(command),
                    Ok(None) => break,
                    Err(error) => return (commands, Some(error)),
                }
            }
        }
        (commands, None)
    }

    proptest! {
        #[test]
        fn commands_are_read_in_any_pieces(
            commands in prop::collection::vec(
                prop::collection::vec(prop::collection::vec(any::<u8>(), 0..40), 1..9), 0..5),
            piece in 1..50_usize,
        ) {
            let bytes: Vec<u8> = commands.iter().flat_map(|command| encoded(command)).collect();
            let (read, error) = read(&bytes, piece);
            prop_assert_eq!(error, None);
            prop_assert!(read.iter().map(|command| command.iter().map(|part| part.to_vec()).collect::<Vec<_>>())
                .eq(commands));
        }

        #[test]
        fn any_bytes_are_read_or_refused_in_any_pieces_alike(
            bytes in prop::collection::vec(prop::sample::select(&b"*$-019\r\n \"'a\0\xff"[..]), 0..60),
            piece in 1..9_usize,
        ) {
            prop_assert_eq!(read(&bytes, piece), read(&bytes, 60));
        }
    }

    #[test]
    fn what_is_no_command_has_the_error_of_redis() {
        for (bytes, error) in [
            (&b"*10\r\n"[..], "invalid multibulk length"),
            (b"*99999999999999999999\r\n", "invalid multibulk length"),
            (b"*x\r\n", "invalid multibulk length"),
            (b"*1\r\n:1\r\n", "expected '$', got ':'"),
            (b"*1\r\n$-1\r\n", "invalid bulk length"),
            (b"*1\r\n$1001\r\n", "invalid bulk length; a command has at most 1000 bytes"),
            (b"*2\r\n$600\r\n", ""),
            (b"*1\r\n$1\r\nabc\r\n", "longer than it says"),
            (b"GET \"a\r\n", "unbalanced quotes"),
            (&[b'a'; LINE_BYTES_MAX], "too big inline request"),
        ] {
            let told = read(bytes, LINE_BYTES_MAX).1.unwrap_or_default();
            assert!(told.contains(error) && told.is_empty() == error.is_empty(), "{told}");
        }
    }

    #[test]
    fn a_typed_line_is_a_command() {
        let (commands, error) = read(b"\r\n  SET k \"two words\" ''\r\nGET k\n*0\r\n*-1\r\nPING\n", 4);
        let parts =
            |command: &[&'static str]| command.iter().map(|part| Bytes::from(*part)).collect::<Vec<_>>();
        assert_eq!(error, None);
        assert_eq!(commands, [parts(&["SET", "k", "two words", ""]), parts(&["GET", "k"]), parts(&["PING"])]);
    }
}
