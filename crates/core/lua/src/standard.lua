-- The standard library of Lua 5.1 without I/O, with the results that it has in Redis.
-- Luau's own additions are left out, because some of them cannot be interrupted.
local native = ...

local function pick(library, names)
    local picked = {}
    for name in string.gmatch(names, "%S+") do
        picked[name] = assert(library[name], name)
    end
    return picked
end

-- Conversions of arguments. Each passes on a value of the wrong type, so that Luau's function names the mistake.

-- Lua 5.1 prints 14 digits, and Luau as many as the number has.
local function to_text(value)
    return if type(value) == "number" then string.format("%.14g", value) else value
end

local function prints_differently(value)
    return type(value) == "number" and (value % 1 ~= 0 or math.abs(value) >= 1e14)
end

-- Lua 5.1 converts to 64 bits, and what does not fit becomes the lowest number. Luau does that with 32 bits.
local function to_long(value)
    local number = value and tonumber(value)
    if not number then
        return nil
    end
    return if math.abs(number) < 2 ^ 63 then (math.modf(number)) else -2 ^ 63
end

local function to_int(value)
    local long = to_long(value)
    return if long then (long % 2 ^ 32 + 2 ^ 31) % 2 ^ 32 - 2 ^ 31 else value
end

-- No string is longer than this.
local POSITION_MAX = 2 ^ 30 + 1

local function to_position(value)
    if value == nil or type(value) == "number" and math.abs(value) < POSITION_MAX then
        return value
    end
    local long = to_long(value)
    return if long then math.clamp(long, -POSITION_MAX, POSITION_MAX) else value
end

-- Strings.

local strings = pick(string, "char")

for name, own in pick(string, "len lower reverse upper") do
    strings[name] = function(text)
        return own(to_text(text))
    end
end

for name, own in pick(string, "byte sub") do
    strings[name] = function(text, first, last)
        return own(to_text(text), to_position(first), to_position(last))
    end
end

function strings.rep(text, count)
    return if text == "" then "" else string.rep(to_text(text), to_int(count))
end

local function format_with_short_numbers(format, ...)
    local values = table.pack(...)
    local index = 0
    for conversion in string.gmatch(format, "%%[-+ #%d.]*(.)") do
        if conversion ~= "%" then
            index += 1
        end
        if conversion == "s" or conversion == "q" then
            values[index] = to_text(values[index])
        end
    end
    return string.format(format, unpack(values, 1, values.n))
end

function strings.format(format, ...)
    for index = 1, select("#", ...) do
        if prints_differently((select(index, ...))) then
            return format_with_short_numbers(to_text(format), ...)
        end
    end
    return string.format(to_text(format), ...)
end

-- The interpreter checks the time between the steps of a match, but one step may compare the whole pattern at each position.
local MATCH_STEPS_MAX = 2 ^ 31

local function is_too_long(text, pattern)
    return type(text) == "string" and type(pattern) == "string" and #text * #pattern > MATCH_STEPS_MAX
end

local function to_text_and_pattern(text, pattern)
    if is_too_long(text, pattern) then
        native.time_out()
    end
    return to_text(text), to_text(pattern)
end

-- In Lua 5.1, a search that begins beyond the end still finds an empty match there.
local function to_start(text, value)
    local position = to_position(value)
    return if type(position) == "number" then math.min(position, string.len(text) + 1) else position
end

function strings.find(text, pattern, from, is_plain)
    if not (is_plain and is_too_long(text, pattern)) then
        text, pattern = to_text_and_pattern(text, pattern)
        return string.find(text, pattern, from and to_start(text, from), is_plain)
    end
    -- This search takes linear time.
    local skipped = #text - #string.sub(text, to_position(from) or 1)
    local offset = native.find(text, pattern, skipped)
    if not offset then
        return nil
    end
    return skipped + offset + 1, skipped + offset + #pattern
end

function strings.match(text, pattern, from)
    text, pattern = to_text_and_pattern(text, pattern)
    return string.match(text, pattern, from and to_start(text, from))
end

function strings.gmatch(text, pattern)
    return string.gmatch(to_text_and_pattern(text, pattern))
