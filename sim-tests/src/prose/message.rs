//! Replaces the node numbers in a message with node names.

use std::ops::Range;

use super::ClusterNames;
use crate::internal::plan::NodeId;

/// Returns `message` with each reference such as `node 3` replaced by that node's name.
///
/// The invariant checks write violations with node numbers, so call this before showing a violation to a
/// person.
#[must_use]
pub fn substitute_node_names(message: &str, names: &ClusterNames) -> String {
    let mut output = String::new();
    let mut rest = message;
    while let Some((range, node)) = find_node_reference(rest) {
        output.push_str(&rest[..range.start]);
        output.push_str(&names.node_name(node));
        rest = &rest[range.end..];
    }
    output + rest
}

/// Returns the byte range and ID of the first node reference in `text`. Matches whole words only, so `node
/// 12` is not a reference to `node 1`.
fn find_node_reference(text: &str) -> Option<(Range<usize>, NodeId)> {
    text.match_indices("node ").find_map(|(start, word)| {
        let after = &text[start + word.len()..];
        let digits = after.find(|letter: char| !letter.is_ascii_digit()).unwrap_or(after.len());
        let number = after[..digits].parse().ok()?;
        let is_word_boundary = |adjacent: Option<char>| !adjacent.is_some_and(char::is_alphanumeric);
        let is_whole_word = is_word_boundary(text[..start].chars().next_back())
            && is_word_boundary(after[digits..].chars().next());
        is_whole_word.then_some((start..start + word.len() + digits, NodeId(number)))
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::internal::plan::{SimulationDetailLevel, generate_simulation_plan};

    fn substitute_in(message: &str) -> String {
        let mut shape = generate_simulation_plan(1, SimulationDetailLevel::Core).shape;
        shape.regions.truncate(1);
        shape.regions[0].name = "eu".into();
        shape.regions[0].initial_node_count = 13;
        substitute_node_names(message, &ClusterNames::new(&shape))
    }

    #[test]
    fn replaces_numbers_of_initial_nodes_with_names() {
        assert_eq!(
            substitute_in("node 0 and node 3 differ in partition 0"),
            "eu-1 and eu-4 differ in partition 0"
        );
        assert_eq!(substitute_in("node 12: gone (node 1)"), "eu-13: gone (eu-2)");
    }

    #[test]
    fn keeps_number_of_node_added_by_fault() {
        assert_eq!(substitute_in("node 13 has no link to node 2"), "node 13 has no link to eu-3");
    }

    #[test]
    fn leaves_other_text_unchanged() {
        for same in ["no node holds 3 records", "node 70000", "node 3rd", "anode 3", "a node ", "seven nodes"]
        {
            assert_eq!(substitute_in(same), same);
        }
    }
}
