//! Converts the replies of commands into Lua's values, and the result of a script into a reply, by the rules of Redis.

use bytes::BytesMut;
use mlua::{IntoLua, Lua, Result, Table, Value};
use rivermark_commands::script::ScriptLimit;
use rivermark_protocol::{Protocol, ReplyWriter};
use rivermark_types::limits::SCRIPT_REPLY_DEPTH_MAX;
use rivermark_types::number_text;

use crate::limits::Watchdog;
use crate::number::number_of;

/// Takes one reply off the front. It must come from a [`ReplyWriter`].
pub(crate) fn to_lua(lua: &Lua, reply: &mut &[u8]) -> Result<Value> {
    let end = reply.iter().position(|byte| *byte == b'\r').expect("each line has an end");
    let mark = reply[0];
    let line = &reply[1..end];
    *reply = &reply[end + 2..];
    let number = || String::from_utf8_lossy(line).parse::<f64>().expect("the line is a number");
    match mark {
        b'+' => tagged(lua, "ok", lua.create_string(line)?),
        b'-' => tagged(lua, "err", lua.create_string(line)?),
        b':' => Ok(Value::Number(number())),
        b',' => tagged(lua, "double", number()),
        b'#' => Ok(Value::Boolean(line == b"t")),
        b'_' => Ok(Value::Nil),
        b'$' | b'*' if line == b"-1" => Ok(Value::Boolean(false)),
        b'$' | b'=' => {
            let (text, rest) = reply.split_at(number() as usize);
            *reply = &rest[2..];
            if mark == b'$' {
                return lua.create_string(text).map(Value::String);
            }
            let fields =
                [("format", lua.create_string(&text[..3])?), ("string", lua.create_string(&text[4..])?)];
            tagged(lua, "verbatim_string", lua.create_table_from(fields)?)
        }
        b'%' | b'~' => {
            let table = lua.create_table()?;
            for _ in 0..number() as usize {
                let key = to_lua(lua, reply)?;
                table.raw_set(key, if mark == b'%' { to_lua(lua, reply)? } else { Value::Boolean(true) })?;
            }
            tagged(lua, if mark == b'%' { "map" } else { "set" }, table)
        }
        _ => {
            let length = number() as usize;
            let table = lua.create_table_with_capacity(length, 0)?;
            for index in 1..=length {
                table.raw_set(index, to_lua(lua, reply)?)?;
            }
            Ok(Value::Table(table))
        }
    }
}

fn tagged(lua: &Lua, tag: &str, value: impl IntoLua) -> Result<Value> {
    lua.create_table_from([(tag, value)]).map(Value::Table)
}

/// Writes the result of a script. It ignores metatables, so no code of the script runs.
pub(crate) struct ResultWriter<'a> {
    pub out: BytesMut,
    /// The client's protocol.
    pub protocol: Protocol,
    /// Whether the script has called `redis.setresp(3)`.
    pub has_booleans: bool,
    pub watchdog: &'a Watchdog,
}

impl ResultWriter<'_> {
    pub fn write(&mut self, value: &Value, depth: usize) -> Result<()> {
        self.watchdog.check()?;
        match (value, number_of(value)) {
            (Value::String(text), _) => self.writer().bulk(&text.as_bytes()),
            (Value::Boolean(flag), _) if *flag && !self.has_booleans => self.writer().integer(1),
            (Value::Boolean(flag), _) if self.has_booleans => self.writer().boolean(*flag),
            (Value::Table(_), _) if depth >= SCRIPT_REPLY_DEPTH_MAX => {
                return Err(self.watchdog.exceed(ScriptLimit::Depth));
            }
            (Value::Table(table), _) => self.table(table, depth + 1)?,
            (_, Some(number)) => self.writer().integer(number as i64),
            _ => self.writer().null(),
        }
        self.watchdog.check_reply(self.out.len())
    }

    fn table(&mut self, table: &Table, depth: usize) -> Result<()> {
        if let Value::String(text) = table.raw_get("err")? {
            self.line(b'-', &text.as_bytes());
        } else if let Value::String(text) = table.raw_get("ok")? {
            self.line(b'+', &text.as_bytes());
        } else if let Some(number) = number_of(&table.raw_get("double")?) {
            self.writer().double_text(&number_text(number));
        } else if let Value::String(digits) = table.raw_get("big_number")? {
            match self.protocol {
                Protocol::Resp2 => self.writer().bulk(&digits.as_bytes()),
                Protocol::Resp3 => self.line(b'(', &digits.as_bytes()),
            }
        } else if let Value::Table(verbatim) = table.raw_get("verbatim_string")?
            && let Value::String(text) = verbatim.raw_get("string")?
        {
            self.writer().verbatim(&text.as_bytes());
        } else if let Value::Table(map) = table.raw_get("map")? {
            let pairs = self.pairs(&map)?;
            self.writer().map(pairs.len());
            for (key, value) in pairs {
                self.write(&key, depth)?;
                self.write(&value, depth)?;
            }
        } else if let Value::Table(set) = table.raw_get("set")? {
            let pairs = self.pairs(&set)?;
            self.writer().set(pairs.len());
            for (member, _) in pairs {
                self.write(&member, depth)?;
            }
        } else {
            let length = table.sequence_values::<Value>().count();
            self.writer().array(length);
            for index in 1..=length {
                self.write(&table.raw_get(index)?, depth)?;
            }
        }
        Ok(())
    }

    /// A weak table may lose pairs between two passes, so they are taken at once.
    fn pairs(&self, table: &Table) -> Result<Vec<(Value, Value)>> {
        self.watchdog.check_clock()?;
        table.pairs().collect()
    }

    /// Line ends become blanks, so that a script cannot forge a second reply.
    fn line(&mut self, mark: u8, text: &[u8]) {
        self.out.extend([mark]);
        self.out.extend(text.iter().map(|&byte| if matches!(byte, b'\r' | b'\n') { b' ' } else { byte }));
        self.out.extend(b"\r\n");
    }

    fn writer(&mut self) -> ReplyWriter<'_> {
        ReplyWriter::new(&mut self.out, self.protocol)
    }
}
