-- The globals of scripts, and the table `redis`. Every table that two scripts can both reach is frozen.
local native, libraries = ...

-- What the host is asked for. 2 and 3 run a command with that version of RESP, and a level is added to LOG.
local CHECK_PERMISSION = 1
local LOG = 4

-- The state of the script that is running.
local host
local protocol
local inputs = {}
-- The functions of the library that is being loaded.
local registered

local function missing(_, name)
    error("Script attempted to access nonexistent global variable '" .. tostring(name) .. "'", 0)
end

local function frozen(contents, look_up)
    return table.freeze(setmetatable(contents, table.freeze({ __index = look_up })))
end

local function fail(message)
    error({ err = "ERR " .. message })
end

local function error_of(value)
    local text = type(value) == "table" and rawget(value, "err")
    return type(text) == "string" and text or nil
end

-- The part of `redis` that a library also has while it is loaded.
local common = {
    LOG_DEBUG = 0,
    LOG_VERBOSE = 1,
    LOG_NOTICE = 2,
    LOG_WARNING = 3,
    REDIS_VERSION = native.version,
    REDIS_VERSION_NUM = native.version_number,
}

function common.log(level, ...)
    if select("#", ...) == 0 then
        fail("redis.log() requires two arguments or more.")
    elseif not table.find({ 0, 1, 2, 3 }, level) then
        fail("Invalid log level.")
    elseif host then
        host(LOG + level, ...)
    end
end

local redis = table.clone(common)
redis.REPL_NONE = 0
redis.REPL_AOF = 1
redis.REPL_SLAVE = 2
redis.REPL_REPLICA = 2
redis.REPL_ALL = 3

function redis.pcall(...)
    return host(protocol, ...)
end

function redis.call(...)
    local reply = host(protocol, ...)
    if type(reply) == "table" and reply.err then
        error(reply)
    end
    return reply
end

function redis.acl_check_cmd(...)
    local is_allowed = host(CHECK_PERMISSION, ...)
    if type(is_allowed) ~= "boolean" then
        fail("Invalid command passed to redis.acl_check_cmd()")
    end
    return is_allowed
end

function redis.setresp(version)
    if version ~= 2 and version ~= 3 then
        fail("RESP version must be 2 or 3.")
    end
    protocol = version
end

function redis.sha1hex(...)
    if select("#", ...) ~= 1 then
        fail("wrong number of arguments")
    end
    local text = libraries.to_text((...))
    return native.sha1hex(if type(text) == "string" then text else "")
end

function redis.status_reply(text)
    return type(text) == "string" and { ok = text } or { err = "ERR wrong number or type of arguments" }
end

function redis.error_reply(text)
    if type(text) ~= "string" then
        return { err = "ERR wrong number or type of arguments" }
    end
    text = string.gsub(text, "^-", "")
    return { err = string.find(text, " ") and text or "ERR " .. text }
end

-- Every write is replicated, whatever a script asks for.
function redis.set_repl(flags)
    if not table.find({ 0, 1, 2, 3 }, flags) then
        fail("Invalid replication flags. Use REPL_AOF, REPL_REPLICA, REPL_ALL or REPL_NONE.")
    end
end

function redis.replicate_commands()
    return true
end

-- As in Redis outside its debugger.
function redis.breakpoint()
    return false
end

function redis.debug() end

local globals = libraries.globals
globals._G = globals
globals.redis = table.freeze(redis)
-- Valkey's name for it.
globals.server = redis

-- native.caught makes a text of an error from Rust, and ends a script that has run out of memory.
local function protected(is_ok, ...)
    if is_ok then
        return true, ...
    end
    local problem = native.caught((...))
    return false, error_of(problem) or problem
end

function globals.pcall(...)
    return protected(pcall(...))
end

local function checked(is_ok, ...)
    if is_ok then
        return true, ...
    end
    return false, native.caught((...))
end

function globals.xpcall(body, handler)
    return checked(xpcall(body, function(problem)
        return handler(native.caught(problem))
    end))
end

-- A coroutine catches errors too.
local coroutines = { create = coroutine.create, running = coroutine.running, status = coroutine.status, yield = coroutine.yield }

function coroutines.resume(...)
    return checked(coroutine.resume(...))
end

local function raised(is_ok, ...)
    if not is_ok then
        error((...), 0)
    end
    return ...
end

