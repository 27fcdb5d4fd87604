//! The sorted-set commands that name their members, such as `ZADD` and `ZSCORE`.
//!
//! This module is pure: it uses no clock, randomness or I/O.

use bytes::Bytes;

use super::arguments::parse_score;
use super::{Args, KeyCommandResult};
use crate::error::{SYNTAX_ERROR, fail_with_reply};
use crate::keyspace::{MemberScope, ScoredMembers, Transaction};
use crate::protocol::Reply;

const ZADD_OPTIONS: [&str; 6] = ["NX", "XX", "GT", "LT", "CH", "INCR"];

/// Returns which of [`ZADD_OPTIONS`] are set, and the scores and members that follow them.
fn split_zadd_options(args: Args<'_>) -> ([bool; 6], Args<'_>) {
    let mut flags = [false; 6];
    let mut rest = &args[2..];
    while let [word, tail @ ..] = rest
        && let Some(index) = ZADD_OPTIONS.iter().position(|name| word.eq_ignore_ascii_case(name.as_bytes()))
    {
        flags[index] = true;
        rest = tail;
    }
    (flags, rest)
}

pub(super) fn added_members(args: Args<'_>) -> MemberScope<'_> {
    MemberScope::Members(split_zadd_options(args).1.iter().copied().skip(1).step_by(2).collect())
}

/// Runs `ZADD` or `ZINCRBY`.
pub(super) fn zadd<'t>(keys: &'t mut Transaction<'_>, args: Args<'_>) -> KeyCommandResult<'t> {
    let ([nx, xx, gt, lt, counts_updates, has_incr_option], rest) = split_zadd_options(args);
    let increments = has_incr_option || args[0].eq_ignore_ascii_case(b"zincrby");
    let (pairs @ [_, ..], []) = rest.as_chunks::<2>() else { return fail_with_reply(SYNTAX_ERROR) };
    if nx && xx {
        return fail_with_reply("ERR XX and NX options at the same time are not compatible");
    }
    if nx && (gt || lt) || gt && lt {
        return fail_with_reply("ERR GT, LT, and/or NX options at the same time are not compatible");
    }
    if increments && pairs.len() > 1 {
        return fail_with_reply("ERR INCR option supports a single increment-element pair");
    }
    let scores = pairs.iter().map(|[score, _]| parse_score(score)).collect::<Result<Vec<_>, _>>()?;
    let key = keys.key_mut(args[1]);
    let present = key.as_sorted_set()?;
    let mut changed = ScoredMembers::new();
    let mut count = 0;
    let mut last_score = Reply::Nil;
    for ([_, member], argument) in pairs.iter().zip(scores) {
        let old = changed.get(*member).or_else(|| present?.get(*member)).copied();
        let score = old.filter(|_| increments).map_or(argument, |old| old + argument);
        if old.map_or(xx, |old| nx || gt && score <= old || lt && score >= old) {
            continue;
        }
        if score.is_nan() {
            return fail_with_reply("ERR resulting score is not a number (NaN)");
        }
        last_score = Reply::Double(score);
        if old != Some(score) {
            count += usize::from(old.is_none() || counts_updates);
            // The addition turns -0 into 0, as Redis does.
            changed.insert(Bytes::copy_from_slice(member), score + 0.0);
        }
    }
    key.set_scores(changed)?;
    Ok(if increments { last_score.into() } else { count.into() })
}

pub(super) fn zrem<'t>(keys: &'t mut Transaction<'_>, args: Args<'_>) -> KeyCommandResult<'t> {
    let key = keys.key_mut(args[1]);
    // Fails with `WRONGTYPE` if the key is not a sorted set.
    key.as_sorted_set()?;
    Ok(key.remove_fields_or_members(&args[2..]).into())
}

fn score_or_nil(members: Option<&ScoredMembers>, member: &[u8]) -> Reply {
    members.and_then(|all| all.get(member)).copied().map_or(Reply::Nil, Reply::Double)
}

pub(super) fn zscore<'t>(keys: &'t mut Transaction<'_>, args: Args<'_>) -> KeyCommandResult<'t> {
    Ok(score_or_nil(keys.key_mut(args[1]).as_sorted_set()?, args[2]).into())
}

pub(super) fn zmscore<'t>(keys: &'t mut Transaction<'_>, args: Args<'_>) -> KeyCommandResult<'t> {
    let members = keys.key_mut(args[1]).as_sorted_set()?;
    Ok(Reply::Array(args[2..].iter().map(|member| score_or_nil(members, member)).collect()).into())
}
