use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use proptest::prelude::*;
use sojourn_base::env::Clock;

use super::{ScriptDeadline, ScriptInvocation, check_syntax, run_script};
use crate::protocol::{ProtocolVersion, Reply};

/// A clock that advances by one second each time it is read.
struct TickingClock(AtomicU64);

impl Clock for TickingClock {
    fn monotonic(&self) -> Duration {
        Duration::from_secs(self.0.fetch_add(1, Ordering::Relaxed))
    }

    fn wall_ms(&self) -> u64 {
        0
    }
}

fn deadline_after_checks(checks: u64) -> ScriptDeadline {
    ScriptDeadline {
        clock: Arc::new(TickingClock(AtomicU64::new(0))),
        expires_at: Duration::from_secs(checks),
    }
}

fn execute_fake_command(parts: &[&[u8]]) -> Reply {
    match parts {
        [b"echo", text] => Reply::bulk(text.to_vec()),
        [b"ping"] => Reply::simple_string("PONG"),
        [b"get", _] => Reply::Nil,
        [b"incr", _] => Reply::Error("ERR value is not an integer or out of range".to_owned()),
        [b"many"] => Reply::Set(vec![Reply::bulk("member"); 20_000]),
        _ => Reply::Integer(parts.len() as i64),
    }
}

/// Runs a script, and returns its RESP2 reply with line breaks replaced by spaces.
fn eval(text: &str) -> String {
    eval_with_deadline(text, &deadline_after_checks(u64::MAX))
}

fn eval_with_deadline(text: &str, deadline: &ScriptDeadline) -> String {
    let script = ScriptInvocation { source: text.as_bytes(), keys: &[b"k"], arguments: &[b"a", b"17"] };
    let mut out = Vec::new();
    run_script(&script, deadline, &mut execute_fake_command)
        .unwrap_or_else(|exceeded| exceeded)
        .encode(ProtocolVersion::Resp2, &mut out);
    String::from_utf8_lossy(&out).replace("\r\n", " ").trim_end().to_owned()
}

#[track_caller]
fn assert_fails(text: &str, message: &str) {
    let reply = eval(text);
    assert!(reply.starts_with("-ERR") && reply.contains(message), "{text}: {reply:.300}");
    assert_eq!(eval("return redis.call('ping')"), "+PONG", "after {text}");
}

#[test]
fn replies_match_redis() {
    for case in include_str!("redis_replies.txt").split("\n\n").skip(1) {
        let (text, expected) = case.trim_end().split_once('\n').unwrap();
        assert_eq!(eval(text), expected, "{text}");
    }
}

#[test]
fn stops_running_commands_at_per_script_limit() {
    let mut calls = 0;
    let script =
        ScriptInvocation { source: b"for i = 1, 10001 do redis.call('ping') end", keys: &[], arguments: &[] };
    let reply = run_script(&script, &deadline_after_checks(u64::MAX), &mut |_| {
        calls += 1;
        Reply::OK
    });
    assert_eq!(calls, 10_000);
    assert!(matches!(reply, Err(Reply::Error(message)) if message.contains("at most 10000 commands")));
}

#[test]
fn check_compiles_without_running() {
    assert_eq!(check_syntax(b"error('not run')"), Ok(()));
    assert_eq!(check_syntax(b"#!lua flags=allow-oom\nreturn 1"), Ok(()));
    for text in ["return (", "\x1bLua", "#!lua", "#!js\n", "#!lua x\n", "#!lua flags=no-writes\n"] {
        assert!(check_syntax(text.as_bytes()).is_err(), "{text}");
    }
    assert_fails("#!lua\nerror('x')", "on @user_script:2.");
}

#[test]
fn sandbox_hides_unsafe_globals() {
    let names = "os io debug package require dofile load loadstring getfenv setfenv coroutine newproxy print";
    for name in names.split(' ') {
        assert_fails(&format!("return {name}"), "nonexistent global variable");
    }
}