function coroutines.wrap(body)
    local thread = coroutine.create(body)
    return function(...)
        return raised(coroutines.resume(thread, ...))
    end
end

globals.coroutine = table.freeze(coroutines)

function globals.loadstring(code)
    local is_ok, result = globals.pcall(native.load, code, globals)
    if is_ok then
        return result
    end
    return nil, result
end

function globals.load(next_piece)
    local pieces = {}
    repeat
        local piece = next_piece()
        table.insert(pieces, piece)
    until piece == nil or piece == ""
    return globals.loadstring(table.concat(pieces))
end

-- What the code calls once `varargs.rs` has declared `arg` in it. A loop over the globals does not see it.
local hidden = { __pack_arguments = table.pack }

frozen(globals, function(_, name)
    return inputs[name] or hidden[name] or missing(_, name)
end)

-- Libraries.

local FIELD_TYPES = { function_name = "string", description = "string", callback = "function", flags = "table" }

local function fields_of(...)
    local first, second = ...
    if select("#", ...) == 2 then
        if type(first) ~= "string" then
            fail("first argument to redis.register_function must be a string")
        elseif type(second) ~= "function" then
            fail("second argument to redis.register_function must be a function")
        end
        return { function_name = first, callback = second, flags = {} }
    elseif select("#", ...) ~= 1 then
        fail("wrong number of arguments to redis.register_function")
    elseif type(first) ~= "table" then
        fail("calling redis.register_function with a single argument is only applicable to Lua table")
    end
    local fields = { flags = {} }
    for name, value in next, first do
        if not FIELD_TYPES[name] then
            fail("unknown argument given to redis.register_function")
        elseif name == "flags" and type(value) ~= "table" then
            fail("flags argument to redis.register_function must be a table representing function flags")
        elseif type(value) ~= FIELD_TYPES[name] then
            fail(name .. " argument given to redis.register_function must be a " .. FIELD_TYPES[name])
        end
        fields[name] = value
    end
    return fields
end

function common.register_function(...)
    if not registered then
        fail("redis.register_function can only be called on FUNCTION LOAD command")
    end
    local fields = fields_of(...)
    if not fields.function_name then
        fail("redis.register_function must get a function name argument")
    elseif not fields.callback then
        fail("redis.register_function must get a callback argument")
    elseif not string.find(fields.function_name, "^[%w_]+$") then
        fail("Library names can only contain letters, numbers, or underscores(_) and must be at least one character long")
    elseif registered[string.lower(fields.function_name)] then
        fail("Function already exists in the library")
    end
    registered[string.lower(fields.function_name)] = fields
end

frozen(common, missing)
local loading_globals = frozen({ redis = common, server = common }, function(_, name)
    return hidden[name] or missing(_, name)
end)

-- Each leader loads a library anew. Without a clock or random numbers, it registers the same functions every time.
local library_globals = frozen({}, function(_, name)
    return (registered and loading_globals or globals)[name]
end)

-- Running.

-- The innermost line of the client's code.
local function position()
    for level = 2, 12 do
        local source, line = debug.info(level, "sl")
        if source == "user_script" or source == "user_function" then
            return source .. ":" .. line
        end
    end
    return nil
end

local failed_at

local function note_position(problem)
    failed_at = position()
    return problem
end

local function describe(problem)
    problem = native.caught(problem)
    if type(problem) == "table" then
        return error_of(problem) or "ERR unknown error"
    end
    local text = string.gsub(tostring(problem), "^sandbox:%d+: ", "")
    return "ERR " .. string.gsub(text, "attempt to modify a readonly", "Attempt to modify a readonly")
end

local function register(code)
    host = nil
    registered = {}
    local functions = registered
    local is_ok, problem = pcall(code)
    registered = nil
    if not is_ok then
        error(describe(problem), 0)
    end
    return functions
end

local function run(own_host, code, name, keys, arguments, seed)
    host = own_host
    protocol = 2
    failed_at = nil
    inputs = { KEYS = keys, ARGV = arguments }
    libraries.reset(seed)
    local is_ok, result = xpcall(code, note_position, keys, arguments)
    inputs = {}
    if not is_ok then
        result = { err = describe(result) .. " script: " .. name .. (failed_at and ", on @" .. failed_at or "") .. "." }
    end
    return result, protocol == 3
end

return { globals = globals, library_globals = library_globals, register = register, run = run }
