//! I20: a malformed or forged log entry is rejected and never forwarded.

use super::Invariant;
use crate::oracle::Oracle;
use crate::record::Happening;

/// Checks that no node accepts or forwards an invalid log entry. The simulation marks the entries that it
/// injects, and reports where they reappear.
pub(crate) struct Poison;

impl Invariant for Poison {
    fn id(&self) -> &'static str {
        "I20"
    }

    fn check(&mut self, _: u64, happening: &Happening, _: &Oracle) -> Result<(), String> {
        match happening {
            Happening::PoisonSpread { node } => {
                Err(format!("{node} accepted or forwarded an invalid log entry"))
            }
            _ => Ok(()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::super::testing::{N, Run};
    use super::*;

    #[test]
    fn poison_is_refused_and_does_not_spread() {
        assert_eq!(Run::new(Poison).tell(Happening::PoisonRefused { node: N[0] }), Ok(()));
        assert!(Run::new(Poison).tell(Happening::PoisonSpread { node: N[0] }).is_err());
    }
}
