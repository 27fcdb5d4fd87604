//! Extracts the user name from a pickled Python dictionary (protocols 2 to 5), which Django uses for its
//! sessions. Opcode names follow Python's `pickletools`.
//!
//! This module is pure: it uses no clock, randomness or I/O.

use std::collections::BTreeMap;

/// The `PROTO` opcode, which starts every pickle of protocol 2 or later.
pub(super) const PICKLE_HEADER: &[u8] = &[0x80];

/// The maximum number of pickle opcodes to process. Each opcode takes at least one byte, so this is enough
/// for the largest possible session value (1 MiB).
const OPCODES_PER_PICKLE_MAX: usize = 1 << 20;

#[derive(Clone, Copy, PartialEq)]
enum StackItem<'a> {
    Text(&'a [u8]),
    Number(i32),
    MarkOpcode,
    IgnoredValue,
}

/// Extracts the user name from a pickled Python dictionary, where it is the string or integer under `key`.
/// Returns an empty string if there is no such entry, and `None` if the pickle cannot be parsed.
pub(super) fn extract_principal_from_pickle(mut rest: &[u8], key: &str) -> Option<String> {
    let mut stack = Vec::new();
    let mut memo = BTreeMap::new();
    let mut principal = StackItem::IgnoredValue;
    let rest = &mut rest;
    for _ in 0..OPCODES_PER_PICKLE_MAX {
        let opcode = *rest.split_off_first()?;
        match opcode {
            // PROTO, FRAME
            0x80 => _ = read_uint(rest, 1)?,
            0x95 => _ = read_uint(rest, 8)?,
            // MEMOIZE, BINPUT, LONG_BINPUT
            0x94 => drop(memo.insert(memo.len(), *stack.last()?)),
            b'q' => drop(memo.insert(read_uint(rest, 1)?, *stack.last()?)),
            b'r' => drop(memo.insert(read_uint(rest, 4)?, *stack.last()?)),
            // BINGET, LONG_BINGET
            b'h' => stack.push(*memo.get(&read_uint(rest, 1)?)?),
            b'j' => stack.push(*memo.get(&read_uint(rest, 4)?)?),
            // SETITEM, SETITEMS
            b's' | b'u' => {
                let pairs = if opcode == b's' {
                    pop_items(&mut stack, 2)?
                } else {
                    pop_items_above_mark_opcode(&mut stack)?
                };
                let pair = pairs.chunks_exact(2).rfind(|pair| pair[0] == StackItem::Text(key.as_bytes()));
                // Accept the key only in the top-level dictionary. A nested dictionary may contain user
                // input, which must not set the principal.
                principal = pair.filter(|_| stack.len() == 1).map_or(principal, |pair| pair[1]);
            }
            // APPEND, BUILD, POP
            b'a' | b'b' | b'0' => drop(pop_items(&mut stack, 1)?),
            // APPENDS, ADDITEMS, POP_MARK
            b'e' | 0x90 | b'1' => drop(pop_items_above_mark_opcode(&mut stack)?),
            // STOP
            b'.' => {
                return match principal {
                    StackItem::Text(text) => String::from_utf8(text.to_vec()).ok(),
                    StackItem::Number(number) => Some(number.to_string()),
                    StackItem::MarkOpcode | StackItem::IgnoredValue => Some(String::new()),
                };
            }
            _ => {
                let item = execute_push_opcode(opcode, rest, &mut stack)?;
                stack.push(item);
            }
        }
    }
    None
}

/// Executes a pickle opcode that creates one value, and returns that value for the caller to push. Consumes
/// the opcode's argument from `rest`, or its operands from `stack`.
fn execute_push_opcode<'a>(
    opcode: u8,
    rest: &mut &'a [u8],
    stack: &mut Vec<StackItem<'a>>,
) -> Option<StackItem<'a>> {
    let other = Some(StackItem::IgnoredValue);
    match opcode {
        b'(' => Some(StackItem::MarkOpcode),
        // SHORT_BINUNICODE, BINUNICODE
        0x8c => read_length_prefixed(rest, 1).map(StackItem::Text),
        b'X' => read_length_prefixed(rest, 4).map(StackItem::Text),
        // BININT1, BININT2, BININT
        b'K' => Some(StackItem::Number(read_uint(rest, 1)? as i32)),
        b'M' => Some(StackItem::Number(read_uint(rest, 2)? as i32)),
        b'J' => Some(StackItem::Number(read_uint(rest, 4)? as i32)),
        // NONE, NEWTRUE, NEWFALSE, EMPTY_LIST, EMPTY_TUPLE, EMPTY_DICT, EMPTY_SET
        b'N' | 0x88 | 0x89 | b']' | b')' | b'}' | 0x8f => other,
        // BINFLOAT
        b'G' => rest.split_off(..8).and(other),
        // SHORT_BINBYTES, LONG1; BINBYTES, LONG4; BYTEARRAY8
        b'C' | 0x8a => read_length_prefixed(rest, 1).and(other),
        b'B' | 0x8b => read_length_prefixed(rest, 4).and(other),
        0x96 => read_length_prefixed(rest, 8).and(other),
        // GLOBAL
        b'c' => read_line(rest).and(read_line(rest)).and(other),
        // TUPLE1; TUPLE2, STACK_GLOBAL, REDUCE, NEWOBJ; TUPLE3, NEWOBJ_EX
        0x85 => pop_items(stack, 1).and(other),
        0x86 | 0x93 | b'R' | 0x81 => pop_items(stack, 2).and(other),
        0x87 | 0x92 => pop_items(stack, 3).and(other),
        // TUPLE, FROZENSET
        b't' | 0x91 => pop_items_above_mark_opcode(stack).and(other),
        _ => None,
    }
}

/// Reads a little-endian unsigned integer that is `bytes` bytes long.
fn read_uint(rest: &mut &[u8], bytes: usize) -> Option<usize> {
    Some(rest.split_off(..bytes)?.iter().rfold(0, |number, byte| number << 8 | usize::from(*byte)))
}

fn read_length_prefixed<'a>(rest: &mut &'a [u8], length_bytes: usize) -> Option<&'a [u8]> {
    let length = read_uint(rest, length_bytes)?;
    rest.split_off(..length)
}

fn read_line<'a>(rest: &mut &'a [u8]) -> Option<&'a [u8]> {
    let end = rest.iter().position(|byte| *byte == b'\n')?;
    rest.split_off(..=end)
}

fn pop_items<'a>(stack: &mut Vec<StackItem<'a>>, count: usize) -> Option<Vec<StackItem<'a>>> {
    Some(stack.split_off(stack.len().checked_sub(count)?))
}

/// Pops the stack down to and including the item that the latest `MARK` opcode pushed. Returns the items that
/// were above that mark.
fn pop_items_above_mark_opcode<'a>(stack: &mut Vec<StackItem<'a>>) -> Option<Vec<StackItem<'a>>> {
    let mark = stack.iter().rposition(|item| *item == StackItem::MarkOpcode)?;
    Some(stack.drain(mark..).skip(1).collect())
}
