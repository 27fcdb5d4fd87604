//! Parses commands, which are either arrays of bulk strings or inline commands (plain text lines). The
//! *parts* of a command are its name and its arguments.
//!
//! This module is pure: it uses no clock, randomness or I/O.

use std::collections::VecDeque;
use std::ops::Range;

use bytes::Bytes;

/// The maximum length of an inline command or a length header, in bytes.
const LINE_BYTES_MAX: usize = 64 << 10;
/// The maximum number of digits in a length header. Without this limit, leading zeros could fill the buffer.
const DIGITS_MAX: usize = 18;
/// The capacity that the list of argument ranges keeps while a connection is idle.
const PARTS_KEPT: usize = 128;
const RECEIVE_BYTES: usize = 12 << 10;

/// The limits that the parser enforces on incoming commands.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Limits {
    /// The maximum number of arguments in a command, including the command name.
    pub(crate) parts_max: usize,
    /// The maximum total size of a command's name and arguments, in bytes.
    pub(crate) bytes_max: usize,
    /// The maximum number of commands that are parsed ahead of their execution.
    pub(crate) commands_max: usize,
}

/// An incremental command parser that buffers the received commands until they are executed. The input may be
/// split at any byte.
#[derive(Debug, Default)]
pub(crate) struct Reader {
    input: Vec<u8>,
    /// The offset in `input` up to which the bytes have been parsed.
    at: usize,
    /// The byte range in `input` of each parsed command name and argument.
    parts: Vec<Range<usize>>,
    /// The complete commands, each as a range of indexes into `part_ranges`.
    commands: VecDeque<Range<usize>>,
    /// The index in `part_ranges` at which the incomplete command starts.
    first_part: usize,
    /// The number of bulk strings that the incomplete command still needs.
    parts_left: usize,
    bytes: usize,
    /// The protocol error that follows the complete commands. It is reported once those commands have been
    /// consumed.
    error: Option<String>,
}

/// A command's name and arguments, borrowed from the receive buffer.
#[derive(Clone, Copy)]
pub(crate) struct Parts<'a> {
    input: &'a [u8],
    ranges: &'a [Range<usize>],
}

impl<'a> Parts<'a> {
    #[inline]
    pub(crate) fn iter(self) -> impl ExactSizeIterator<Item = &'a [u8]> {
        self.ranges.iter().map(move |range| &self.input[range.clone()])
    }
}

impl Reader {
    /// Drops the consumed bytes, and calls `receive` to append new input. Must be called only when no
    /// complete command is left.
    ///
    /// An idle connection frees its buffer. Active connections therefore reuse the same few allocations,
    /// which stay in the CPU cache.
    pub(crate) fn receive<T>(&mut self, receive: impl FnOnce(&mut Vec<u8>) -> T) -> T {
        let done = self.parts.first().map_or(self.at, |part| part.start);
        if done > 0 {
            self.input.drain(..done);
            self.parts.iter_mut().for_each(|part| *part = part.start - done..part.end - done);
            self.at -= done;
        }
        self.input.reserve(RECEIVE_BYTES);
        let received = receive(&mut self.input);
        if self.input.is_empty() {
            self.input = Vec::new();
            self.parts.shrink_to(PARTS_KEPT);
        }
        received
    }

    /// Parses more commands if none are queued. Returns whether a complete command is available.
    ///
    /// # Errors
    /// Returns the Redis error text if the input is malformed or exceeds a limit. The rest of the input
    /// cannot be parsed after an error.
    pub(crate) fn fill(&mut self, limits: Limits) -> Result<bool, String> {
        if self.commands.is_empty() && self.error.is_none() {
            self.parts.drain(..std::mem::take(&mut self.first_part));
            self.error = self.read(limits).err();
        }
        if self.commands.is_empty() { self.error.clone().map_or(Ok(false), Err) } else { Ok(true) }
    }

    /// Returns the memory that the buffers use, in bytes.
    pub(crate) fn bytes(&self) -> usize {
        self.input.capacity() + self.parts.capacity() * size_of::<Range<usize>>()
    }

