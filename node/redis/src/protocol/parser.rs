//! Parses commands, which are either arrays of bulk strings or inline commands (plain text lines). The
//! *parts* of a command are its name and its arguments.
//!
//! This module is pure: it uses no clock, randomness or I/O.

use std::cell::Cell;
use std::collections::VecDeque;
use std::ops::Range;

use bytes::Bytes;

/// The maximum length of a protocol line, in bytes. A line is either a plain-text (inline) command, or a RESP
/// header such as `*3` or `$5`.
const LINE_BYTES_MAX: usize = 64 << 10;
/// The maximum number of digits in a RESP length header, such as `$5`. Without this limit, a client could
/// fill the buffer with leading zeros.
const LENGTH_HEADER_DIGITS_MAX: usize = 18;
/// The capacity to which the parser shrinks its list of argument positions when a connection becomes idle.
const ARGUMENT_LIST_CAPACITY_WHEN_IDLE: usize = 128;
const RECEIVE_BUFFER_BYTES: usize = 12 << 10;

/// The limits that the parser enforces on incoming commands.
#[derive(Clone, Copy, Debug)]
pub(crate) struct CommandLimits {
    /// The maximum number of arguments in a command, including the command name.
    pub(crate) arguments_per_command_max: usize,
    /// The maximum total size of a command's name and arguments, in bytes.
    pub(crate) bytes_per_command_max: usize,
    /// The maximum number of commands that are parsed ahead of their execution.
    pub(crate) read_ahead_commands_max: usize,
}

/// An incremental command parser that buffers the received commands until they are executed. The input may be
/// split at any byte.
#[derive(Debug, Default)]
pub(crate) struct CommandReader {
    receive_buffer: Vec<u8>,
    /// The offset in `receive_buffer` up to which the bytes have been parsed.
    parse_offset: usize,
    /// The byte range in `receive_buffer` of each parsed command name and argument.
    argument_ranges: Vec<Range<usize>>,
    /// The fully parsed commands that have not been executed yet. Each command is a range of indexes into
    /// `argument_ranges`.
    complete_commands: VecDeque<Range<usize>>,
    /// The number of entries in `argument_ranges` that belong to complete commands. Any later entries belong
    /// to a command that is still being received.
    args_in_complete_commands: usize,
    /// The number of arguments that have yet to be parsed for the command that is still being received.
    arguments_left_to_parse: usize,
    partial_command_bytes: usize,
    /// A protocol error in the input after the last complete command. It is reported only once the commands
    /// before it have been consumed.
    pending_protocol_error: Option<String>,
}

/// A command's name and arguments, borrowed from the receive buffer.
#[derive(Clone, Copy)]
pub(crate) struct RawCommand<'a> {
    receive_buffer: &'a [u8],
    argument_ranges: &'a [Range<usize>],
}

impl<'a> RawCommand<'a> {
    #[inline]
    pub(crate) fn iter(self) -> impl ExactSizeIterator<Item = &'a [u8]> {
        self.argument_ranges.iter().map(move |range| &self.receive_buffer[range.clone()])
    }
}

thread_local! {
    /// An empty buffer of the usual size, or none.
    static SPARE_RECEIVE_BUFFER: Cell<Vec<u8>> = const { Cell::new(Vec::new()) };
}

impl CommandReader {
    /// Drops the bytes of the consumed commands from the buffer, and then calls the closure `receive` to
    /// append new input. All complete commands must have been consumed before this call.
    ///
    /// If the buffer is empty afterward, it is released. Idle connections therefore need no buffer, and active
    /// ones share their thread's, which stays in the CPU cache.
    pub(crate) fn receive_input<T>(&mut self, receive: impl FnOnce(&mut Vec<u8>) -> T) -> T {
        let consumed = self.argument_ranges.first().map_or(self.parse_offset, |part| part.start);
        if consumed > 0 {
            self.receive_buffer.drain(..consumed);
            self.argument_ranges
                .iter_mut()
                .for_each(|part| *part = part.start - consumed..part.end - consumed);
            self.parse_offset -= consumed;
        }
        if self.receive_buffer.capacity() == 0 {
            self.receive_buffer = SPARE_RECEIVE_BUFFER.take();
        }
        self.receive_buffer.reserve(RECEIVE_BUFFER_BYTES);
        let received = receive(&mut self.receive_buffer);
        if self.receive_buffer.is_empty() {
            let buffer = std::mem::take(&mut self.receive_buffer);
            if buffer.capacity() == RECEIVE_BUFFER_BYTES {
                SPARE_RECEIVE_BUFFER.set(buffer);
            }
            self.argument_ranges.shrink_to(ARGUMENT_LIST_CAPACITY_WHEN_IDLE);
        }
        received
    }

