//! Redacts URL credentials in error messages.

/// Replaces the credentials in every URL and every `user:password@host` in `message` with `***`.
#[must_use]
pub fn hide_credentials(message: &str) -> String {
    let hide = |word: &str| {
        let (before, host) = word.rsplit_once('@')?;
        let scheme_end = before.find("://").map(|at| at + "://".len());
        let start = scheme_end.or_else(|| before.contains(':').then_some(0))?;
        Some(format!("{}***@{host}", &before[..start]))
    };
    let words = message.split_inclusive(|character: char| character.is_whitespace() || character == '"');
    words.map(|word| hide(word).unwrap_or_else(|| word.to_owned())).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_credentials_are_hidden() {
        for (message, expected) in [
            (r#"is "https://ada:p@ss@otel:4317": bad"#, r#"is "https://***@otel:4317": bad"#),
            ("redis://secret@cache and :secret@cache:6379", "redis://***@cache and ***@cache:6379"),
            ("principal: ada@example.com at http://host:1", "principal: ada@example.com at http://host:1"),
        ] {
            assert_eq!(hide_credentials(message), expected);
        }
    }
}
