//! PURE. Reads commands: arrays of bulk strings, or a line that somebody has typed.

use std::collections::VecDeque;
use std::ops::Range;

use bytes::Bytes;

/// A line that is longer is no command.
const LINE_BYTES_MAX: usize = 64 << 10;
/// A longer number is no length. Without this bound, leading zeros could fill the buffer.
const DIGITS_MAX: usize = 18;
/// Room for so many parts is kept while a connection waits.
const PARTS_KEPT: usize = 128;
const RECEIVE_BYTES: usize = 12 << 10;

/// What one command may have.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Limits {
    /// Its parts, the name included.
    pub(crate) parts_max: usize,
    /// All parts together, in bytes.
    pub(crate) bytes_max: usize,
    /// How many commands are read ahead under these limits.
    pub(crate) commands_max: usize,
}

/// What was received and not yet carried out. The bytes may come in any pieces.
#[derive(Debug, Default)]
pub(crate) struct Reader {
    input: Vec<u8>,
    /// How much of it was read.
    at: usize,
    /// Places in `input`.
    parts: Vec<Range<usize>>,
    /// The whole commands, as places in `parts`.
    commands: VecDeque<Range<usize>>,
    /// Of the command after these: where in `parts` it begins, how many parts it lacks, and the length of the others.
    first_part: usize,
    parts_left: usize,
    bytes: usize,
    /// What is wrong behind the whole commands.
    error: Option<String>,
}

/// The name and the arguments of a command, in the receive buffer.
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
    /// Lets `receive` append what has come, once no whole command is left. A connection that waits between commands keeps
    /// no buffer, so those at work use the same few, which stay in the CPU's cache.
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

    /// Reads further commands unless some are left. False: there is none until more bytes have come.
    ///
    /// # Errors
    /// What comes is no command, or passes a limit; the text is the one that Redis has for it. Nothing after it can be
    /// understood.
    pub(crate) fn fill(&mut self, limits: Limits) -> Result<bool, String> {
        if self.commands.is_empty() && self.error.is_none() {
            self.parts.drain(..std::mem::take(&mut self.first_part));
            self.error = self.read(limits).err();
        }
        if self.commands.is_empty() { self.error.clone().map_or(Ok(false), Err) } else { Ok(true) }
    }

    /// The memory that it holds.
    pub(crate) fn bytes(&self) -> usize {
        self.input.capacity() + self.parts.capacity() * size_of::<Range<usize>>()
    }

    /// The commands that are left.
    #[inline]
    pub(crate) fn commands(&self) -> impl Iterator<Item = Parts<'_>> {
        self.commands.iter().map(|parts| Parts { input: &self.input, ranges: &self.parts[parts.clone()] })
    }

    /// The first commands are done.
    pub(crate) fn skip(&mut self, commands: usize) {
        self.commands.drain(..commands);
    }

    /// Takes a copy of the first command, so that what is kept of it does not hold the whole buffer.
    pub(crate) fn take(&mut self) -> Vec<Bytes> {
        let parts = &self.parts[self.commands.pop_front().unwrap_or_default()];
        parts.iter().map(|part| Bytes::copy_from_slice(&self.input[part.clone()])).collect()
    }

    fn read(&mut self, limits: Limits) -> Result<(), String> {
        while self.commands.len() < limits.commands_max
            && (self.parts_left > 0 || self.begin_command(limits)?)
            && self.read_parts(limits)?
        {
            // Redis takes an empty command for none.
            if self.first_part < self.parts.len() {
                self.commands.push_back(self.first_part..self.parts.len());
                self.first_part = self.parts.len();
            }
        }
        Ok(())
    }

    /// Reads the number of parts, or a whole command that was typed. False if the line has not arrived.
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

    /// False if some parts of the command have not arrived.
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

/// The length that the line before a part tells, and the length of that line. What is no length is too long.
#[inline(always)]
fn part_length(input: &[u8]) -> Result<Option<(usize, usize)>, String> {
    let digit = |byte: u8| usize::from(byte - b'0');
    // Names, options and keys are short.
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

/// A line without its end, and its length with it.
#[inline(always)]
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
    let (sign, digits) = match line.get(1..)? {
        [b'-', digits @ ..] => (-1, digits),
        [b'+', digits @ ..] | digits => (1, digits),
    };
    let add = |number, digit: &u8| digit.is_ascii_digit().then(|| 10 * number + i64::from(digit - b'0'));
    (1..=DIGITS_MAX).contains(&digits.len()).then(|| Some(sign * digits.iter().try_fold(0, add)?))?
}

/// The parts of a line that somebody has typed, with `"…"` and `'…'` around those that have spaces. None if a quote is
/// not closed. The parts are moved to the front of the line, without their quotes.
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

    /// All commands of some bytes that come in pieces, and what was wrong in the end.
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
