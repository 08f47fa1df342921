-- Builds the globals of scripts from a list of harmless names. All shared tables are frozen, so no script leaves
-- state for the next one. Returns the globals, and the function that runs a script.
local sha1hex, log, cjson = ...
local execute

local redis = { sha1hex = sha1hex, log = log, LOG_DEBUG = 0, LOG_VERBOSE = 1, LOG_NOTICE = 2, LOG_WARNING = 3 }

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

function redis.status_reply(text)
    return { ok = text }
end

function redis.error_reply(text)
    text = text:gsub("^%-", "")
    return { err = text:find(" ") and text or "ERR " .. text }
end

-- A node always replicates the effects of a script.
function redis.replicate_commands()
    return true
end

-- As in Redis, pcall returns the error of a command as text.
local function plain(ok, ...)
    local problem = ...
    if not ok and type(problem) == "table" and type(problem.err) == "string" then
        return false, problem.err
    end
    return ok, ...
end

local globals = { redis = redis, cjson = cjson, math = math, string = string, table = table, bit32 = bit32 }
for _, library in globals do
    table.freeze(library)
end
table.freeze(getmetatable(""))
local names = "assert error getmetatable ipairs next pairs rawequal rawget rawset select setmetatable "
    .. "tonumber tostring type unpack xpcall _VERSION"
for name in names:gmatch("%S+") do
    globals[name] = _G[name]
end
globals._G = globals

function globals.pcall(...)
    return plain(pcall(...))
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
