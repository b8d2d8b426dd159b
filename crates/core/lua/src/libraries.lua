-- The libraries that Redis adds to Lua: bit, cjson, cmsgpack and struct.
local native, standard = ...
local to_text = standard.to_text

-- bit, whose results are signed.

local bit = {}

-- Redis adds this to an argument, and takes the low bits of the sum's mantissa. That rounds to the nearest integer, and above 2^51
-- gives other bits than the number has. Hashes that were computed in Redis depend on both.
local ROUNDING = 2 ^ 52 + 2 ^ 51

local function bits_of(number)
    local sum = number + ROUNDING
    return if sum >= 2 ^ 52 and sum < 2 ^ 53 then sum % 2 ^ 32 else (string.unpack("<I4", string.pack("<d", sum)))
end

local function signed(bits)
    return if bits >= 2 ^ 31 then bits - 2 ^ 32 else bits
end

function bit.tobit(number)
    return signed(bits_of(number))
end

for name, own in { bnot = bit32.bnot, bswap = bit32.byteswap } do
    bit[name] = function(number)
        return signed(own(bits_of(number)))
    end
end

for name, own in { band = bit32.band, bor = bit32.bor, bxor = bit32.bxor } do
    bit[name] = function(first, ...)
        local bits = bits_of(first)
        for index = 1, select("#", ...) do
            bits = own(bits, bits_of((select(index, ...))))
        end
        return signed(bits)
    end
end

for name, own in { lshift = bit32.lshift, rshift = bit32.rshift, arshift = bit32.arshift, rol = bit32.lrotate, ror = bit32.rrotate } do
    bit[name] = function(number, by)
        return signed(own(bits_of(number), bits_of(by) % 32))
    end
end

function bit.tohex(number, digits)
    digits = bit.tobit(digits or 8)
    local text = string.format(digits < 0 and "%08X" or "%08x", bits_of(number))
    return string.sub(text, 9 - math.min(math.abs(digits), 8))
end

-- cjson. A change of its options ends with the script.

local JSON_DEFAULTS = table.freeze({
    encode_max_depth = 1000,
    decode_max_depth = 1000,
    encode_number_precision = 14,
    encode_invalid_numbers = false,
    decode_invalid_numbers = true,
    encode_keep_buffer = true,
    decode_array_with_array_mt = false,
    array_metatable = table.freeze({ __is_cjson_array = true }),
    metatable_of = getmetatable,
    sparse_convert = false,
    sparse_ratio = 2,
    sparse_safe = 10,
})

-- Returns the library, and a function that resets its options.
local function new_cjson()
    local options = JSON_DEFAULTS
    local library = { null = native.null, _NAME = "cjson", _VERSION = "2.1.0" }

    local function option(name, value)
        if value ~= nil then
            options = table.clone(options)
            options[name] = value ~= "off" and value
        end
        return options[name]
    end

    for name in JSON_DEFAULTS do
        if string.find(name, "code_") then
            library[name] = function(value)
                return option(name, value)
            end
        end
    end

    function library.encode_sparse_array(convert, ratio, safe)
        return option("sparse_convert", convert), option("sparse_ratio", ratio), option("sparse_safe", safe)
    end

    function library.encode(value)
        return native.encode_json(value, options)
    end

    function library.decode(text)
        return native.decode_json(to_text(text), options)
    end

    function library.new()
        return (new_cjson())
    end

    return library, function()
        options = JSON_DEFAULTS
    end
end

local cjson, reset_cjson = new_cjson()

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
        return to_text(value) .. "\0"
    elseif field.letter == "c" then
        assert(string.len(to_text(value)) >= field.size, "string too short")
        return string.sub(to_text(value), 1, field.size == 0 and -1 or field.size)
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

local globals = standard.globals
globals.bit = table.freeze(bit)
globals.cjson = table.freeze(cjson)
globals.cmsgpack = table.freeze(cmsgpack)
globals.struct = table.freeze(struct)

return {
    globals = globals,
    to_text = to_text,
    reset = function(seed)
        reset_cjson()
        globals.math.randomseed(seed)
    end,
}
