//! Model-based tests that compare a store with a `BTreeMap`.

use std::collections::BTreeMap;

use proptest::prelude::*;
use proptest::test_runner::{Config, TestRunner};

use super::TestDisk;
use crate::store::{Batch, Tree};

#[derive(Clone, Debug)]
enum Step {
    Apply(Vec<(Tree, Vec<u8>, Option<Vec<u8>>)>),
    Reopen,
}

fn arb_tree() -> impl Strategy<Value = Tree> {
    prop_oneof![Just(Tree::Meta), Just(Tree::Records), Just(Tree::Raft)]
}

fn arb_key() -> impl Strategy<Value = Vec<u8>> {
    let suffix = proptest::collection::vec(prop_oneof![Just(0_u8), Just(1), Just(0xff)], 0..3);
    // The index stores keys of more than 18 bytes separately.
    (prop_oneof![Just(0), Just(17)], suffix).prop_map(|(length, suffix)| [vec![1; length], suffix].concat())
}

fn arb_value() -> impl Strategy<Value = Vec<u8>> {
    // Include lengths near the sizes at which the store splits values.
    let length = prop_oneof![4 => 0..20_usize, 1 => 16_000..17_000_usize, 1 => 32_000..70_000_usize];
    (any::<u8>(), length).prop_map(|(byte, length)| (0..length).map(|i| byte.wrapping_add(i as u8)).collect())
}

fn arb_step() -> impl Strategy<Value = Step> {
    let change = (arb_tree(), arb_key(), proptest::option::weighted(0.7, arb_value()));
    prop_oneof![
        8 => proptest::collection::vec(change, 0..8).prop_map(Step::Apply),
        1 => Just(Step::Reopen),
    ]
}

/// Applies random operation sequences to a store and to a `BTreeMap`, and compares all read results.
pub(super) fn matches_btree_map<D: TestDisk>(disk: impl Fn() -> D) {
    let mut runner = TestRunner::new(Config { cases: 16, failure_persistence: None, ..Config::default() });
    let histories = (proptest::collection::vec(arb_step(), 0..12), arb_key(), arb_key(), 0..9_usize);
    runner
        .run(&histories, |(steps, from, to, items_max)| {
            check_against_model(&disk(), steps, &from, &to, items_max);
            Ok(())
        })
        .unwrap();
}

fn check_against_model(disk: &dyn TestDisk, steps: Vec<Step>, from: &[u8], to: &[u8], items_max: usize) {
    let mut model = BTreeMap::new();
    let mut store = disk.open();
    for step in steps {
        match step {
            Step::Apply(changes) => {
                store.apply(Batch { changes: changes.clone() }).unwrap();
                for (tree, key, value) in changes {
                    match value {
                        Some(value) => model.insert((tree, key), value),
                        None => model.remove(&(tree, key)),
                    };
                }
            }
            Step::Reopen => {
                store.sync().unwrap();
                drop(store);
                store = disk.open();
            }
        }
    }
    for tree in [Tree::Records, Tree::Raft] {
        let tree_entries = || {
            model
                .iter()
                .filter(|((entry_tree, _), _)| *entry_tree == tree)
                .map(|((_, key), value)| (key, value))
        };
        let entry = |(key, value): (&Vec<u8>, &Vec<u8>)| (key.clone(), value.clone());
        let all: Vec<_> = tree_entries().map(entry).collect();
        assert_eq!(store.scan(tree, b"", &[0xff; 4], usize::MAX).unwrap(), all);
        let within = tree_entries().filter(|(key, _)| key.as_slice() >= from && key.as_slice() < to);
        let within: Vec<_> = within.take(items_max).map(entry).collect();
        assert_eq!(store.scan(tree, from, to, items_max).unwrap(), within);
        let last = tree_entries().rfind(|(key, _)| key.as_slice() < to).map(entry);
        assert_eq!(store.last_before(tree, to).unwrap(), last);
        assert_eq!(store.get(tree, to).unwrap(), model.get(&(tree, to.to_vec())).cloned());
    }
}
