//! Looks up items by name, and suggests similar names after a typo.

/// The minimum Jaro-Winkler similarity, from 0 to 1, for a name to be suggested.
const NEAR: f64 = 0.75;

/// The error for a name that matches no item.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("unknown {what} {name:?}; {}", offer(near, all))]
pub struct Unknown {
    /// The kind of item that was looked up, such as `scenario`.
    pub what: &'static str,
    /// The name that was not found.
    pub name: String,
    /// Up to three similar names, most similar first.
    pub near: Vec<String>,
    /// All names that would have matched an item.
    pub all: Vec<String>,
}

fn offer(near: &[String], all: &[String]) -> String {
    match near {
        [] => format!("expected one of: {}", all.join(", ")),
        near => format!("did you mean {}?", near.join(" or ")),
    }
}

/// Returns the candidate that is called `name`. `kind` describes the candidates in the error message.
///
/// # Errors
/// Returns [`UnknownName`] if no candidate has this name.
pub(crate) fn find_in<'a, T>(
    what: &'static str,
    name: &str,
    among: impl Iterator<Item = (&'a str, T)>,
) -> Result<T, Unknown> {
    let mut all = Vec::new();
    for (known, thing) in among {
        if known == name {
            return Ok(thing);
        }
        all.push(known.to_owned());
    }
    Err(Unknown { what, name: name.to_owned(), near: near(name, &all), all })
}

fn near(name: &str, all: &[String]) -> Vec<String> {
    let lower = name.to_lowercase();
    let mut scored: Vec<(f64, &String)> =
        all.iter().map(|known| (strsim::jaro_winkler(&lower, known), known)).collect();
    scored.retain(|(score, known)| *score >= NEAR || (lower.len() > 2 && known.contains(&lower)));
    scored.sort_by(|one, other| other.0.total_cmp(&one.0));
    scored.into_iter().take(3).map(|(_, known)| known.clone()).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn find(name: &str) -> Result<u8, Unknown> {
        find_in("thing", name, [("region-cut", 1), ("disk-full", 2)].into_iter())
    }

    #[test]
    fn near_names_are_offered() {
        assert_eq!(find("region-cut"), Ok(1));
        let said = |name| find(name).unwrap_err().to_string();
        assert_eq!(said("regoin-cut"), "unknown thing \"regoin-cut\"; did you mean region-cut?");
        assert_eq!(said("full"), "unknown thing \"full\"; did you mean disk-full?");
        assert_eq!(said("zzz"), "unknown thing \"zzz\"; expected one of: region-cut, disk-full");
    }
}
