-- Builds the sandbox and returns the function that runs a script in it.
--
-- One Lua state runs many scripts, so a script must never hold a table that outlives it. It sees the globals and the
-- libraries only through empty proxy tables, which are created for each run and whose metatables are hidden.
local libraries, search, caught, uncaught = ...
local error, next, pcall, select, setfenv, setmetatable, tonumber, tostring, type, unpack, xpcall =
    error, next, pcall, select, setfenv, setmetatable, tonumber, tostring, type, unpack, xpcall
local concat, insert, remove, rep, sort, sub = table.concat, table.insert, table.remove, string.rep, table.sort, string.sub

-- More elements than fit into a script's memory. Only a sparse table or an invalid position gets this far.
local MOVED_MAX = 2 ^ 21
local UNPACKED_MAX = 7900

-- Omitted: whatever loads code, reaches the real globals, or runs instructions that the hook does not count.
local globals = {
    _VERSION = _VERSION, assert = assert, error = error, getmetatable = getmetatable, ipairs = ipairs, next = next,
    pairs = pairs, rawequal = rawequal, rawget = rawget, rawset = rawset, select = select,
    setmetatable = setmetatable, tonumber = tonumber, tostring = tostring, type = type,
}

local function finish_pcall(succeeded, ...)
    if succeeded then return true, ... end
    return false, caught((...))
end

function globals.pcall(...)
    return finish_pcall(pcall(...))
end

local function finish_xpcall(handler, succeeded, ...)
    if succeeded then return true, ... end
    local _, result = globals.pcall(handler, caught((...)))
    return false, result
end

-- The handler runs after the stack has unwound. Lua would run it inside the hook that enforces the instruction
-- limit, where instructions are not counted.
function globals.xpcall(body, handler)
    return finish_xpcall(handler, pcall(body))
end

-- Lua's own range check overflows for extreme indexes.
function globals.unpack(list, first, last)
    if type(list) ~= 'table' then
        error("bad argument #1 to 'unpack' (table expected, got " .. type(list) .. ')', 2)
    end
    first = tonumber(first or 1)
    last = tonumber(last or #list)
    if first > last then return end
    if not (last - first < UNPACKED_MAX and first > -2 ^ 30 and last < 2 ^ 30) then
        error('too many results to unpack', 2)
    end
    return unpack(list, first, last)
end

-- The hook cannot interrupt a C function. Those that could run for long are replaced or guarded below.
string.find = search.find
string.match = search.match

-- Where the search continues after a match. It moves on by one character after an empty one.
local function after(first, last)
    return (last < first and first or last) + 1
end

local function check_text(name, position, value)
    if type(value) ~= 'string' and type(value) ~= 'number' then
        error('bad argument #' .. position .. " to '" .. name .. "' (string expected, got " .. type(value) .. ')', 3)
    end
    return tostring(value)
end

function string.gmatch(text, pattern)
    text, pattern = check_text('gmatch', 1, text), check_text('gmatch', 2, pattern)
    local from = 1
    local function advance(first, last, ...)
        if not first then return end
        from = after(first, last)
        return ...
    end
    return function()
        if from <= #text + 1 then return advance(search.next(text, pattern, from, false)) end
    end
end

function string.gsub(text, pattern, replacement, count_max)
    local kind = type(replacement)
    if kind ~= 'function' and kind ~= 'table' then return search.gsub(text, pattern, replacement, count_max) end
    text, pattern = check_text('gsub', 1, text), check_text('gsub', 2, pattern)
    count_max = count_max and count_max + 0 or #text + 1
    if sub(pattern, 1, 1) == '^' and count_max > 1 then count_max = 1 end
    local pieces, count, copied, from = {}, 0, 0, 1
    local function replace(first, last, ...)
        if not first then return false end
        local value
        if kind == 'function' then value = replacement(...) else value = replacement[(...)] end
        if value then
            if type(value) ~= 'string' and type(value) ~= 'number' then
                error('invalid replacement value (a ' .. type(value) .. ')', 3)
            end
            pieces[#pieces + 1] = sub(text, copied + 1, first - 1) .. value
            copied = last
        end
        count, from = count + 1, after(first, last)
        return true
    end
    while count + 1 <= count_max and from <= #text + 1
        and replace(search.next(text, pattern, from, true, kind == 'table')) do end
    return concat(pieces) .. sub(text, copied + 1), count
end

-- Repeating the empty string never reaches the memory limit.
function string.rep(text, count)
    if text == '' then return '' end
    return rep(text, count)
end

local function check_moved(name, list, position)
    position = tonumber(position)
    if type(list) == 'table' and position and not (#list - position <= MOVED_MAX and position < 2 ^ 31) then
        error("bad argument #2 to '" .. name .. "' (position out of bounds)", 3)
    end
end

function table.insert(list, ...)
    if select('#', ...) > 1 then check_moved('insert', list, (...)) end
    return insert(list, ...)
end

function table.remove(list, position)
    check_moved('remove', list, position)
    return remove(list, position)
end

-- A callback may be a C function too. The wrapper makes the hook run between its calls.
local function counted(callback)
    if type(callback) ~= 'function' then return callback end
    return function(first, second) return callback(first, second) end
end

local function less(first, second)
    return first < second
end

function table.sort(list, is_before)
    return sort(list, is_before == nil and less or counted(is_before))
end

for _, name in next, { 'foreach', 'foreachi' } do
    local visit = table[name]
    table[name] = function(list, callback) return visit(list, counted(callback)) end
end

string.gfind = string.gmatch
string.dump = nil
getmetatable('').__metatable = false

setmetatable(globals, {
    __index = function(_, name)
        error("Script attempted to access nonexistent global variable '" .. tostring(name) .. "'", 2)
    end,
})

local function reject_write()
    error('Attempt to modify a readonly table', 2)
end

local function read_only(contents)
    return { __index = contents, __newindex = reject_write, __metatable = false }
end

libraries.string = string
libraries.table = table
local proxy_metatables = { _G = read_only(globals) }
for name, library in next, libraries do
    proxy_metatables[name] = read_only(library)
end

return function(script, keys, arguments, call, protected_call)
    for name, metatable in next, proxy_metatables do
        globals[name] = setmetatable({}, metatable)
    end
    globals.KEYS = keys
    globals.ARGV = arguments
    libraries.redis.call = call
    libraries.redis.pcall = protected_call
    return xpcall(setfenv(script, globals._G), uncaught)
end
