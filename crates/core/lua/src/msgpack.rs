//! `cmsgpack`: converts between Lua's values and MessagePack.

use mlua::{Error, ExternalResult, Lua, Result, Table, Value};
use rmp::{Marker, decode, encode};
use rmpv::ValueRef;

use crate::limits::Watchdog;
use crate::number::{index_of, number_of};

/// As in Redis, a deeper table is packed as nil, which also ends a cycle.
const PACKED_DEPTH_MAX: usize = 16;
const UNPACKED_DEPTH_MAX: usize = 256;

pub(crate) fn pack(value: &Value, depth: usize, out: &mut Vec<u8>, watchdog: &Watchdog) -> Result<()> {
    watchdog.check_buffer(out.len())?;
    match (value, number_of(value)) {
        (Value::Boolean(flag), _) => encode::write_bool(out, *flag).into_lua_err(),
        (Value::String(text), _) => {
            let bytes = text.as_bytes();
            encode::write_str_len(out, bytes.len() as u32).into_lua_err()?;
            out.extend_from_slice(&bytes);
            Ok(())
        }
        (Value::Table(table), _) if depth < PACKED_DEPTH_MAX => pack_table(table, depth + 1, out, watchdog),
        (_, Some(number))
            if number.fract() == 0.0 && (i64::MIN as f64..i64::MAX as f64).contains(&number) =>
        {
            encode::write_sint(out, number as i64).map(drop).into_lua_err()
        }
        (_, Some(number)) if f64::from(number as f32) == number => {
            encode::write_f32(out, number as f32).into_lua_err()
        }
        (_, Some(number)) => encode::write_f64(out, number).into_lua_err(),
        _ => encode::write_nil(out).into_lua_err(),
    }
}

fn pack_table(table: &Table, depth: usize, out: &mut Vec<u8>, watchdog: &Watchdog) -> Result<()> {
    let mut count = 0;
    let mut highest = 0;
    for pair in table.pairs::<Value, Value>() {
        watchdog.check()?;
        highest = highest.max(index_of(&pair?.0).unwrap_or(usize::MAX));
        count += 1;
    }
    if highest == count {
        encode::write_array_len(out, count as u32).into_lua_err()?;
        for index in 1..=count {
            pack(&table.raw_get(index)?, depth, out, watchdog)?;
        }
        return Ok(());
    }
    encode::write_map_len(out, count as u32).into_lua_err()?;
    for pair in table.pairs::<Value, Value>() {
        let (key, value) = pair?;
        pack(&key, depth, out, watchdog)?;
        pack(&value, depth, out, watchdog)?;
    }
    Ok(())
}

/// Takes one value off the front. Arrays and maps go straight into tables, whose memory is limited.
pub(crate) fn unpack(lua: &Lua, input: &mut &[u8], depth: usize, watchdog: &Watchdog) -> Result<Value> {
    watchdog.check()?;
    if depth > UNPACKED_DEPTH_MAX {
        return Err(Error::runtime("Too many nested tables in input."));
    }
    match Marker::from_u8(*input.first().ok_or_else(truncated)?) {
        Marker::FixArray(_) | Marker::Array16 | Marker::Array32 => {
            let table = lua.create_table()?;
            for index in 1..=decode::read_array_len(input).map_err(|_| truncated())? {
                table.raw_set(index, unpack(lua, input, depth + 1, watchdog)?)?;
            }
            Ok(Value::Table(table))
        }
        Marker::FixMap(_) | Marker::Map16 | Marker::Map32 => {
            let table = lua.create_table()?;
            for _ in 0..decode::read_map_len(input).map_err(|_| truncated())? {
                let key = unpack(lua, input, depth + 1, watchdog)?;
                table.raw_set(key, unpack(lua, input, depth + 1, watchdog)?)?;
            }
            Ok(Value::Table(table))
        }
        Marker::Reserved => Err(malformed()),
        _ => unpack_scalar(lua, input),
    }
}

fn unpack_scalar(lua: &Lua, input: &mut &[u8]) -> Result<Value> {
    Ok(match rmpv::decode::read_value_ref(input).map_err(|_| truncated())? {
        ValueRef::Nil => Value::Nil,
        ValueRef::Boolean(flag) => Value::Boolean(flag),
        ValueRef::Integer(integer) => Value::Number(integer.as_f64().ok_or_else(malformed)?),
        ValueRef::F32(number) => Value::Number(number.into()),
        ValueRef::F64(number) => Value::Number(number),
        ValueRef::String(text) => Value::String(lua.create_string(text.as_bytes())?),
        ValueRef::Binary(bytes) => Value::String(lua.create_string(bytes)?),
        ValueRef::Array(_) | ValueRef::Map(_) | ValueRef::Ext(..) => return Err(malformed()),
    })
}

fn truncated() -> Error {
    Error::runtime("Missing bytes in input.")
}

fn malformed() -> Error {
    Error::runtime("Bad data format in input.")
}
