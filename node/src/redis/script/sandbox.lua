-- Builds the sandbox and returns the function that runs a script in it.
--
-- One Lua state runs many scripts, so a script must never hold a table that outlives it. It sees the globals and the
-- libraries only through empty proxy tables, which are created for each run and whose metatables are hidden.
local libraries, caught, uncaught = ...
local error, next, pcall, setfenv, setmetatable, tonumber, tostring, type, unpack, xpcall =
    error, next, pcall, setfenv, setmetatable, tonumber, tostring, type, unpack, xpcall

-- Lua 5.1 matches patterns recursively and does not check the depth of the C stack.
local PATTERN_BYTES_MAX = 2048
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

for _, name in next, { 'find', 'gmatch', 'gsub', 'match' } do
    local search = string[name]
    string[name] = function(text, pattern, third, fourth)
        local is_plain = name == 'find' and fourth
        if not is_plain and type(pattern) == 'string' and #pattern > PATTERN_BYTES_MAX then
            error('pattern is longer than ' .. PATTERN_BYTES_MAX .. ' bytes', 2)
        end
        return search(text, pattern, third, fourth)
    end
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
