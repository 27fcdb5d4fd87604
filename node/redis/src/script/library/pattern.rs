//! A matcher for Lua 5.1 patterns (reference manual, section 5.4.1).
//!
//! Lua's own matcher cannot be interrupted, can backtrack exponentially, and can overflow the C stack. This
//! matcher returns the same results, but limits its running time and recursion depth.
//!
//! This module is pure: it uses no clock, randomness or I/O.

use std::ops::Range;

const CAPTURES_MAX: usize = 32;
/// The maximum recursion depth of the matcher, as in Lua 5.2 and later.
const DEPTH_MAX: usize = 200;
const STEPS_PER_CHECK: usize = 4_096;

/// The index at which a match ends, or `None` if there is no match. The error is Lua's error message.
type Matched = Result<Option<usize>, &'static str>;

#[derive(Clone)]
pub(super) enum Capture {
    /// A capture whose closing parenthesis has not been reached yet, with its start index.
    Open(usize),
    Position(usize),
    Text(Range<usize>),
}

pub(super) struct Matcher<'a> {
    text: &'a [u8],
    pattern: &'a [u8],
    is_anchored: bool,
    pub(super) captures: Vec<Capture>,
    depth: usize,
    steps: usize,
    has_time: &'a dyn Fn() -> bool,
}

impl<'a> Matcher<'a> {
    /// Creates a matcher. If `may_anchor` is false, a leading `^` is an ordinary character, as in `gmatch`.
    pub(super) fn new(
        text: &'a [u8],
        pattern: &'a [u8],
        may_anchor: bool,
        has_time: &'a dyn Fn() -> bool,
    ) -> Self {
        // Lua 5.1 treats a pattern as a C string, so it ends at the first zero byte.
        let pattern = &pattern[..memchr::memchr(0, pattern).unwrap_or(pattern.len())];
        let is_anchored = may_anchor && pattern.starts_with(b"^");
        let pattern = &pattern[usize::from(is_anchored)..];
        Self { text, pattern, is_anchored, captures: Vec::new(), depth: 0, steps: 0, has_time }
    }

    pub(super) fn is_anchored(&self) -> bool {
        self.is_anchored
    }

