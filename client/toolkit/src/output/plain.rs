//! Text that users and applications wrote, as a terminal may show it.

use std::borrow::Cow;

/// The text on one line that draws nothing: control characters, line breaks included, are shown
/// as escapes, and so is what turns the direction of the text around it. All else stays as it is,
/// quotes and backslashes too, so that JSON can be copied.
pub fn plain(text: &str) -> Cow<'_, str> {
    if !text.contains(is_drawing) {
        return Cow::Borrowed(text);
    }
    let mut shown = String::with_capacity(text.len());
    for character in text.chars() {
        if is_drawing(character) {
            shown.extend(character.escape_debug());
        } else {
            shown.push(character);
        }
    }
    Cow::Owned(shown)
}

/// Controls (C0, DEL, C1), line and paragraph separators, embeddings, overrides and isolates. Joiners
/// and direction marks stay: names in many languages need them.
fn is_drawing(character: char) -> bool {
    character.is_control()
        || matches!(character, '\u{2028}' | '\u{2029}' | '\u{202a}'..='\u{202e}' | '\u{2066}'..='\u{2069}')
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_draws_is_shown_as_escapes() {
        assert_eq!(plain("a\u{1b}[2J\r\n\tb\0\u{7f}"), r"a\u{1b}[2J\r\n\tb\0\u{7f}");
        assert_eq!(
            plain("\u{9b}31m\u{202e}txt.exe\u{2069}\u{2028}"),
            r"\u{9b}31m\u{202e}txt.exe\u{2069}\u{2028}"
        );
    }

    #[test]
    fn all_else_stays_as_it_is() {
        for text in
            [r#"{"tea":2,"a":"\ud83d"}"#, "Ada's café", "👩\u{200d}💻", "می\u{200c}خواهم", "e\u{301}", ""]
        {
            assert_eq!(plain(text), text);
        }
    }
}