end
strings.gfind = strings.gmatch

-- In a replacement, Lua 5.1 ignores a `%` that escapes nothing, and Luau refuses it.
local function unescape(escaped)
    if escaped == "" then
        return "\0"
    end
    return not string.find(escaped, "[%d%%]") and escaped
end

local function to_replacement(value)
    if type(value) == "string" then
        return (string.gsub(value, "%%(.?)", unescape))
    elseif type(value) == "table" then
        return function(captured)
            return to_text(value[captured])
        end
    elseif type(value) == "function" then
        return function(...)
            return to_text((value(...)))
        end
    end
    return to_text(value)
end

function strings.gsub(text, pattern, replacement, count)
    text, pattern = to_text_and_pattern(text, pattern)
    return string.gsub(text, pattern, to_replacement(replacement), count and to_int(count))
end

getmetatable("").__index = strings
table.freeze(getmetatable(""))

-- Tables.

local tables = pick(table, "foreach foreachi getn insert maxn remove")

function tables.concat(items, separator, first, last)
    first = to_int(first) or 1
    last = to_int(last) or rawlen(items)
    local texts = items
    for index = first, last do
        local item = rawget(items, index)
        if item == nil then
            break
        elseif prints_differently(item) then
            if rawequal(texts, items) then
                texts = {}
                for key, value in next, items do
                    texts[key] = value
                end
            end
            texts[index] = to_text(item)
        end
    end
    return table.concat(texts, to_text(separator), first, last)
end

local function is_less(one, other)
    return one < other
end

-- The interpreter checks the time only if the comparison is a function of Lua.
function tables.sort(items, precedes)
    table.sort(items, precedes or is_less)
end

-- Numbers.

local numbers = pick(math, [[abs acos asin atan atan2 ceil cos cosh deg exp floor fmod frexp huge log10 max min modf pi pow rad
    sin sinh sqrt tan tanh]])
numbers.mod = math.fmod

-- Lua 5.1 takes no base.
function numbers.log(number)
    return math.log(number)
end

function numbers.ldexp(number, exponent)
    return math.ldexp(number, to_int(exponent))
end

-- The generator is POSIX's lrand48, as in Redis. Its 48 bits are kept in two halves, so that all products are exact.
local HALF = 2 ^ 24
local RANDOM_MAX = 2 ^ 31 - 1
local state_high, state_low

function numbers.randomseed(seed)
    local bits = bit32.bor(to_int(seed))
    state_high = bits // 2 ^ 8
    state_low = bits % 2 ^ 8 * 2 ^ 16 + 0x330E
end

local function next_fraction()
    local low = state_low * 0xECE66D + 0xB
    state_high = (state_high * 0xECE66D + state_low * 0x5DE + low // HALF) % HALF
    state_low = low % HALF
    return (state_high * 2 ^ 7 + state_low // 2 ^ 17) % RANDOM_MAX / RANDOM_MAX
end

-- Redis cuts the bounds to 32 bits, and then returns numbers outside them. Here they keep their size.
function numbers.random(low, high)
    if not low then
        return next_fraction()
    elseif not high then
        return numbers.random(1, low)
    end
    local lowest = math.modf(low)
    local count = math.modf(high) - lowest + 1
    assert(count > 0, "bad argument to 'random' (interval is empty)")
    return lowest + math.floor(next_fraction() * count)
end

-- Globals.

local globals = pick(_G, [[assert error gcinfo getmetatable ipairs next pairs rawequal rawget rawset select setmetatable tonumber
    type]])
globals._VERSION = "Lua 5.1"
globals.string = table.freeze(strings)
globals.table = table.freeze(tables)
globals.math = table.freeze(numbers)
globals.os = table.freeze({ clock = native.clock })

function globals.tostring(value)
    return tostring(to_text(value))
end

-- Dramatiq unpacks ever longer tables to find this limit of Lua 5.1. With Luau's own limit, that search would hold up the shard.
local UNPACKED_MAX = 7999
function globals.unpack(items, first, last)
    first = first and to_int(first)
    last = last and to_int(last)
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

return { globals = globals, to_text = to_text }
