//! A matcher for Lua 5.1 patterns (reference manual, section 5.4.1).
//!
//! Lua's own matcher cannot be interrupted, can backtrack exponentially, and can overflow the C stack. This
//! matcher returns the same results, but limits its running time and recursion depth.
//!
//! This module is pure: it uses no clock, randomness or I/O.

use std::ops::Range;

const CAPTURES_PER_PATTERN_MAX: usize = 32;
/// The maximum recursion depth of the matcher, as in Lua 5.2 and later.
const RECURSION_DEPTH_MAX: usize = 200;
const STEPS_PER_DEADLINE_CHECK: usize = 4_096;

/// The result of matching a Lua pattern: the text index at which the match ends, or `None` if there is no
/// match. `Err` contains the error message for the script.
type MatchResult = Result<Option<usize>, &'static str>;

#[derive(Clone)]
pub(super) enum Capture {
    /// A capture whose closing parenthesis has not been reached yet, with its start index.
    Unclosed(usize),
    PositionOnly(usize),
    Text(Range<usize>),
}

pub(super) struct PatternMatcher<'a> {
    text: &'a [u8],
    pattern: &'a [u8],
    is_anchored: bool,
    pub(super) captures: Vec<Capture>,
    recursion_depth: usize,
    steps_since_deadline_check: usize,
    has_time_left_callback: &'a dyn Fn() -> bool,
}

impl<'a> PatternMatcher<'a> {
    /// Creates a matcher for `pattern` in `text`. If `may_anchor` is false, a leading `^` is an ordinary
    /// character instead of an anchor, as in Lua's `string.gmatch`.
    pub(super) fn new(
        text: &'a [u8],
        pattern: &'a [u8],
        may_anchor: bool,
        has_time_left_callback: &'a dyn Fn() -> bool,
    ) -> Self {
        // Lua 5.1 treats a pattern as a C string, so it ends at the first zero byte.
        let pattern = &pattern[..memchr::memchr(0, pattern).unwrap_or(pattern.len())];
        let is_anchored = may_anchor && pattern.starts_with(b"^");
        let pattern = &pattern[usize::from(is_anchored)..];
        Self {
            text,
            pattern,
            is_anchored,
            captures: Vec::new(),
            recursion_depth: 0,
            steps_since_deadline_check: 0,
            has_time_left_callback,
        }
    }

    pub(super) fn is_anchored(&self) -> bool {
        self.is_anchored
    }