#[test]
fn no_state_leaks_between_scripts() {
    let hidden = "return {getmetatable(''), getmetatable(_G), getmetatable(redis)}";
    assert_eq!(eval(hidden), "*3 $-1 $-1 $-1");
    let write = "rawset(_G, 'x', 1) rawset(string, 'len', 1) table.insert(cjson, 1) KEYS[2] = 1 return x";
    assert_eq!(eval(write), ":1");
    assert_eq!(eval("return {rawget(_G, 'x') == nil, string.len('ab'), #cjson, #KEYS}"), "*4 :1 :2 :0 :1");

    let seed_and_draw = || {
        eval("math.randomseed(1)");
        eval("return math.random(1e9)")
    };
    assert_ne!(seed_and_draw(), seed_and_draw());
}

#[test]
fn endless_scripts_are_stopped() {
    let endless = "function() while true do end end";
    assert_fails("while true do end", "instructions");
    assert_fails(&format!("while true do pcall({endless}) end"), "instructions");
    assert_fails(&format!("xpcall({endless}, {endless})"), "instructions");
}

#[test]
fn memory_is_bounded() {
    assert_fails("local s = 'x' while true do s = s .. s end", "memory");
    let shared = "local s, t = ('x'):rep(2^20), {} for i = 1, 40 do t[i] = s end";
    assert_fails(&format!("{shared} return t"), "reply is larger");
    assert_fails(&format!("{shared} redis.call(unpack(t))"), "command in a script may have at most");
    assert_fails(&format!("{shared} cjson.encode(t)"), "memory");
    assert_fails(&format!("{shared} cmsgpack.pack(t)"), "memory");
    assert_fails(&format!("{shared} struct.pack(('s'):rep(40), unpack(t))"), "memory");
}

#[test]
fn recursion_is_bounded() {
    assert_fails("local t = {} t[1] = t return t", "stack limit");
    assert_fails("local t = {} t[1] = t cjson.encode(t)", "excessive nesting");
    assert_fails("cjson.decode(('['):rep(1e5))", "recursion limit");
    assert_fails(r"cmsgpack.unpack(('\145'):rep(1e5))", "nested too deeply");
    assert_fails("string.find(('a'):rep(3e5), ('a?'):rep(3e5))", "pattern too complex");
    assert_fails("local function f() return ('a'):gsub('.', f) end f()", "stack overflow");
    assert_fails("local function f() table.sort({1, 2}, f) end f()", "stack overflow");
    assert_fails("local function f() return 1 + f() end f()", "stack overflow");
}

#[test]
fn long_lists_work_or_fail_cleanly() {
    assert_eq!(eval("return #redis.call('many')"), ":20000");
    assert_eq!(eval("return redis.call('del', unpack(redis.call('many'), 1, 7900))"), ":7901");
    assert_fails("unpack({}, -2^31, 2^31 - 1)", "too many results");
    assert_fails(r"cmsgpack.unpack(('\160'):rep(1e4))", "too many results");
    for extra in (0..200).step_by(5) {
        let extra = "'k', ".repeat(extra);
        let reply = eval(&format!("return redis.call({extra} unpack(redis.call('many'), 1, 7900))"));
        assert!(reply.starts_with([':', '-']), "{reply}");
    }
}

