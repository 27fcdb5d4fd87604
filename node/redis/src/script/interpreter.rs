//! Compiles and runs scripts in a sandbox with resource limits.
//!
//! Creating a Lua state costs far more than running a typical script, so each thread reuses one state.
//! `sandbox.lua` isolates the scripts from each other.

use std::cell::{Cell, RefCell};

use mlua::chunk::ChunkMode;
use mlua::{Function, Lua, LuaOptions, MultiValue, StdLib, Table, Value};

use super::values::{lua_to_reply, reply_to_lua, to_command_argument};
use super::{SCRIPT_MEMORY_BYTES_MAX, ScriptDeadline, errors, library, limits, sha1_hex, shebang};
use crate::protocol::Reply;

const COMMANDS_PER_SCRIPT_MAX: usize = 10_000;
/// The maximum size of a script's source code, in bytes. The limit bounds the compile time, because
/// compilation cannot be interrupted and takes quadratic time for long chains of `elseif` or `break`.
const SCRIPT_SOURCE_BYTES_MAX: usize = 256 << 10;
/// The maximum heap size of a Lua interpreter that is reused for the next script, in bytes. An interpreter
/// with a larger heap is dropped. This bounds the interpreter's cache of compiled scripts. It also prevents
/// leftover garbage from using up the next script's memory limit.
const REUSED_INTERPRETER_HEAP_BYTES_MAX: usize = 1 << 20;
const SMALL_SCRIPT_MEMORY_BYTES_MAX: usize = 2 * REUSED_INTERPRETER_HEAP_BYTES_MAX;

thread_local! {
    static IDLE_INTERPRETER: Cell<Option<Interpreter>> = const { Cell::new(None) };
}

/// A script's source code, with its `KEYS` and `ARGV`.
pub(crate) struct ScriptInvocation<'a> {
    pub(crate) source: &'a [u8],
    pub(crate) keys: &'a [&'a [u8]],
    pub(crate) arguments: &'a [&'a [u8]],
}

/// Runs a Lua script once. The callback `call` executes each command that the script passes to `redis.call`
/// or `redis.pcall`. Its argument always contains at least the command name.
///
/// # Errors
/// Fails if the script exceeded a resource limit, in which case its writes must be discarded. An error that
/// the script itself raises is returned as `Ok` with an error reply, and its writes are kept.
pub(crate) fn run_script(
    script: &ScriptInvocation<'_>,
    deadline: &ScriptDeadline,
    call: &mut dyn FnMut(&[&[u8]]) -> Reply,
) -> Result<Reply, Reply> {
    run_with_memory_limit(script, deadline, SCRIPT_MEMORY_BYTES_MAX, call)
}

/// Like [`run_script`], with so little memory that no instruction is slow. Returns `None` after any error, because that
/// limit may have caused it. The writes must then be discarded.
pub(crate) fn try_small_script(
    script: &ScriptInvocation<'_>,
    deadline: &ScriptDeadline,
    call: &mut dyn FnMut(&[&[u8]]) -> Reply,
) -> Option<Reply> {
    let reply = run_with_memory_limit(script, deadline, SMALL_SCRIPT_MEMORY_BYTES_MAX, call).ok()?;
    (!matches!(reply, Reply::Error(_))).then_some(reply)
}

fn run_with_memory_limit(
    script: &ScriptInvocation<'_>,
    deadline: &ScriptDeadline,
    memory_bytes_max: usize,
    call: &mut dyn FnMut(&[&[u8]]) -> Reply,
) -> Result<Reply, Reply> {
    with_interpreter(memory_bytes_max, |interpreter| {
        let function = match interpreter.validate_and_compile_script(script.source) {
            Ok(function) => function,
            Err(invalid) => return Ok(invalid),
        };
        let lua = &interpreter.lua;
        let outcome = limits::start_enforcing_limits(lua, deadline)
            .and_then(|()| interpreter.execute_script(function, script, call));
        limits::stop_enforcing_limits(lua).and(outcome).map_err(lua_error_to_reply)
    })
}

/// Checks that a script compiles, without running it.
pub(crate) fn check_syntax(text: &[u8]) -> Result<(), Reply> {
    with_interpreter(SCRIPT_MEMORY_BYTES_MAX, |interpreter| {
        interpreter.validate_and_compile_script(text).map(drop)
    })
}

fn with_interpreter<T>(
    memory_bytes_max: usize,
    task: impl FnOnce(&Interpreter) -> Result<T, Reply>,
) -> Result<T, Reply> {
    let interpreter =
        IDLE_INTERPRETER.take().map_or_else(Interpreter::new, Ok).map_err(lua_error_to_reply)?;
    interpreter.lua.set_memory_limit(memory_bytes_max).map_err(lua_error_to_reply)?;
    let outcome = task(&interpreter);
    if interpreter.lua.used_memory() <= REUSED_INTERPRETER_HEAP_BYTES_MAX {
        IDLE_INTERPRETER.set(Some(interpreter));
    }
    outcome
}

fn lua_error_to_reply(error: mlua::Error) -> Reply {
    Reply::Error(format!("ERR {}", errors::error_message(&error)))
}

struct Interpreter {
    /// The Lua function, defined in `sandbox.lua`, that runs a compiled script in isolation from other
    /// scripts.
    run_script_in_sandbox_fn: Function,
    /// The cache of compiled scripts, keyed by source code. It is a Lua table, so it counts toward the
    /// interpreter's heap limit (`REUSED_INTERPRETER_HEAP_BYTES_MAX`).
    compiled_scripts: Table,
    lua: Lua,
}

