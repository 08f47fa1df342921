-- Builds the globals of scripts from a list of harmless names. All shared tables are frozen, so no script leaves
-- state for the next one. Returns the globals, and the function that runs a script.
local sha1hex, log, encode, decode, null, version = ...
local execute

local major, minor, patch = version:match("(%d+)%.(%d+)%.(%d+)")
local redis = {
    LOG_DEBUG = 0, LOG_VERBOSE = 1, LOG_NOTICE = 2, LOG_WARNING = 3,
    REPL_NONE = 0, REPL_AOF = 1, REPL_REPLICA = 2, REPL_SLAVE = 2, REPL_ALL = 3,
    REDIS_VERSION = version, REDIS_VERSION_NUM = major * 65536 + minor * 256 + patch,
}

local function check(condition, message)
    if not condition then
        error({ err = "ERR " .. message })
    end
end

local function text_of(value)
    return (type(value) == "string" or type(value) == "number") and tostring(value) or ""
end

function redis.pcall(...)
    return execute(...)
end

function redis.call(...)
    local reply = execute(...)
    if type(reply) == "table" and reply.err then
        error(reply)
    end
    return reply
end

local function reply_function(build)
    return function(...)
        if select("#", ...) ~= 1 or type((...)) ~= "string" then
            return { err = "ERR wrong number or type of arguments" }
        end
        return build(...)
    end
end

redis.status_reply = reply_function(function(text)
    return { ok = text }
end)

redis.error_reply = reply_function(function(text)
    text = text:gsub("^%-", ""):gsub("[\r\n]+$", "")
    return { err = text:find(" ") and text or "ERR " .. text }
end)

function redis.sha1hex(...)
    check(select("#", ...) == 1, "wrong number of arguments")
    return sha1hex(text_of(...))
end

function redis.log(level, ...)
    local words = table.pack(...)
    check(words.n > 0, "redis.log() requires two arguments or more.")
    level = tonumber(level)
    check(level, "First argument must be a number (log level).")
    check(level >= redis.LOG_DEBUG and level <= redis.LOG_WARNING, "Invalid debug level.")
    for index = 1, words.n do
        words[index] = text_of(words[index])
    end
    log(math.floor(level), table.concat(words, " "))
end

function redis.setresp(protocol)
    check(tonumber(protocol) == 2, "redis.setresp supports only version 2")
end

function redis.set_repl(targets)
    check(targets == redis.REPL_ALL, "redis.set_repl supports only redis.REPL_ALL")
end

-- In Redis too, these two have no effect outside the debugger.
function redis.debug() end

function redis.breakpoint()
    return false
end

-- A node always replicates the effects of a script.
function redis.replicate_commands()
    return true
end

local cjson = { null = null }
for name, convert in { encode = encode, decode = decode } do
    cjson[name] = function(...)
        if select("#", ...) ~= 1 then
            error("bad argument #1 to '" .. name .. "' (expected 1 argument)", 2)
        end
        local value, problem = convert(...)
        if problem then
            error(problem, 2)
        end
        return value
    end
end

-- Unlike bit32, bit rounds its arguments, returns signed numbers, and takes a shift modulo 32.
local bit = {}

function bit.tobit(number)
    -- A double of this size has no fraction, so the sum is rounded to the nearest integer.
    return (number + (2 ^ 52 + 2 ^ 51 + 2 ^ 31)) % 2 ^ 32 - 2 ^ 31
end

for name, operation in { band = bit32.band, bor = bit32.bor, bxor = bit32.bxor, bnot = bit32.bnot, bswap = bit32.byteswap } do
    bit[name] = function(...)
        local numbers = table.pack(...)
        for index = 1, math.max(numbers.n, 1) do
            numbers[index] = bit.tobit(numbers[index])
        end
        return bit.tobit(operation(unpack(numbers)))
    end
end

for name, shift in { lshift = bit32.lshift, rshift = bit32.rshift, arshift = bit32.arshift, rol = bit32.lrotate, ror = bit32.rrotate } do
    bit[name] = function(number, places)
        return bit.tobit(shift(bit.tobit(number), bit.tobit(places) % 32))
    end
end

function bit.tohex(number, digits)
    digits = bit.tobit(digits or 8)
    local text = string.format(digits < 0 and "%08X" or "%08x", bit.tobit(number) % 2 ^ 32)
    return text:sub(9 - math.min(math.abs(digits), 8))
end

math.mod, string.gfind = math.fmod, string.gmatch

local globals = { redis = redis, cjson = cjson, math = math, string = string, table = table, bit = bit, bit32 = bit32 }
local unsupported = "redis.acl_check_cmd string.dump table.setn cjson.new cjson.decode_invalid_numbers "
    .. "cjson.decode_max_depth cjson.encode_invalid_numbers cjson.encode_keep_buffer cjson.encode_max_depth "
    .. "cjson.encode_number_precision cjson.encode_sparse_array"
for library, name in unsupported:gmatch("(%a+)%.(%S+)") do
    globals[library][name] = function()
        error(library .. "." .. name .. " is not supported", 2)
    end
end
for _, library in globals do
    table.freeze(library)
end
table.freeze(getmetatable(""))
local names = "assert error getmetatable ipairs next pairs rawequal rawget rawset select setmetatable "
    .. "tonumber tostring type unpack _VERSION"
for name in names:gmatch("%S+") do
    globals[name] = _G[name]
end
globals._G = globals

-- Passes the error of a protected call to `handle`. A lack of memory or an error of Rust ends the script instead:
-- the script would mistake it for a missing or malformed value, and go on to write.
local function catch(handle, ok, ...)
    if ok then
        return true, ...
    end
    local problem = ...
    if problem == "not enough memory" or type(problem) == "userdata" and problem ~= null then
        error(problem, 0)
    end
    return false, (handle(problem))
end

-- As in Redis, pcall returns the error of a command as text.
local function plain(problem)
    return type(problem) == "table" and type(problem.err) == "string" and problem.err or problem
end

function globals.pcall(...)
    return catch(plain, pcall(...))
end

function globals.xpcall(body, handler, ...)
    local function handle(problem)
        local ok, result = globals.pcall(handler, problem)
        return not ok and "error in error handling" or result
    end
    return catch(handle, pcall(body, ...))
end

setmetatable(globals, table.freeze({
    __index = function(_, name)
        error("Script attempted to access nonexistent global variable '" .. tostring(name) .. "'", 2)
    end,
}))

return globals, function(script, commands)
    execute = commands
    return pcall(script)
end
