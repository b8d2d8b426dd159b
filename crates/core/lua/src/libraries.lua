-- The libraries that scripts get: those of Lua 5.1 without I/O, and cjson, cmsgpack, struct and bit.
-- Luau's own additions are left out, because some of them cannot be interrupted.
local native = ...

local function pick(library, names)
    local picked = {}
    for name in string.gmatch(names, "%S+") do
        picked[name] = assert(library[name], name)
    end
    return picked
end

-- Strings, tables and numbers.

local strings = pick(string, "byte char format len lower reverse sub upper")

-- The interpreter checks the time between the steps of a match, but one step may compare the whole pattern at each position.
local MATCH_STEPS_MAX = 2 ^ 31
for name, search in pick(string, "find gmatch gsub match") do
    strings[name] = function(text, pattern, ...)
        if type(text) == "string" and type(pattern) == "string" and #text * #pattern > MATCH_STEPS_MAX then
            native.time_out()
        end
        return search(text, pattern, ...)
    end
end
strings.gfind = strings.gmatch

-- A search without a pattern takes linear time.
local find = strings.find
function strings.find(text, part, from, is_plain)
    if not is_plain or type(text) ~= "string" or type(part) ~= "string" or #text * #part <= MATCH_STEPS_MAX then
        return find(text, part, from, is_plain)
    end
    local skipped = #text - #string.sub(text, from or 1)
    local offset = native.find(text, part, skipped)
    if not offset then
        return nil
    end
    return skipped + offset + 1, skipped + offset + #part
end

-- In a replacement, Lua 5.1 ignores a `%` that escapes nothing, and Luau refuses it.
local gsub = strings.gsub
local function unescape(escaped)
    return not string.find(escaped, "[%d%%]") and escaped
end
function strings.gsub(text, pattern, replacement, ...)
    if type(replacement) == "string" then
        replacement = string.gsub(replacement, "%%(.)", unescape)
    end
    return gsub(text, pattern, replacement, ...)
end

function strings.rep(text, count)
    return text == "" and "" or string.rep(text, count)
end

local tables = pick(table, "concat foreach foreachi getn insert maxn remove")

local function is_less(one, other)
    return one < other
end

-- The interpreter checks the time only if the comparison is a function of Lua.
function tables.sort(items, precedes)
    table.sort(items, precedes or is_less)
end

local numbers = pick(math, [[abs acos asin atan atan2 ceil cos cosh deg exp floor fmod frexp huge ldexp log log10 max min modf
    pi pow rad random randomseed sin sinh sqrt tan tanh]])
numbers.mod = math.fmod

-- Luau's bounds have 32 bits.
function numbers.random(low, high)
    if not low then
        return math.random()
    elseif not high then
        return numbers.random(1, low)
    end
    local count = math.floor(high) - math.floor(low) + 1
    assert(count > 0, "bad argument to 'random' (interval is empty)")
    return math.floor(low) + math.floor(math.random() * count)
end

-- bit, whose results are signed.

local bit = {}

function bit.tobit(number)
    local unsigned = bit32.bor(number)
    return unsigned >= 2 ^ 31 and unsigned - 2 ^ 32 or unsigned
end

for name, own in { band = "band", bor = "bor", bxor = "bxor", bnot = "bnot", bswap = "byteswap" } do
    bit[name] = function(...)
        return bit.tobit(bit32[own](...))
    end
end

for name, own in { lshift = "lshift", rshift = "rshift", arshift = "arshift", rol = "lrotate", ror = "rrotate" } do
    bit[name] = function(number, by)
        return bit.tobit(bit32[own](number, bit32.band(by, 31)))
    end
end

function bit.tohex(number, digits)
    digits = bit.tobit(digits or 8)
    local text = string.format(digits < 0 and "%08X" or "%08x", bit32.bor(number))
    return string.sub(text, 9 - math.min(math.abs(digits), 8))
end

-- cjson. A change of its options ends with the script.

local JSON_DEFAULTS = table.freeze({
    encode_max_depth = 1000,
    decode_max_depth = 1000,
    encode_number_precision = 14,
    encode_invalid_numbers = false,
    encode_keep_buffer = true,
    decode_array_with_array_mt = false,
    array_metatable = table.freeze({ __is_cjson_array = true }),
    sparse_convert = false,
    sparse_ratio = 2,
    sparse_safe = 10,
})
local json_options = JSON_DEFAULTS
local cjson = { null = native.null }

local function json_option(name, value)
    if value ~= nil then
        json_options = table.clone(json_options)
        json_options[name] = value ~= "off" and value
    end
    return json_options[name]
end

for name in JSON_DEFAULTS do
    if string.find(name, "code_") then
        cjson[name] = function(value)
            return json_option(name, value)
        end
    end
end

function cjson.encode_sparse_array(convert, ratio, safe)
    return json_option("sparse_convert", convert), json_option("sparse_ratio", ratio), json_option("sparse_safe", safe)
end

function cjson.encode(value)
    return native.encode_json(value, json_options)
end

function cjson.decode(text)
    return native.decode_json(text, json_options)
end

function cjson.new()
    return cjson
end

-- cmsgpack.

local cmsgpack = { pack = native.pack_msgpack }