impl Interpreter {
    fn new() -> mlua::Result<Self> {
        let lua = Lua::new_with(StdLib::MATH | StdLib::STRING | StdLib::TABLE, LuaOptions::default())?;
        let sandbox = lua.load(include_str!("sandbox.lua")).set_name("=sandbox");
        let run_script_in_sandbox_fn = sandbox.call((
            library::create_all_libraries(&lua)?,
            library::create_search(&lua)?,
            lua.create_function(errors::convert_caught_error)?,
            lua.create_function(errors::handle_uncaught_error)?,
        ))?;
        let compiled_scripts = lua.create_table()?;
        Ok(Self { run_script_in_sandbox_fn, compiled_scripts, lua })
    }

    fn validate_and_compile_script(&self, text: &[u8]) -> Result<Function, Reply> {
        if text.len() > SCRIPT_SOURCE_BYTES_MAX {
            return Err(Reply::Error(format!(
                "ERR a script may have at most {SCRIPT_SOURCE_BYTES_MAX} bytes"
            )));
        }
        self.compile_with_cache(shebang::strip_shebang(text)?).map_err(|error| {
            Reply::Error(format!(
                "ERR Error compiling script (new function): {}",
                errors::error_message(&error)
            ))
        })
    }

    fn compile_with_cache(&self, source: &[u8]) -> mlua::Result<Function> {
        let cache_key = self.lua.create_string(source)?;
        if let Some(function) = self.compiled_scripts.raw_get(&cache_key)? {
            return Ok(function);
        }
        // Lua does not verify bytecode, so only source text is accepted.
        let chunk = self.lua.load(source).set_mode(ChunkMode::Text).set_name(errors::SCRIPT_CHUNK_NAME);
        let function = chunk.into_function()?;
        self.compiled_scripts.raw_set(cache_key, &function)?;
        Ok(function)
    }

    fn execute_script(
        &self,
        function: Function,
        script: &ScriptInvocation<'_>,
        command_callback: &mut dyn FnMut(&[&[u8]]) -> Reply,
    ) -> mlua::Result<Reply> {
        let keys = self.create_string_array(script.keys)?;
        let arguments = self.create_string_array(script.arguments)?;
        let commands = RefCell::new(CommandExecutor { command_callback, command_count: 0 });
        library::reset_random_seed();
        let outcome = self.lua.scope(|scope| {
            let command_callback =
                scope.create_function(|lua, parts| match commands.borrow_mut().execute_command(parts) {
                    Reply::Error(message) => Err(errors::redis_error(message)),
                    reply => reply_to_lua(lua, &reply),
                })?;
            let protected_call = scope.create_function(|lua, parts| {
                reply_to_lua(lua, &commands.borrow_mut().execute_command(parts))
            })?;
            self.run_script_in_sandbox_fn.call((function, keys, arguments, command_callback, protected_call))
        });
        // Check the count here too, because the script may have caught the error with `pcall`.
        if commands.into_inner().command_count > COMMANDS_PER_SCRIPT_MAX {
            return Err(mlua::Error::runtime(too_many_commands_message()));
        }
        match outcome? {
            (true, result) => lua_to_reply(&self.lua, &result),
            (false, Value::Table(report)) => {
                let text: String = report.raw_get("text")?;
                Ok(Reply::Error(match report.raw_get::<Option<usize>>("line")? {
                    Some(line) => {
                        format!(
                            "{text} script: {}, on {}:{line}.",
                            sha1_hex(script.source),
                            errors::SCRIPT_CHUNK_NAME
                        )
                    }
                    None => text,
                }))
            }
            // Lua does not call the message handler when it is out of memory.
            (false, error) => Err(mlua::Error::runtime(error.to_string()?)),
        }
    }

    fn create_string_array(&self, items: &[&[u8]]) -> mlua::Result<Table> {
        let array = self.lua.create_table_with_capacity(items.len(), 0)?;
        for item in items {
            // Check the deadline, because interning strings with colliding hashes takes quadratic time.
            limits::check_limits(&self.lua)?;
            array.raw_push(self.lua.create_string(item)?)?;
        }
        Ok(array)
    }
}

fn too_many_commands_message() -> String {
    format!("a script may call at most {COMMANDS_PER_SCRIPT_MAX} commands")
}

/// Executes the Redis commands that one script calls, and enforces the limit on their number.
struct CommandExecutor<'a> {
    command_callback: &'a mut dyn FnMut(&[&[u8]]) -> Reply,
    command_count: usize,
}

impl CommandExecutor<'_> {
    fn execute_command(&mut self, values: MultiValue) -> Reply {
        let reject = |message: &str| Reply::Error(format!("ERR {message}"));
        if values.is_empty() {
            return reject("Please specify at least one argument for this redis lib call");
        }
        self.command_count += 1;
        if self.command_count > COMMANDS_PER_SCRIPT_MAX {
            return reject(&too_many_commands_message());
        }
        // Check the total size before copying, because a script can pass the same large string many times.
        let strings = values.iter().filter_map(Value::as_string);
        if strings.map(|text| text.as_bytes().len()).sum::<usize>() > SCRIPT_MEMORY_BYTES_MAX {
            return reject(&format!(
                "a command in a script may have at most {SCRIPT_MEMORY_BYTES_MAX} bytes"
            ));
        }
        let Some(parts) = values.iter().map(to_command_argument).collect::<Option<Vec<_>>>() else {
            return reject("Lua redis lib command arguments must be strings or integers");
        };
        (self.command_callback)(&parts.iter().map(Vec::as_slice).collect::<Vec<_>>())
    }
}