    /// Iterates over the complete commands that have not been consumed yet.
    #[inline]
    pub(crate) fn commands(&self) -> impl Iterator<Item = Parts<'_>> {
        self.commands.iter().map(|parts| Parts { input: &self.input, ranges: &self.parts[parts.clone()] })
    }

    /// Removes the first `count` commands from the queue.
    pub(crate) fn skip(&mut self, commands: usize) {
        self.commands.drain(..commands);
    }

    /// Removes the first command and returns a copy of it. Copying ensures that a retained argument does not
    /// keep the whole buffer alive.
    pub(crate) fn take(&mut self) -> Vec<Bytes> {
        let parts = &self.parts[self.commands.pop_front().unwrap_or_default()];
        parts.iter().map(|part| Bytes::copy_from_slice(&self.input[part.clone()])).collect()
    }

    fn read(&mut self, limits: Limits) -> Result<(), String> {
        while self.commands.len() < limits.commands_max
            && (self.parts_left > 0 || self.begin_command(limits)?)
            && self.read_parts(limits)?
        {
            // Redis ignores empty commands.
            if self.first_part < self.parts.len() {
                self.commands.push_back(self.first_part..self.parts.len());
                self.first_part = self.parts.len();
            }
        }
        Ok(())
    }

    /// Parses the array header of a command, or a whole inline command. Returns `false` if the line is
    /// incomplete.
    fn begin_command(&mut self, limits: Limits) -> Result<bool, String> {
        let Some((line, line_bytes)) = first_line(&self.input[self.at..])? else { return Ok(false) };
        if line.first() == Some(&b'*') {
            let count = number(line).filter(|count| *count <= limits.parts_max as i64);
            let count = count.ok_or("Protocol error: invalid multibulk length")?;
            (self.parts_left, self.bytes) = (usize::try_from(count).unwrap_or(0), 0);
        } else {
            let line = self.at..self.at + line.len();
            self.parts
                .extend(typed(&mut self.input, line).ok_or("Protocol error: unbalanced quotes in request")?);
        }
        self.at += line_bytes;
        Ok(true)
    }

    /// Parses the remaining bulk strings of the current command. Returns `false` if more input is needed.
    fn read_parts(&mut self, limits: Limits) -> Result<bool, String> {
        while self.parts_left > 0 {
            let Some((length, line_bytes)) = part_length(&self.input[self.at..])? else { return Ok(false) };
            if self.bytes.saturating_add(length) > limits.bytes_max {
                let bytes_max = limits.bytes_max;
                return Err(format!(
                    "Protocol error: invalid bulk length; a command may have at most {bytes_max} bytes"
                ));
            }
            let part = self.at + line_bytes..self.at + line_bytes + length;
            match self.input.get(part.end..part.end + 2) {
                Some(b"\r\n") => {}
                Some(_) => {
                    return Err("Protocol error: a bulk string is longer than its declared length".to_owned());
                }
                None => return Ok(false),
            }
            (self.at, self.bytes, self.parts_left) = (part.end + 2, self.bytes + length, self.parts_left - 1);
            self.parts.push(part);
        }
        Ok(true)
    }
}

/// Parses a `$<length>` header, and returns the declared length and the header's own length. An invalid
/// length is returned as `usize::MAX`, so that it fails the size check.
#[inline(always)]
fn part_length(input: &[u8]) -> Result<Option<(usize, usize)>, String> {
    let digit = |byte: u8| usize::from(byte - b'0');
    // Fast path for one- and two-digit lengths, which cover most command names, options and keys.
    Ok(Some(match *input {
        [b'$', ones @ b'0'..=b'9', b'\r', b'\n', ..] => (digit(ones), 4),
        [b'$', tens @ b'0'..=b'9', ones @ b'0'..=b'9', b'\r', b'\n', ..] => {
            (10 * digit(tens) + digit(ones), 5)
        }
        _ => {
            let Some((line, line_bytes)) = first_line(input)? else { return Ok(None) };
            if line.first() != Some(&b'$') {
                let got = line.first().copied().unwrap_or(b' ').escape_ascii();
                return Err(format!("Protocol error: expected '$', got '{got}'"));
            }
            (number(line).and_then(|length| usize::try_from(length).ok()).unwrap_or(usize::MAX), line_bytes)
        }
    }))
}