    /// Parses more commands if none are queued. Returns whether a complete command is available.
    ///
    /// # Errors
    /// Returns the Redis error text if the input is malformed or exceeds a limit. The rest of the input
    /// cannot be parsed after an error.
    pub(crate) fn parse_commands(&mut self, limits: CommandLimits) -> Result<bool, String> {
        if self.complete_commands.is_empty() && self.pending_protocol_error.is_none() {
            self.argument_ranges.drain(..std::mem::take(&mut self.args_in_complete_commands));
            self.pending_protocol_error = self.parse_buffered_commands(limits).err();
        }
        if self.complete_commands.is_empty() {
            self.pending_protocol_error.clone().map_or(Ok(false), Err)
        } else {
            Ok(true)
        }
    }

    /// Returns whether the input ends with bytes that are not part of a parsed, complete command.
    pub(crate) fn has_partial_command(&self) -> bool {
        self.arguments_left_to_parse > 0 || self.parse_offset < self.receive_buffer.len()
    }

    /// Returns the memory that the buffers use, in bytes.
    pub(crate) fn memory_bytes(&self) -> usize {
        self.receive_buffer.capacity() + self.argument_ranges.capacity() * size_of::<Range<usize>>()
    }

    /// Iterates over the complete commands that have not been consumed yet.
    #[inline]
    pub(crate) fn commands(&self) -> impl Iterator<Item = RawCommand<'_>> {
        self.complete_commands.iter().map(|parts| RawCommand {
            receive_buffer: &self.receive_buffer,
            argument_ranges: &self.argument_ranges[parts.clone()],
        })
    }

    /// Removes the first `count` commands from the queue.
    pub(crate) fn consume_commands(&mut self, count: usize) {
        self.complete_commands.drain(..count);
    }

    /// Removes the first command and returns a copy of it. Copying ensures that a retained argument does not
    /// keep the whole buffer alive.
    pub(crate) fn pop_command(&mut self) -> Vec<Bytes> {
        let parts = &self.argument_ranges[self.complete_commands.pop_front().unwrap_or_default()];
        parts.iter().map(|part| Bytes::copy_from_slice(&self.receive_buffer[part.clone()])).collect()
    }

    fn parse_buffered_commands(&mut self, limits: CommandLimits) -> Result<(), String> {
        while self.complete_commands.len() < limits.read_ahead_commands_max
            && (self.arguments_left_to_parse > 0 || self.parse_first_line_of_command(limits)?)
            && self.parse_bulk_strings(limits)?
        {
            // Redis ignores empty commands.
            if self.args_in_complete_commands < self.argument_ranges.len() {
                self.complete_commands.push_back(self.args_in_complete_commands..self.argument_ranges.len());
                self.args_in_complete_commands = self.argument_ranges.len();
            }
        }
        Ok(())
    }

    /// Parses the first line of a command, which is either a RESP array header or a whole plain-text (inline)
    /// command. Returns `false` if the line is incomplete.
    fn parse_first_line_of_command(&mut self, limits: CommandLimits) -> Result<bool, String> {
        let Some((line, line_bytes)) = first_line(&self.receive_buffer[self.parse_offset..], limits)? else {
            return Ok(false);
        };
        if line.first() == Some(&b'*') {
            let count =
                parse_header_number(line).filter(|count| *count <= limits.arguments_per_command_max as i64);
            let count = count.ok_or("Protocol error: invalid multibulk length")?;
            (self.arguments_left_to_parse, self.partial_command_bytes) =
                (usize::try_from(count).unwrap_or(0), 0);
        } else {
            let line = self.parse_offset..self.parse_offset + line.len();
            let parts = split_inline_command(&mut self.receive_buffer, line)
                .ok_or("Protocol error: unbalanced quotes in request")?;
            if parts.len() > limits.arguments_per_command_max {
                return Err("Protocol error: too many arguments in inline request".to_owned());
            }
            self.argument_ranges.extend(parts);
        }
        self.parse_offset += line_bytes;
        Ok(true)
    }

    /// Parses the remaining bulk strings of the current command. Returns `false` if more input is needed.
    fn parse_bulk_strings(&mut self, limits: CommandLimits) -> Result<bool, String> {
        while self.arguments_left_to_parse > 0 {
            let Some((length, line_bytes)) =
                parse_bulk_header(&self.receive_buffer[self.parse_offset..], limits)?
            else {
                return Ok(false);
            };
            if self.partial_command_bytes.saturating_add(length) > limits.bytes_per_command_max {
                let bytes_max = limits.bytes_per_command_max;
                return Err(format!(
                    "Protocol error: invalid bulk length; a command may have at most {bytes_max} bytes"
                ));
            }
            let part = self.parse_offset + line_bytes..self.parse_offset + line_bytes + length;
            match self.receive_buffer.get(part.end..part.end + 2) {
                Some(b"\r\n") => {}
                Some(_) => {
                    return Err("Protocol error: a bulk string is longer than its declared length".to_owned());
                }
                None => return Ok(false),
            }
            (self.parse_offset, self.partial_command_bytes, self.arguments_left_to_parse) =
                (part.end + 2, self.partial_command_bytes + length, self.arguments_left_to_parse - 1);
            self.argument_ranges.push(part);
        }
        Ok(true)
    }
}