    /// Returns the first match that starts at index `from` or later.
    pub(super) fn search(&mut self, from: usize) -> Result<Option<Range<usize>>, &'static str> {
        let starts = (from..=self.text.len()).take(if self.is_anchored { 1 } else { usize::MAX });
        for start in starts {
            self.captures.clear();
            if let Some(end) = self.nested(start, 0)? {
                return Ok(Some(start..end));
            }
        }
        Ok(None)
    }

    /// Counts matching steps, and periodically fails if the script has run out of time.
    pub(super) fn spend(&mut self, steps: usize) -> Result<(), &'static str> {
        self.steps += steps;
        if self.steps >= STEPS_PER_CHECK {
            self.steps = 0;
            if !(self.has_time)() {
                return Err("the pattern takes too long to match");
            }
        }
        Ok(())
    }

    /// Calls `match_rest` one recursion level deeper, and fails beyond `DEPTH_MAX`.
    fn nested(&mut self, at: usize, item: usize) -> Matched {
        if self.depth == DEPTH_MAX {
            return Err("pattern too complex");
        }
        self.depth += 1;
        let end = self.match_rest(at, item);
        self.depth -= 1;
        end
    }

    /// Matches the pattern from `pattern_index` against the text from `text_index`, and returns the index at
    /// which the match ends.
    fn match_rest(&mut self, mut at: usize, mut item: usize) -> Matched {
        loop {
            self.spend(1)?;
            let advanced = match self.pattern[item..] {
                [] => return Ok(Some(at)),
                [b'$'] => return Ok((at == self.text.len()).then_some(at)),
                [b'(', b')', ..] => return self.open_capture(Capture::Position(at), at, item + 2),
                [b'(', ..] => return self.open_capture(Capture::Open(at), at, item + 1),
                [b')', ..] => return self.close_capture(at, item + 1),
                [b'%', b'b', open, close, ..] => self.balanced(at, open, close)?.map(|end| (end, item + 4)),
                [b'%', b'b', ..] => return Err("unbalanced pattern"),
                [b'%', b'f', b'[', ..] => self.frontier(at, item + 2)?.map(|next| (at, next)),
                [b'%', b'f', ..] => return Err("missing '[' after '%f' in pattern"),
                [b'%', digit @ b'0'..=b'9', ..] => {
                    self.repeated_capture(at, digit)?.map(|end| (end, item + 2))
                }
                _ => {
                    let class = self.class(item)?;
                    let next = item + class.len();
                    match self.pattern.get(next) {
                        Some(b'*') => return self.longest(at, class, 0, next + 1),
                        Some(b'+') => return self.longest(at, class, 1, next + 1),
                        Some(b'-') => return self.shortest(at, class, next + 1),
                        Some(b'?') => {
                            if self.accepts(class, at)?
                                && let Some(end) = self.nested(at + 1, next + 1)?
                            {
                                return Ok(Some(end));
                            }
                            Some((at, next + 1))
                        }
                        _ => self.accepts(class, at)?.then_some((at + 1, next)),
                    }
                }
            };
            let Some(positions) = advanced else { return Ok(None) };
            (at, item) = positions;
        }
    }

    /// Returns the character class that starts at `pattern_index`.
    fn class(&mut self, item: usize) -> Result<&'a [u8], &'static str> {
        let rest = &self.pattern[item..];
        let length = match rest {
            [b'%'] => return Err("malformed pattern (ends with '%')"),
            [b'%', ..] => 2,
            [b'[', ..] => {
                let mut index = if rest.get(1) == Some(&b'^') { 2 } else { 1 };
                // The first member may be `]`.
                loop {
                    let member = rest.get(index).ok_or("malformed pattern (missing ']')")?;
                    index += if *member == b'%' { 2 } else { 1 };
                    if rest.get(index) == Some(&b']') {
                        break index + 1;
                    }
                }
            }
            _ => 1,
        };
        self.spend(length)?;
        Ok(&rest[..length])
    }

    fn accepts(&mut self, class: &[u8], at: usize) -> Result<bool, &'static str> {
        self.spend(class.len())?;
        Ok(self.text.get(at).is_some_and(|byte| is_in_class(class, *byte)))
    }

    fn longest(&mut self, at: usize, class: &[u8], count_min: usize, item: usize) -> Matched {
        let mut end = at;
        while self.accepts(class, end)? {
            end += 1;
        }
        for at in (at + count_min..=end).rev() {
            if let Some(end) = self.nested(at, item)? {
                return Ok(Some(end));
            }
        }
        Ok(None)
    }

    fn shortest(&mut self, mut at: usize, class: &[u8], item: usize) -> Matched {
        loop {
            let end = self.nested(at, item)?;
            if end.is_some() || !self.accepts(class, at)? {
                return Ok(end);
            }
            at += 1;
        }
    }

    fn open_capture(&mut self, capture: Capture, at: usize, item: usize) -> Matched {
        if self.captures.len() == CAPTURES_MAX {
            return Err("too many captures");
        }
        self.captures.push(capture);
        let end = self.nested(at, item)?;
        if end.is_none() {
            self.captures.pop();
        }
        Ok(end)
    }

    fn close_capture(&mut self, at: usize, item: usize) -> Matched {
        let start_of = |(index, capture): (usize, &Capture)| match capture {
            Capture::Open(start) => Some((index, *start)),
            _ => None,
        };
        let (index, start) =
            self.captures.iter().enumerate().rev().find_map(start_of).ok_or("invalid pattern capture")?;
        self.captures[index] = Capture::Text(start..at);
        let end = self.nested(at, item)?;
        if end.is_none() {
            self.captures[index] = Capture::Open(start);
        }
        Ok(end)
    }

    fn repeated_capture(&mut self, at: usize, digit: u8) -> Matched {
        let range = match digit.checked_sub(b'1').and_then(|index| self.captures.get(usize::from(index))) {
            Some(Capture::Text(range)) => range.clone(),
            Some(Capture::Position(_)) => return Ok(None),
            Some(Capture::Open(_)) | None => return Err("invalid capture index"),
        };
        self.spend(range.len())?;
        let end = at + range.len();
        Ok(self.text[at..].starts_with(&self.text[range]).then_some(end))
    }

    fn balanced(&mut self, at: usize, open: u8, close: u8) -> Matched {
        if self.text.get(at) != Some(&open) {
            return Ok(None);
        }
        let mut depth = 1;
        for index in at + 1..self.text.len() {
            self.spend(1)?;
            let byte = self.text[index];
            depth += if byte == close { -1 } else { i32::from(byte == open) };
            if depth == 0 {
                return Ok(Some(index + 1));
            }
        }
        Ok(None)
    }

    /// Matches a `%f[set]` frontier: the byte at `text_index` is in the set, and the previous byte is not.
    /// Both ends of the text count as zero bytes. Returns the pattern index after the set.
    fn frontier(&mut self, at: usize, item: usize) -> Matched {
        let set = self.class(item)?;
        let is_in_set = |byte: Option<&u8>| is_in_class(set, byte.copied().unwrap_or(0));
        Ok((!is_in_set(self.text[..at].last()) && is_in_set(self.text.get(at))).then_some(item + set.len()))
    }
}

fn is_in_class(class: &[u8], byte: u8) -> bool {
    match class {
        [b'.'] => true,
        [b'%', name] => is_in_named_class(*name, byte),
        [b'[', b'^', members @ .., b']'] => !is_in_set(members, byte),
        [b'[', members @ .., b']'] => is_in_set(members, byte),
        _ => class == [byte],
    }
}

fn is_in_set(mut members: &[u8], byte: u8) -> bool {
    loop {
        let (is_member, rest) = match members {
            [] => return false,
            [b'%', name, rest @ ..] => (is_in_named_class(*name, byte), rest),
            // A preceding range has consumed the `%` that escaped this one. Lua then reads the closing
            // bracket as the escaped character.
            [b'%'] => return byte == b']',
            [first, b'-', last, rest @ ..] => ((*first..=*last).contains(&byte), rest),
            [member, rest @ ..] => (*member == byte, rest),
        };
        if is_member {
            return true;
        }
        members = rest;
    }
}

/// Returns whether `byte` is in the class `%name`, as `<ctype.h>` defines it for the C locale. An uppercase
/// name negates the class.
fn is_in_named_class(name: u8, byte: u8) -> bool {
    let is_in = match name.to_ascii_lowercase() {
        b'a' => byte.is_ascii_alphabetic(),
        b'c' => byte.is_ascii_control(),
        b'd' => byte.is_ascii_digit(),
        b'l' => byte.is_ascii_lowercase(),
        b'p' => byte.is_ascii_punctuation(),
        b's' => matches!(byte, b' ' | b'\t'..=b'\r'),
        b'u' => byte.is_ascii_uppercase(),
        b'w' => byte.is_ascii_alphanumeric(),
        b'x' => byte.is_ascii_hexdigit(),
        b'z' => byte == 0,
        _ => return name == byte,
    };
    is_in == name.is_ascii_lowercase()
}
