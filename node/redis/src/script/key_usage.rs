//! Recognizes from its text a script that can use only `KEYS[1]`, so that commands on other keys need not wait for it.
//!
//! The check is conservative. A script reaches keys only through `redis.call` and `redis.pcall`, so every use of `redis`
//! must be a direct call with a literal command, and every use of `KEYS` must be such a call's key or a `local` for it.
//!
//! This module is pure: it uses no clock, randomness or I/O.

/// Longer scripts are rarely quick.
const SOURCE_BYTES_MAX: usize = 4 << 10;
/// `_G` reaches `redis` and `KEYS` without naming them. The others could hide that a run has exceeded a limit.
const EXCLUDED_NAMES: [&[u8]; 5] = [b"_G", b"KEYS", b"redis", b"pcall", b"xpcall"];

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Token<'a> {
    /// A name, a keyword, or the digits and letters of a number.
    Word(&'a [u8]),
    /// What is between the quotes, with its escape sequences.
    Text(&'a [u8]),
    Symbol(u8),
}

/// One call of a command on `KEYS[1]`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct KeyCall<'a> {
    pub(crate) command: &'a [u8],
    pub(crate) has_more_arguments: bool,
}

/// Returns all calls in the script, or `None` unless each of them has `KEYS[1]` as its first argument.
pub(crate) fn find_calls_on_first_key(source: &[u8]) -> Option<Vec<KeyCall<'_>>> {
    use Token::{Symbol, Text, Word};
    let tokens = tokenize(source)?;
    let mut calls = Vec::new();
    let mut alias = None;
    let mut rest = &tokens[..];
    loop {
        rest = match rest {
            [] => return Some(calls),
            [
                Word(b"redis"),
                Symbol(b'.'),
                Word(b"call" | b"pcall"),
                Symbol(b'('),
                Text(command),
                Symbol(b','),
                key @ ..,
            ] => {
                let rest = strip_first_key(key).or_else(|| key.strip_prefix(&[Word(alias?)]))?;
                let Some(Symbol(next @ (b',' | b')'))) = rest.first() else { return None };
                calls.push(KeyCall { command, has_more_arguments: *next == b',' });
                rest
            }
            [
                Word(b"redis"),
                Symbol(b'.'),
                Word(b"error_reply" | b"status_reply" | b"sha1hex"),
                rest @ ..,
            ] => rest,
            // Outside the variable's scope, its name must be no global string, such as `_VERSION`.
            [Word(b"local"), Word(name @ [b'a'..=b'z', ..]), Symbol(b'='), value @ ..]
                if alias.is_none() && value.first() == Some(&Word(b"KEYS")) =>
            {
                let earlier = &tokens[..tokens.len() - rest.len()];
                let rest = strip_first_key(value)?;
                let ends_statement = matches!(rest.first()?, Word(word) if !matches!(*word, b"and" | b"or"))
                    || rest[0] == Symbol(b';');
                if !ends_statement || earlier.contains(&Word(name)) || EXCLUDED_NAMES.contains(name) {
                    return None;
                }
                alias = Some(*name);
                rest
            }
            [Word(word), ..] if EXCLUDED_NAMES.contains(word) || alias == Some(word) => return None,
            [_, rest @ ..] => rest,
        };
    }
}

fn strip_first_key<'t, 'a>(tokens: &'t [Token<'a>]) -> Option<&'t [Token<'a>]> {
    tokens.strip_prefix(&[Token::Word(b"KEYS"), Token::Symbol(b'['), Token::Word(b"1"), Token::Symbol(b']')])
}

