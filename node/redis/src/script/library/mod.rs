//! The libraries that Redis adds to Lua.

mod arguments;
mod bit;
mod cjson;
mod cmsgpack;
mod pattern;
mod random;
mod redis;
mod search;
mod structs;

use mlua::{IntoLuaMulti, Lua, Table};

use super::{SCRIPT_MEMORY_BYTES_MAX, errors, limits};
use arguments::LuaArguments;
pub(super) use random::reset_random_seed;
pub(super) use search::create_string_search_library as create_search;

/// The maximum number of values that one Lua library function may return. The limit is needed because the
/// `mlua` crate can reference only about 8,000 Lua objects at a time.
const RETURN_VALUES_MAX: usize = 4_000;

/// Creates the Lua libraries that Redis provides to scripts, such as `cjson` and `redis`. Returns a table
/// that maps each library's global name to the library.
pub(super) fn create_all_libraries(lua: &Lua) -> mlua::Result<Table> {
    let math: Table = lua.globals().get("math")?;
    random::install_random_functions(lua, &math)?;
    lua.create_table_from([
        ("bit", bit::create_bit_library(lua)?),
        ("cjson", cjson::create_cjson_library(lua)?),
        ("cmsgpack", cmsgpack::create_cmsgpack_library(lua)?),
        ("math", math),
        ("redis", redis::create_redis_library(lua)?),
        ("struct", structs::create_struct_library(lua)?),
    ])
}

fn define_function<R: IntoLuaMulti>(
    lua: &Lua,
    library: &Table,
    name: &'static str,
    body: impl Fn(&Lua, &LuaArguments<'_>) -> mlua::Result<R> + 'static,
) -> mlua::Result<()> {
    let function =
        lua.create_function(move |lua, values| body(lua, &LuaArguments::new(lua, name, values)))?;
    library.raw_set(name, function)
}

/// Fails if an output buffer of `bytes` bytes exceeds the script memory limit. Libraries such as `cjson` need
/// this check because their buffers are outside Lua's heap, where Lua does not count them.
fn check_buffer_size(lua: &Lua, bytes: usize) -> mlua::Result<()> {
    if bytes > SCRIPT_MEMORY_BYTES_MAX {
        Err(errors::error_with_script_line(lua, "not enough memory"))
    } else {
        Ok(())
    }
}

/// Returns the highest key and the number of keys in `table`, or `None` unless all keys are positive
/// integers.
fn find_max_index_and_entry_count(lua: &Lua, table: &Table) -> mlua::Result<Option<(usize, usize)>> {
    let mut highest = 0;
    let mut count = 0;
    for entry in table.pairs::<mlua::Value, mlua::Value>() {
        limits::check_limits(lua)?;
        let Some(index) = entry?.0.as_usize().filter(|index| *index > 0) else { return Ok(None) };
        highest = highest.max(index);
        count += 1;
    }
    Ok(Some((highest, count)))
}