    /// Returns the first match that starts at index `from` or later.
    pub(super) fn find_match_from(&mut self, from: usize) -> Result<Option<Range<usize>>, &'static str> {
        let starts = (from..=self.text.len()).take(if self.is_anchored { 1 } else { usize::MAX });
        for start in starts {
            self.captures.clear();
            if let Some(end) = self.match_rest_recursively(start, 0)? {
                return Ok(Some(start..end));
            }
        }
        Ok(None)
    }

    /// Records that the matcher has done `steps` more units of work. After every `STEPS_PER_DEADLINE_CHECK`
    /// steps, checks the script's deadline and fails if it has passed.
    pub(super) fn count_steps_and_check_deadline(&mut self, steps: usize) -> Result<(), &'static str> {
        self.steps_since_deadline_check += steps;
        if self.steps_since_deadline_check >= STEPS_PER_DEADLINE_CHECK {
            self.steps_since_deadline_check = 0;
            if !(self.has_time_left_callback)() {
                return Err("the pattern takes too long to match");
            }
        }
        Ok(())
    }

    /// Matches the rest of the pattern in a recursive call. Fails if the recursion would become deeper than
    /// `RECURSION_DEPTH_MAX`.
    fn match_rest_recursively(&mut self, text_index: usize, pattern_index: usize) -> MatchResult {
        if self.recursion_depth == RECURSION_DEPTH_MAX {
            return Err("pattern too complex");
        }
        self.recursion_depth += 1;
        let end = self.match_rest_of_pattern(text_index, pattern_index);
        self.recursion_depth -= 1;
        end
    }

    /// Matches the pattern from `pattern_index` against the text from `text_index`, and returns the index at
    /// which the match ends.
    fn match_rest_of_pattern(&mut self, mut text_index: usize, mut pattern_index: usize) -> MatchResult {
        loop {
            self.count_steps_and_check_deadline(1)?;
            let advanced = match self.pattern[pattern_index..] {
                [] => return Ok(Some(text_index)),
                [b'$'] => return Ok((text_index == self.text.len()).then_some(text_index)),
                [b'(', b')', ..] => {
                    return self.open_capture(
                        Capture::PositionOnly(text_index),
                        text_index,
                        pattern_index + 2,
                    );
                }
                [b'(', ..] => {
                    return self.open_capture(Capture::Unclosed(text_index), text_index, pattern_index + 1);
                }
                [b')', ..] => return self.close_capture(text_index, pattern_index + 1),
                [b'%', b'b', open, close, ..] => self
                    .match_balanced_delimiters(text_index, open, close)?
                    .map(|end| (end, pattern_index + 4)),
                [b'%', b'b', ..] => return Err("unbalanced pattern"),
                [b'%', b'f', b'[', ..] => self
                    .match_character_set_boundary(text_index, pattern_index + 2)?
                    .map(|next| (text_index, next)),
                [b'%', b'f', ..] => return Err("missing '[' after '%f' in pattern"),
                [b'%', digit @ b'0'..=b'9', ..] => {
                    self.match_backreference(text_index, digit)?.map(|end| (end, pattern_index + 2))
                }
                _ => {
                    let class = self.parse_character_class(pattern_index)?;
                    let next = pattern_index + class.len();
                    match self.pattern.get(next) {
                        Some(b'*') => return self.match_greedy_repetition(text_index, class, 0, next + 1),
                        Some(b'+') => return self.match_greedy_repetition(text_index, class, 1, next + 1),
                        Some(b'-') => return self.match_lazy_repetition(text_index, class, next + 1),
                        Some(b'?') => {
                            if self.class_matches_at(class, text_index)?
                                && let Some(end) = self.match_rest_recursively(text_index + 1, next + 1)?
                            {
                                return Ok(Some(end));
                            }
                            Some((text_index, next + 1))
                        }
                        _ => self.class_matches_at(class, text_index)?.then_some((text_index + 1, next)),
                    }
                }
            };
            let Some(positions) = advanced else { return Ok(None) };
            (text_index, pattern_index) = positions;
        }
    }

    /// Returns the character class that starts at `pattern_index`.
    fn parse_character_class(&mut self, pattern_index: usize) -> Result<&'a [u8], &'static str> {
        let rest = &self.pattern[pattern_index..];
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
        self.count_steps_and_check_deadline(length)?;
        Ok(&rest[..length])
    }

    fn class_matches_at(&mut self, class: &[u8], text_index: usize) -> Result<bool, &'static str> {
        self.count_steps_and_check_deadline(class.len())?;
        Ok(self.text.get(text_index).is_some_and(|byte| is_in_character_class(class, *byte)))
    }

    fn match_greedy_repetition(
        &mut self,
        text_index: usize,
        class: &[u8],
        count_min: usize,
        pattern_index: usize,
    ) -> MatchResult {
        let mut end = text_index;
        while self.class_matches_at(class, end)? {
            end += 1;
        }
        for text_index in (text_index + count_min..=end).rev() {
            if let Some(end) = self.match_rest_recursively(text_index, pattern_index)? {
                return Ok(Some(end));
            }
        }
        Ok(None)
    }

    fn match_lazy_repetition(
        &mut self,
        mut text_index: usize,
        class: &[u8],
        pattern_index: usize,
    ) -> MatchResult {
        loop {
            let end = self.match_rest_recursively(text_index, pattern_index)?;
            if end.is_some() || !self.class_matches_at(class, text_index)? {
                return Ok(end);
            }
            text_index += 1;
        }
    }

    fn open_capture(&mut self, capture: Capture, text_index: usize, pattern_index: usize) -> MatchResult {
        if self.captures.len() == CAPTURES_PER_PATTERN_MAX {
            return Err("too many captures");
        }
        self.captures.push(capture);
        let end = self.match_rest_recursively(text_index, pattern_index)?;
        if end.is_none() {
            self.captures.pop();
        }
        Ok(end)
    }

    fn close_capture(&mut self, text_index: usize, pattern_index: usize) -> MatchResult {
        let start_of = |(index, capture): (usize, &Capture)| match capture {
            Capture::Unclosed(start) => Some((index, *start)),
            _ => None,
        };
        let (index, start) =
            self.captures.iter().enumerate().rev().find_map(start_of).ok_or("invalid pattern capture")?;
        self.captures[index] = Capture::Text(start..text_index);
        let end = self.match_rest_recursively(text_index, pattern_index)?;
        if end.is_none() {
            self.captures[index] = Capture::Unclosed(start);
        }
        Ok(end)
    }

    fn match_backreference(&mut self, text_index: usize, digit: u8) -> MatchResult {
        let range = match digit.checked_sub(b'1').and_then(|index| self.captures.get(usize::from(index))) {
            Some(Capture::Text(range)) => range.clone(),
            Some(Capture::PositionOnly(_)) => return Ok(None),
            Some(Capture::Unclosed(_)) | None => return Err("invalid capture index"),
        };
        self.count_steps_and_check_deadline(range.len())?;
        let end = text_index + range.len();
        Ok(self.text[text_index..].starts_with(&self.text[range]).then_some(end))
    }

    fn match_balanced_delimiters(&mut self, text_index: usize, open: u8, close: u8) -> MatchResult {
        if self.text.get(text_index) != Some(&open) {
            return Ok(None);
        }
        let mut depth = 1;
        for index in text_index + 1..self.text.len() {
            self.count_steps_and_check_deadline(1)?;
            let byte = self.text[index];
            depth += if byte == close { -1 } else { i32::from(byte == open) };
            if depth == 0 {
                return Ok(Some(index + 1));
            }
        }
        Ok(None)
    }

    /// Matches Lua's `%f[set]` pattern, which matches the boundary at which the text enters a character set.
    /// The byte at `text_index` must be in the set, and the previous byte must not. Bytes outside the text
    /// are treated as `\0`. On a match, returns the index in the pattern that follows `[set]`.
    fn match_character_set_boundary(&mut self, text_index: usize, pattern_index: usize) -> MatchResult {
        let set = self.parse_character_class(pattern_index)?;
        let is_in_set = |byte: Option<&u8>| is_in_character_class(set, byte.copied().unwrap_or(0));
        Ok((!is_in_set(self.text[..text_index].last()) && is_in_set(self.text.get(text_index)))
            .then_some(pattern_index + set.len()))
    }
}

fn is_in_character_class(class: &[u8], byte: u8) -> bool {
    match class {
        [b'.'] => true,
        [b'%', name] => is_in_named_class(*name, byte),
        [b'[', b'^', members @ .., b']'] => !is_in_bracket_set(members, byte),
        [b'[', members @ .., b']'] => is_in_bracket_set(members, byte),
        _ => class == [byte],
    }
}

fn is_in_bracket_set(mut members: &[u8], byte: u8) -> bool {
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

/// Returns whether `byte` is in a predefined Lua character class, such as `%d` for digits. `name` is the
/// letter after the `%`, and an uppercase letter negates the class. The classes follow `<ctype.h>` in the C
/// locale.
fn is_in_named_class(name: u8, byte: u8) -> bool {
    let is_member = match name.to_ascii_lowercase() {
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
    is_member == name.is_ascii_lowercase()
}