/// Returns `None` for an unfinished string, and for long brackets, which can be strings or comments.
fn tokenize(source: &[u8]) -> Option<Vec<Token<'_>>> {
    if source.len() > SOURCE_BYTES_MAX || source.starts_with(b"#") {
        return None;
    }
    let is_word_byte = |byte: u8| byte.is_ascii_alphanumeric() || byte == b'_';
    let mut tokens = Vec::with_capacity(source.len() / 3);
    let mut rest = source;
    loop {
        let length_while =
            |accepts: &dyn Fn(u8) -> bool| rest.iter().take_while(|byte| accepts(**byte)).count();
        let length = match rest {
            [] => return Some(tokens),
            [b'[', b'[' | b'=', ..] | [b'-', b'-', b'[', b'[' | b'=', ..] => return None,
            [b'-', b'-', ..] => length_while(&|byte| !matches!(byte, b'\n' | b'\r')),
            [quote @ (b'\'' | b'"'), text @ ..] => {
                let mut end = 0;
                while text.get(end)? != quote {
                    end += if text[end] == b'\\' { 2 } else { 1 };
                }
                tokens.push(Token::Text(&text[..end]));
                end + 2
            }
            [first, ..] if is_word_byte(*first) => {
                let length = length_while(&is_word_byte);
                tokens.push(Token::Word(&rest[..length]));
                length
            }
            [first, ..] => {
                tokens.extend((!first.is_ascii_whitespace()).then_some(Token::Symbol(*first)));
                1
            }
        };
        rest = &rest[length..];
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn commands(source: &str) -> Option<Vec<(&str, bool)>> {
        let calls = find_calls_on_first_key(source.as_bytes())?;
        Some(
            calls
                .iter()
                .map(|call| (std::str::from_utf8(call.command).unwrap(), call.has_more_arguments))
                .collect(),
        )
    }

    #[test]
    fn calls_on_the_first_key_are_listed() {
        for source in [
            "local hits = redis.call('INCR', KEYS[1]) redis.call('PEXPIRE', KEYS[1], 60000) return hits",
            "local key = KEYS[1] -- redis.call('DEL', other)\nredis.pcall(\"INCR\", key);\r\nredis . call('PEXPIRE', key, ARGV[1])",
            "redis.call('INCR', KEYS[1]) redis.call('PEXPIRE', KEYS[1], 1) return redis.error_reply('no \\'KEYS\\'')",
        ] {
            assert_eq!(commands(source), Some(vec![("INCR", false), ("PEXPIRE", true)]), "{source}");
        }
    }

    #[test]
    fn a_script_that_may_use_another_key_is_not_recognized() {
        for source in [
            "redis.call('GET', 'other')",
            "redis.call('GET', KEYS[2])",
            "redis.call('GET', KEYS[1] .. ':lock')",
            "redis.call(ARGV[1], KEYS[1])",
            "KEYS[1] = 'other' redis.call('GET', KEYS[1])",
            "local call = redis.call call('GET', 'other')",
            "_G['redis'].call('GET', 'other')",
            "local key = KEYS[1] .. ':lock' redis.call('GET', key)",
            "local key = KEYS[1] and 'other' redis.call('GET', key)",
            "local key = KEYS[1] key = 'other' redis.call('GET', key)",
            "local key = KEYS[1] for _, key in ipairs(ARGV) do redis.call('GET', key) end",
            "local key = 'other' do local key = KEYS[1] end redis.call('GET', key)",
            "do local _VERSION = KEYS[1] end redis.call('GET', _VERSION)",
            "--[[ ]] redis.call('GET', 'other')",
            "local quote = [[']] redis.call('GET', 'other') --'",
            "-- comment\rredis.call('GET', 'other')",
            "local text = '\\\\' redis.call('GET', 'other') --'",
        ] {
            assert_eq!(commands(source), None, "{source}");
        }
    }

    proptest! {
        #[test]
        fn fuzz_key_usage(source in r#"(redis\.call\(|KEYS\[1\]|local k =|[-\[\]'"\\,() k\n]){0,24}"#) {
            let calls = find_calls_on_first_key(source.as_bytes()).unwrap_or_default();
            prop_assert!(calls.len() <= source.matches("redis").count());
        }
    }
}