/// Parses the `$<length>` header of a bulk string. Returns the declared length of the string and the length
/// of the header, or `None` if the header is incomplete. An invalid length is returned as `usize::MAX`, so
/// that the caller rejects it as too large.
#[inline(always)]
fn parse_bulk_header(input: &[u8], limits: CommandLimits) -> Result<Option<(usize, usize)>, String> {
    let digit = |byte: u8| usize::from(byte - b'0');
    // Fast path for one- and two-digit lengths, which cover most command names, options and keys.
    Ok(Some(match *input {
        [b'$', ones @ b'0'..=b'9', b'\r', b'\n', ..] => (digit(ones), 4),
        [b'$', tens @ b'0'..=b'9', ones @ b'0'..=b'9', b'\r', b'\n', ..] => {
            (10 * digit(tens) + digit(ones), 5)
        }
        _ => {
            let Some((line, line_bytes)) = first_line(input, limits)? else { return Ok(None) };
            if line.first() != Some(&b'$') {
                let got = line.first().copied().unwrap_or(b' ').escape_ascii();
                return Err(format!("Protocol error: expected '$', got '{got}'"));
            }
            (
                parse_header_number(line)
                    .and_then(|length| usize::try_from(length).ok())
                    .unwrap_or(usize::MAX),
                line_bytes,
            )
        }
    }))
}

/// Returns the first line without its terminator, and the line's length including the terminator. Returns
/// `None` if the line is incomplete.
#[inline(always)]
fn first_line(input: &[u8], limits: CommandLimits) -> Result<Option<(&[u8], usize)>, String> {
    let bytes_max = LINE_BYTES_MAX.min(limits.bytes_per_command_max);
    let Some(end) = input.iter().take(bytes_max).position(|byte| *byte == b'\n') else {
        let is_too_long = input.len() >= bytes_max;
        return if is_too_long { Err("Protocol error: too big inline request".to_owned()) } else { Ok(None) };
    };
    let line = &input[..end];
    Ok(Some((line.strip_suffix(b"\r").unwrap_or(line), end + 1)))
}