/// Returns the first line without its terminator, and the line's length including the terminator. Returns
/// `None` if the line is incomplete.
#[inline(always)]
fn first_line(input: &[u8]) -> Result<Option<(&[u8], usize)>, String> {
    let Some(end) = input.iter().take(LINE_BYTES_MAX).position(|byte| *byte == b'\n') else {
        let is_too_long = input.len() >= LINE_BYTES_MAX;
        return if is_too_long { Err("Protocol error: too big inline request".to_owned()) } else { Ok(None) };
    };
    let line = &input[..end];
    Ok(Some((line.strip_suffix(b"\r").unwrap_or(line), end + 1)))
}

/// Parses the integer that follows the type byte (`*` or `$`) of a header line.
fn number(line: &[u8]) -> Option<i64> {
    let (sign, digits) = match line.get(1..)? {
        [b'-', digits @ ..] => (-1, digits),
        [b'+', digits @ ..] | digits => (1, digits),
    };
    let add = |number, digit: &u8| digit.is_ascii_digit().then(|| 10 * number + i64::from(digit - b'0'));
    (1..=DIGITS_MAX).contains(&digits.len()).then(|| Some(sign * digits.iter().try_fold(0, add)?))?
}

/// Splits an inline command at whitespace outside of single or double quotes, and returns the range of each
/// argument. Removes the quotes by rewriting the line in place. Returns `None` if a quote is not closed.
fn typed(input: &mut [u8], line: Range<usize>) -> Option<Vec<Range<usize>>> {
    let (mut parts, mut start, mut end, mut quote) = (Vec::new(), None, line.start, None);
    for at in line {
        match (quote, input[at]) {
            (Some(open), byte) if byte == open => quote = None,
            (None, byte @ (b'"' | b'\'')) => (quote, start) = (Some(byte), start.or(Some(end))),
            (None, byte) if byte.is_ascii_whitespace() => parts.extend(start.take().map(|start| start..end)),
            (_, byte) => {
                input[end] = byte;
                (start, end) = (start.or(Some(end)), end + 1);
            }
        }
    }
    parts.extend(start.map(|start| start..end));
    quote.is_none().then_some(parts)
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    const LIMITS: Limits = Limits { parts_max: 9, bytes_max: 1_000, commands_max: 3 };

    fn encoded(command: &[Vec<u8>]) -> Vec<u8> {
        let mut bytes = format!("*{}\r\n", command.len()).into_bytes();
        for part in command {
            bytes.extend(format!("${}\r\n", part.len()).into_bytes());
            bytes.extend(part);
            bytes.extend(b"\r\n");
        }
        bytes
    }

    /// Feeds `bytes` to a reader in chunks of `piece` bytes. Returns the parsed commands and the protocol
    /// error, if any.
    fn read(bytes: &[u8], piece: usize) -> (Vec<Vec<Bytes>>, Option<String>) {
        let (mut reader, mut commands) = (Reader::default(), Vec::new());
        for piece in bytes.chunks(piece) {
            reader.receive(|input| input.extend_from_slice(piece));
            loop {
                match reader.fill(LIMITS) {
                    Ok(true) => commands.push(reader.take()),
                    Ok(false) => break,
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
            (b"*1\r\n$1001\r\n", "invalid bulk length; a command may have at most 1000 bytes"),
            (b"*1\r\n$0000000000000000001\r\n", "invalid bulk length"),
            (b"*2\r\n$600\r\n", ""),
            (b"*1\r\n$1\r\nabc\r\n", "longer than its declared length"),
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

    #[test]
    fn a_connection_that_waits_keeps_no_buffer() {
        let mut reader = Reader::default();
        reader.receive(|input| input.extend(b"PING\r\n*0\r\n\r\n"));
        assert!(reader.fill(LIMITS).unwrap());
        reader.skip(1);
        assert!(!reader.fill(LIMITS).unwrap());
        reader.receive(|_| ());
        assert_eq!(reader.input.capacity(), 0);
    }
}