#[test]
fn library_calls_stop_at_the_deadline_even_if_the_error_is_caught() {
    let numbers = "cjson.decode('[' .. ('1,'):rep(1500) .. '1]')";
    for call in [
        "('a'):rep(60):find(('a*'):rep(12) .. 'b')",
        "('a'):rep(60):match(('a-'):rep(12) .. 'b')",
        "('a'):rep(60):gmatch(('a*'):rep(12) .. 'b')()",
        "('a'):rep(60):gsub(('a*'):rep(12) .. 'b', tostring)",
        "('a'):rep(1e5):gsub('', ('%0'):rep(1e4))",
        "('('):rep(1e5):find('%b()')",
        "('a'):rep(1e5):find('[' .. ('b'):rep(1e5) .. ']')",
        "cjson.decode('[' .. ('1,'):rep(1e4) .. '1]')",
        r"cmsgpack.unpack('\220\255\255' .. ('\1'):rep(65535))",
        "redis.call('many')",
        &format!("cjson.encode({numbers})"),
        &format!("cmsgpack.pack({numbers})"),
        &format!("bit.band(unpack({numbers}))"),
        &format!("table.sort({numbers})"),
        "table.sort({('a'):rep(7000):byte(1, -1)}, function() end)",
    ] {
        let script = format!("pcall(function() local _ = {call} end) return 1");
        let reply = eval_with_deadline(&script, &deadline_after_checks(2_000));
        assert!(reply.contains("may run for at most 1000 ms"), "{call}: {reply}");
    }
}

#[test]
fn rejects_input_that_causes_long_uninterruptible_c_loops() {
    let sparse = "local t = {1, 2, 3, 4, 5, 6, 7, 8, [9] = 1, ";
    let sparse =
        format!("{sparse}{}}}", (1..27).map(|power| format!("[{}] = 1,", 9 << power)).collect::<String>());
    assert_fails(&format!("{sparse} table.insert(t, 1, 1)"), "out of bounds");
    assert_fails(&format!("{sparse} table.remove(t, 1)"), "out of bounds");
    assert_fails("table.insert({}, -2^31, 1)", "out of bounds");
    assert_fails("table.insert({}, 2^31, 1)", "out of bounds");
    assert_fails(&"do end ".repeat(40_000), "at most 262144 bytes");
}

#[test]
fn a_replacement_table_ignores_an_unfinished_later_capture() {
    assert_eq!(eval("return {ok = (''):gsub('()(', {'x'})}"), "+x");
    assert_fails("(''):gsub('()(', tostring)", "unfinished capture");
}

const LUA_PATTERN_REGEX: &str = r"(a|b|1| |\.|\*|\+|-|\?|\(|\)|\(\)|\(\.-\)|\(a\*\)|\[|\]|\[\^a\]|\[a-c\]|\^|\$|%|%[adlpsuwxzcSW12]|%bab|%f\[a\]|\\000){0,6}";

proptest! {
    /// Compares the pattern functions with the C implementation in Lua 5.1.
    #[test]
    fn patterns_match_as_in_lua(
        text in r"(a|a|b|B|1| |\(|\)|\]|\^|%|-|\\000|\\011|\\200){0,8}",
        pattern in LUA_PATTERN_REGEX,
        template in "(x|%|0|1|2){0,3}",
        number in -4..10,
    ) {
        let control = mlua::Lua::new();
        for call in [
            "s:find(p)", "s:find(p, n)", "s:find(p, n, true)", "s:match(p, n)", "s:gsub(p, t)", "s:gsub(p, t, n)",
            "s:gsub(p, function(a, b) return b or a ~= 'b' and #tostring(a) end, n)", "s:gsub(p, {a = t, 7, b = {}})",
            "(function() local r = '' for a, b in s:gmatch(p) do r = r .. a .. ',' .. tostring(b) end return r end)()",
        ] {
            let script = format!(
                "local s, p, t, n = '{text}', '{pattern}', '{template}', {number}
                local function show(ok, ...)
                    if not ok then return (...):match('[^:]*$'):match('^ ?(.*)') end
                    local parts = {{}}
                    for i = 1, select('#', ...) do
                        local value = select(i, ...)
                        parts[i] = type(value) .. table.concat({{tostring(value):byte(1, -1)}}, '.')
                    end
                    return table.concat(parts, ' ')
                end
                return {{ok = show(pcall(function() return {call} end))}}"
            );
            let expected: String = control.load(&script).eval::<mlua::Table>().unwrap().get("ok").unwrap();
            prop_assert_eq!(eval(&script), format!("+{expected}"), "{}", call);
        }
    }
}