/// Parses the integer that follows the type byte (`*` or `$`) of a header line.
fn parse_header_number(line: &[u8]) -> Option<i64> {
    let (sign, digits) = match line.get(1..)? {
        [b'-', digits @ ..] => (-1, digits),
        [b'+', digits @ ..] | digits => (1, digits),
    };
    let add = |number, digit: &u8| digit.is_ascii_digit().then(|| 10 * number + i64::from(digit - b'0'));
    (1..=LENGTH_HEADER_DIGITS_MAX)
        .contains(&digits.len())
        .then(|| Some(sign * digits.iter().try_fold(0, add)?))?
}

/// Splits an inline command at whitespace outside of single or double quotes, and returns the range of each
/// argument. Removes the quotes by rewriting the line in place. Returns `None` if a quote is not closed.
fn split_inline_command(input: &mut [u8], line: Range<usize>) -> Option<Vec<Range<usize>>> {
    let mut parts = Vec::new();
    let mut start = None;
    let mut end = line.start;
    let mut quote = None;
    for index in line {
        match (quote, input[index]) {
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

    const LIMITS: CommandLimits = CommandLimits {
        arguments_per_command_max: 9,
        bytes_per_command_max: 1_000,
        read_ahead_commands_max: 3,
    };

    fn encode_command(command: &[Vec<u8>]) -> Vec<u8> {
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
    fn parse_in_chunks(bytes: &[u8], piece: usize) -> (Vec<Vec<Bytes>>, Option<String>) {
        let mut reader = CommandReader::default();
        let mut commands = Vec::new();
        for piece in bytes.chunks(piece) {
            reader.receive_input(|input| input.extend_from_slice(piece));
            loop {
                match reader.parse_commands(LIMITS) {
                    Ok(true) => commands.push(reader.pop_command()),
                    Ok(false) => break,
                    Err(error) => return (commands, Some(error)),
                }
            }
        }
        (commands, None)
    }

    proptest! {
        #[test]
        fn parses_commands_with_any_chunk_size(
            commands in prop::collection::vec(
                prop::collection::vec(prop::collection::vec(any::<u8>(), 0..40), 1..9), 0..5),
            piece in 1..50_usize,
        ) {
            let bytes: Vec<u8> = commands.iter().flat_map(|command| encode_command(command)).collect();
            let (read, error) = parse_in_chunks(&bytes, piece);
            prop_assert_eq!(error, None);
            prop_assert!(read.iter().map(|command| command.iter().map(|part| part.to_vec()).collect::<Vec<_>>())
                .eq(commands));
        }

        #[test]
        fn fuzz_result_does_not_depend_on_chunk_size(
            bytes in prop::collection::vec(prop::sample::select(&b"*$-019\r\n \"'a\0\xff"[..]), 0..60),
            piece in 1..9_usize,
        ) {
            prop_assert_eq!(parse_in_chunks(&bytes, piece), parse_in_chunks(&bytes, 60));
        }
    }

    #[test]
    fn malformed_input_returns_redis_error_text() {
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
            let actual = parse_in_chunks(bytes, LINE_BYTES_MAX).1.unwrap_or_default();
            assert!(actual.contains(error) && actual.is_empty() == error.is_empty(), "{actual}");
        }
    }

    #[test]
    fn parses_inline_commands() {
        let (commands, error) =
            parse_in_chunks(b"\r\n  SET k \"two words\" ''\r\nGET k\n*0\r\n*-1\r\nPING\n", 4);
        let parts =
            |command: &[&'static str]| command.iter().map(|part| Bytes::from(*part)).collect::<Vec<_>>();
        assert_eq!(error, None);
        assert_eq!(commands, [parts(&["SET", "k", "two words", ""]), parts(&["GET", "k"]), parts(&["PING"])]);
    }

    #[test]
    fn idle_reader_frees_its_buffer() {
        let mut reader = CommandReader::default();
        reader.receive_input(|input| input.extend(b"PING\r\n*0\r\n\r\n"));
        assert!(reader.parse_commands(LIMITS).unwrap());
        reader.consume_commands(1);
        assert!(!reader.parse_commands(LIMITS).unwrap());
        reader.receive_input(|_| ());
        assert_eq!(reader.receive_buffer.capacity(), 0);
    }
}
