//! Escapes and truncates text for HTML.

use std::fmt;

/// Displays a string escaped for HTML content and quoted attributes. Newlines and tabs become spaces. Other
/// control characters, which XML forbids, become U+FFFD.
pub(super) struct HtmlEscaped<'a>(pub(super) &'a str);

impl fmt::Display for HtmlEscaped<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for character in self.0.chars() {
            match character {
                '&' => f.write_str("&amp;")?,
                '<' => f.write_str("&lt;")?,
                '>' => f.write_str("&gt;")?,
                '"' => f.write_str("&quot;")?,
                '\'' => f.write_str("&#39;")?,
                '\n' | '\t' => f.write_str(" ")?,
                character if character.is_control() => f.write_str("\u{fffd}")?,
                '\u{fffe}' | '\u{ffff}' => f.write_str("\u{fffd}")?,
                character => fmt::Write::write_char(f, character)?,
            }
        }
        Ok(())
    }
}

/// Truncates `text` to at most `chars_max` characters. A truncated text ends with an ellipsis.
pub(super) fn truncate_with_ellipsis(text: &str, chars_max: usize) -> String {
    if text.chars().count() <= chars_max {
        return text.to_owned();
    }
    let mut short: String = text.chars().take(chars_max.saturating_sub(1)).collect();
    short.push('…');
    short
}

#[cfg(test)]
mod tests {
    use super::{HtmlEscaped, truncate_with_ellipsis};

    #[test]
    fn escapes_markup_and_control_characters() {
        let text = HtmlEscaped("<a href=\"x\" b='y'>&\u{1}\u{7f}é\n").to_string();
        assert_eq!(text, "&lt;a href=&quot;x&quot; b=&#39;y&#39;&gt;&amp;\u{fffd}\u{fffd}é ");
    }

    #[test]
    fn truncates_at_character_boundary() {
        assert_eq!(truncate_with_ellipsis("äöüß", 4), "äöüß");
        assert_eq!(truncate_with_ellipsis("äöüßx", 4), "äöü…");
    }
}
