//! Looks up items by name, and suggests similar names after a typo.

/// How similar a valid name must be to a mistyped name to be suggested, as a Jaro-Winkler score from 0 to 1.
const SUGGESTION_SIMILARITY_MIN: f64 = 0.75;

/// The error for a failed lookup by name, such as of a mistyped scenario name.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("unknown {item_kind} {name:?}; {}", format_hint(suggestions, valid_names))]
pub struct UnknownNameError {
    /// The kind of item that was looked up, such as `scenario`.
    pub item_kind: &'static str,
    /// The name that was not found.
    pub name: String,
    /// Up to three valid names that resemble the unknown name, most similar first.
    pub suggestions: Vec<String>,
    /// All names that the lookup accepts.
    pub valid_names: Vec<String>,
}

fn format_hint(suggestions: &[String], valid_names: &[String]) -> String {
    match suggestions {
        [] => format!("expected one of: {}", valid_names.join(", ")),
        suggestions => format!("did you mean {}?", suggestions.join(" or ")),
    }
}

/// Returns the candidate that is called `name`. `kind` describes the candidates in the error message.
///
/// # Errors
/// Returns [`UnknownNameError`] if no candidate has this name.
pub(crate) fn find_by_name<'a, T>(
    item_kind: &'static str,
    name: &str,
    candidates: impl Iterator<Item = (&'a str, T)>,
) -> Result<T, UnknownNameError> {
    let mut valid_names = Vec::new();
    for (candidate_name, item) in candidates {
        if candidate_name == name {
            return Ok(item);
        }
        valid_names.push(candidate_name.to_owned());
    }
    Err(UnknownNameError {
        item_kind,
        name: name.to_owned(),
        suggestions: similar_names(name, &valid_names),
        valid_names,
    })
}

fn similar_names(name: &str, valid_names: &[String]) -> Vec<String> {
    let lowercase_name = name.to_lowercase();
    let mut scored: Vec<(f64, &String)> =
        valid_names.iter().map(|known| (strsim::jaro_winkler(&lowercase_name, known), known)).collect();
    scored.retain(|(score, known)| {
        *score >= SUGGESTION_SIMILARITY_MIN || (lowercase_name.len() > 2 && known.contains(&lowercase_name))
    });
    scored.sort_by(|left, right| right.0.total_cmp(&left.0));
    scored.into_iter().take(3).map(|(_, known)| known.clone()).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn find_example(name: &str) -> Result<u8, UnknownNameError> {
        find_by_name("thing", name, [("region-cut", 1), ("disk-full", 2)].into_iter())
    }

    #[test]
    fn suggests_similar_names() {
        assert_eq!(find_example("region-cut"), Ok(1));
        let error_message = |name| find_example(name).unwrap_err().to_string();
        assert_eq!(error_message("regoin-cut"), "unknown thing \"regoin-cut\"; did you mean region-cut?");
        assert_eq!(error_message("full"), "unknown thing \"full\"; did you mean disk-full?");
        assert_eq!(error_message("zzz"), "unknown thing \"zzz\"; expected one of: region-cut, disk-full");
    }
}