-- Returns the next offset, or -1 at the end, and then the values.
function cmsgpack.unpack_limit(text, limit, offset)
    offset = offset or 0
    if offset < 0 or offset > #text then
        error(string.format("Start offset %d is outside the input of length %d.", offset, #text), 2)
    end
    local values = {}
    local count = 0
    while offset < #text and count < limit do
        count += 1
        values[count], offset = native.unpack_msgpack(text, offset)
    end
    return offset == #text and -1 or offset, unpack(values, 1, count)
end

function cmsgpack.unpack_one(text, offset)
    return cmsgpack.unpack_limit(text, 1, offset)
end

function cmsgpack.unpack(text)
    return select(2, cmsgpack.unpack_limit(text, math.huge))
end

-- struct, whose format differs a little from that of string.pack.

local struct = {}
local SIZES = { b = 1, B = 1, h = 2, H = 2, i = 4, I = 4, l = 8, L = 8, T = 8, f = 4, d = 8, x = 1, c = 1, s = 0 }

local function fields_of(format)
    local fields = {}
    local order = "<"
    local alignment = 1
    for letter, digits in string.gmatch(format, "(%S)(%d*)") do
        if letter == "<" or letter == ">" then
            order = letter
        elseif letter == "!" then
            alignment = tonumber(digits) or 8
        elseif SIZES[letter] then
            local size = tonumber(digits) or SIZES[letter]
            local is_text = letter == "c" or letter == "s"
            local own = is_text and 1 or math.max(1, math.min(size, alignment))
            table.insert(fields, { letter = letter, size = size, order = order, alignment = own })
        else
            error("invalid format option '" .. letter .. "'", 3)
        end
    end
    return fields
end

local function pack_field(field, value)
    if field.letter == "s" then
        return value .. "\0"
    elseif field.letter == "c" then
        assert(string.len(value) >= field.size, "string too short")
        return string.sub(value, 1, field.size == 0 and -1 or field.size)
    elseif field.letter == "f" or field.letter == "d" then
        return string.pack(field.order .. field.letter, value)
    end
    -- An integer that does not fit loses its high bytes.
    local integer = math.modf(value)
    local bytes = string.pack("<i16", integer >= 2 ^ 63 and integer - 2 ^ 64 or integer)
    assert(field.size <= #bytes, "integral size is larger than the limit of 16")
    bytes = string.sub(bytes, 1, field.size)
    return field.order == ">" and string.reverse(bytes) or bytes
end

function struct.pack(format, ...)
    local values = { ... }
    local used = 0
    local pieces = {}
    local length = 0
    for _, field in fields_of(format) do
        local piece = "\0"
        if field.letter ~= "x" then
            used += 1
            piece = string.rep("\0", -length % field.alignment) .. pack_field(field, values[used])
        end
        table.insert(pieces, piece)
        length += #piece
    end
    return table.concat(pieces)
end

function struct.unpack(format, text, position)
    position = position or 1
    assert(position >= 1, "offset must be 1 or greater")
    local values = {}
    for _, field in fields_of(format) do
        local code = field.letter
        if code == "s" then
            code = "z"
        elseif code == "c" and field.size == 0 then
            code ..= assert(tonumber(table.remove(values) or ""), "format 'c0' needs a previous size")
        elseif code == "c" or code == "x" then
            code = "c" .. field.size
        elseif code ~= "f" and code ~= "d" then
            code = (code == string.lower(code) and "i" or "I") .. field.size
        end
        local value
        value, position = string.unpack(field.order .. code, text, position + (1 - position) % field.alignment)
        if field.letter ~= "x" then
            table.insert(values, value)
        end
    end
    table.insert(values, position)
    return unpack(values)
end

function struct.size(format)
    local length = 0
    for _, field in fields_of(format) do
        assert(field.size > 0, "options 's' and 'c0' have no fixed size")
        length += -length % field.alignment + field.size
    end
    return length
end

local globals = pick(_G, [[assert error gcinfo getmetatable ipairs next pairs rawequal rawget rawset select setmetatable tonumber
    type]])
globals._VERSION = "Lua 5.1"
globals.string = table.freeze(strings)
globals.table = table.freeze(tables)
globals.math = table.freeze(numbers)
globals.coroutine = table.freeze(pick(coroutine, "create resume running status wrap yield"))
globals.os = table.freeze({ clock = native.clock })
globals.bit = table.freeze(bit)
globals.cjson = table.freeze(cjson)
globals.cmsgpack = table.freeze(cmsgpack)
globals.struct = table.freeze(struct)

-- Lua 5.1 prints 14 digits, and Luau as many as the number has.
function globals.tostring(value)
    return type(value) == "number" and string.format("%.14g", value) or tostring(value)
end

-- Dramatiq unpacks ever longer tables to find this limit of Lua 5.1. With Luau's own limit, that search would hold up the shard.
local UNPACKED_MAX = 7999
function globals.unpack(items, first, last)
    if (last or rawlen(items)) - (first or 1) >= UNPACKED_MAX then
        error("too many results to unpack", 2)
    end
    return unpack(items, first, last)
end

-- No script may stop the collector for the next one.
function globals.collectgarbage(option)
    if option == nil or option == "collect" then
        collectgarbage()
    end
    return option == "count" and collectgarbage(option) or 0
end

getmetatable("").__index = strings
table.freeze(getmetatable(""))

return {
    globals = globals,
    reset = function(seed)
        json_options = JSON_DEFAULTS
        math.randomseed(seed)
    end,
}
