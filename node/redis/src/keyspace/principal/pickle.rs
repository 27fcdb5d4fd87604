//! Extracts the user name from a pickled Python dictionary (protocols 2 to 5), which Django uses for its
//! sessions. Opcode names follow Python's `pickletools`.
//!
//! This module is pure: it uses no clock, randomness or I/O.

use std::collections::BTreeMap;

/// The `PROTO` opcode, which starts every pickle of protocol 2 or later.
pub(super) const MAGIC: &[u8] = &[0x80];

/// The maximum number of opcodes to process. Each opcode takes at least one byte, so this covers the largest
/// session value.
const OPCODES_MAX: usize = 1 << 20;

#[derive(Clone, Copy, PartialEq)]
enum Item<'a> {
    Text(&'a [u8]),
    Number(i32),
    Mark,
    Other,
}

/// Returns the string or integer stored under `key` in the top-level dictionary. Returns an empty string if
/// there is none, and `None` if the pickle cannot be parsed.
pub(super) fn name_at(mut rest: &[u8], key: &str) -> Option<String> {
    let (mut stack, mut memo, mut found) = (Vec::new(), BTreeMap::new(), Item::Other);
    let rest = &mut rest;
    for _ in 0..OPCODES_MAX {
        let opcode = *rest.split_off_first()?;
        match opcode {
            // PROTO, FRAME
            0x80 => _ = number(rest, 1)?,
            0x95 => _ = number(rest, 8)?,
            // MEMOIZE, BINPUT, LONG_BINPUT
            0x94 => drop(memo.insert(memo.len(), *stack.last()?)),
            b'q' => drop(memo.insert(number(rest, 1)?, *stack.last()?)),
            b'r' => drop(memo.insert(number(rest, 4)?, *stack.last()?)),
            // BINGET, LONG_BINGET
            b'h' => stack.push(*memo.get(&number(rest, 1)?)?),
            b'j' => stack.push(*memo.get(&number(rest, 4)?)?),
            // SETITEM, SETITEMS
            b's' | b'u' => {
                let pairs = if opcode == b's' { pop(&mut stack, 2)? } else { pop_marked(&mut stack)? };
                let pair = pairs.chunks_exact(2).rfind(|pair| pair[0] == Item::Text(key.as_bytes()));
                // Accept the key only in the top-level dictionary. A nested dictionary may contain user
                // input, which must not set the principal.
                found = pair.filter(|_| stack.len() == 1).map_or(found, |pair| pair[1]);
            }
            // APPEND, BUILD, POP
            b'a' | b'b' | b'0' => drop(pop(&mut stack, 1)?),
            // APPENDS, ADDITEMS, POP_MARK
            b'e' | 0x90 | b'1' => drop(pop_marked(&mut stack)?),
            // STOP
            b'.' => {
                return match found {
                    Item::Text(text) => String::from_utf8(text.to_vec()).ok(),
                    Item::Number(number) => Some(number.to_string()),
                    Item::Mark | Item::Other => Some(String::new()),
                };
            }
            _ => {
                let item = item(opcode, rest, &mut stack)?;
                stack.push(item);
            }
        }
    }
    None
}

/// Executes an opcode that pushes one item, and returns that item. Consumes the opcode's argument from
/// `rest`, or its operands from `stack`.
fn item<'a>(opcode: u8, rest: &mut &'a [u8], stack: &mut Vec<Item<'a>>) -> Option<Item<'a>> {
    let other = Some(Item::Other);
    match opcode {
        b'(' => Some(Item::Mark),
        // SHORT_BINUNICODE, BINUNICODE
        0x8c => counted(rest, 1).map(Item::Text),
        b'X' => counted(rest, 4).map(Item::Text),
        // BININT1, BININT2, BININT
        b'K' => Some(Item::Number(number(rest, 1)? as i32)),
        b'M' => Some(Item::Number(number(rest, 2)? as i32)),
        b'J' => Some(Item::Number(number(rest, 4)? as i32)),
        // NONE, NEWTRUE, NEWFALSE, EMPTY_LIST, EMPTY_TUPLE, EMPTY_DICT, EMPTY_SET
        b'N' | 0x88 | 0x89 | b']' | b')' | b'}' | 0x8f => other,
        // BINFLOAT
        b'G' => rest.split_off(..8).and(other),
        // SHORT_BINBYTES, LONG1; BINBYTES, LONG4; BYTEARRAY8
        b'C' | 0x8a => counted(rest, 1).and(other),
        b'B' | 0x8b => counted(rest, 4).and(other),
        0x96 => counted(rest, 8).and(other),
        // GLOBAL
        b'c' => line(rest).and(line(rest)).and(other),
        // TUPLE1; TUPLE2, STACK_GLOBAL, REDUCE, NEWOBJ; TUPLE3, NEWOBJ_EX
        0x85 => pop(stack, 1).and(other),
        0x86 | 0x93 | b'R' | 0x81 => pop(stack, 2).and(other),
        0x87 | 0x92 => pop(stack, 3).and(other),
        // TUPLE, FROZENSET
        b't' | 0x91 => pop_marked(stack).and(other),
        _ => None,
    }
}

/// Reads a little-endian unsigned integer that is `bytes` bytes long.
fn number(rest: &mut &[u8], bytes: usize) -> Option<usize> {
    Some(rest.split_off(..bytes)?.iter().rfold(0, |number, byte| number << 8 | usize::from(*byte)))
}

fn counted<'a>(rest: &mut &'a [u8], length_bytes: usize) -> Option<&'a [u8]> {
    let length = number(rest, length_bytes)?;
    rest.split_off(..length)
}

fn line<'a>(rest: &mut &'a [u8]) -> Option<&'a [u8]> {
    let end = rest.iter().position(|byte| *byte == b'\n')?;
    rest.split_off(..=end)
}

fn pop<'a>(stack: &mut Vec<Item<'a>>, count: usize) -> Option<Vec<Item<'a>>> {
    Some(stack.split_off(stack.len().checked_sub(count)?))
}

/// Pops the topmost mark and all items above it, and returns those items.
fn pop_marked<'a>(stack: &mut Vec<Item<'a>>) -> Option<Vec<Item<'a>>> {
    let mark = stack.iter().rposition(|item| *item == Item::Mark)?;
    Some(stack.drain(mark..).skip(1).collect())
}
