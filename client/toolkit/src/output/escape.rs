//! Escapes untrusted text so that it is safe to print on a terminal.

use std::borrow::Cow;

/// Escapes control characters, line breaks and bidirectional overrides, so that `text` stays on one line and
/// cannot control the terminal. Leaves everything else unchanged, including quotes and backslashes, so that
/// printed JSON can be copied.
pub fn escape_for_terminal(text: &str) -> Cow<'_, str> {
    if !text.contains(needs_escaping) {
        return Cow::Borrowed(text);
    }
    let mut escaped = String::with_capacity(text.len());
    for character in text.chars() {
        if needs_escaping(character) {
            escaped.extend(character.escape_debug());
        } else {
            escaped.push(character);
        }
    }
    Cow::Owned(escaped)
}

/// Returns whether `character` could disrupt terminal output: a control character (C0, DEL, C1), a Unicode
/// line or paragraph separator, or a character that changes the direction of the following text. Zero-width
/// joiners and direction marks are allowed, because names in many languages need them.
fn needs_escaping(character: char) -> bool {
    character.is_control()
        || matches!(character, '\u{2028}' | '\u{2029}' | '\u{202a}'..='\u{202e}' | '\u{2066}'..='\u{2069}')
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn escapes_control_and_bidi_characters() {
        assert_eq!(escape_for_terminal("a\u{1b}[2J\r\n\tb\0\u{7f}"), r"a\u{1b}[2J\r\n\tb\0\u{7f}");
        assert_eq!(
            escape_for_terminal("\u{9b}31m\u{202e}txt.exe\u{2069}\u{2028}"),
            r"\u{9b}31m\u{202e}txt.exe\u{2069}\u{2028}"
        );
    }

    #[test]
    fn leaves_ordinary_text_unchanged() {
        for text in
            [r#"{"tea":2,"a":"\ud83d"}"#, "Ada's café", "👩\u{200d}💻", "می\u{200c}خواهم", "e\u{301}", ""]
        {
            assert_eq!(escape_for_terminal(text), text);
        }
    }
}
