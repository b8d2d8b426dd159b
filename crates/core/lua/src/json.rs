//! `cjson`. Scripts rely on it to pass bytes that are no UTF-8, and to read NaN and Infinity, all of which `serde_json` refuses.

use mlua::{Error, Function, Lua, Result, Table, Value};

use crate::limits::Watchdog;
use crate::number::{index_of, number_of, with_digits};

/// A script may lower the depth, but not raise it: each level takes stack.
const DEPTH_MAX: usize = 1000;

pub(crate) struct Encoder<'a> {
    out: Vec<u8>,
    /// The table `JSON_DEFAULTS` of `libraries.lua`, or the script's copy of it.
    options: &'a Table,
    depth_max: usize,
    digits: usize,
    metatable_of: Function,
    watchdog: &'a Watchdog,
}

impl<'a> Encoder<'a> {
    pub fn encode(value: &Value, options: &'a Table, watchdog: &'a Watchdog) -> Result<Vec<u8>> {
        let depth_max = options.raw_get::<usize>("encode_max_depth")?.min(DEPTH_MAX);
        let digits = options.raw_get::<usize>("encode_number_precision")?.clamp(1, 17);
        let metatable_of = options.raw_get("metatable_of")?;
        let mut encoder = Self { out: Vec::new(), options, depth_max, digits, metatable_of, watchdog };
        encoder.value(value, 0)?;
        Ok(encoder.out)
    }

    fn value(&mut self, value: &Value, depth: usize) -> Result<()> {
        self.watchdog.check_buffer(self.out.len())?;
        let Value::Table(table) = value else { return self.scalar(value) };
        if depth >= self.depth_max {
            return Err(Error::runtime(format!("Cannot serialise, excessive nesting ({})", depth + 1)));
        }
        match self.array_length(table)? {
            Some(length) => self.array(table, length, depth + 1),
            None => self.object(table, depth + 1),
        }
    }

    fn array(&mut self, table: &Table, length: usize, depth: usize) -> Result<()> {
        self.out.push(b'[');
        for index in 1..=length {
            if index > 1 {
                self.out.push(b',');
            }
            self.value(&table.raw_get(index)?, depth)?;
        }
        self.out.push(b']');
        Ok(())
    }

    fn object(&mut self, table: &Table, depth: usize) -> Result<()> {
        self.out.push(b'{');
        for (index, pair) in table.pairs::<Value, Value>().enumerate() {
            let (key, value) = pair?;
            if index > 0 {
                self.out.push(b',');
            }
            self.key(&key)?;
            self.value(&value, depth)?;
        }
        self.out.push(b'}');
        Ok(())
    }

    /// `None` if the table is to be an object.
    fn array_length(&self, table: &Table) -> Result<Option<usize>> {
        // `Table::metatable` would panic at the memory limit.
        if let Value::Table(metatable) = self.metatable_of.call(table)?
            && metatable.raw_get("__is_cjson_array")?
        {
            return Ok(Some(table.raw_len()));
        }
        let mut length = 0;
        let mut items: usize = 0;
        for pair in table.pairs::<Value, Value>() {
            self.watchdog.check()?;
            let Some(index) = index_of(&pair?.0) else { return Ok(None) };
            length = length.max(index);
            items += 1;
        }
        if length > items {
            let ratio: usize = self.options.raw_get("sparse_ratio")?;
            if ratio > 0
                && length > items.saturating_mul(ratio)
                && length > self.options.raw_get("sparse_safe")?
            {
                let converts = self.options.raw_get("sparse_convert")?;
                return if converts { Ok(None) } else { Err(refusal("table", "excessively sparse array")) };
            }
        }
        Ok(Some(length).filter(|length| *length > 0))
    }

    fn key(&mut self, key: &Value) -> Result<()> {
        match (key, number_of(key)) {
            (Value::String(text), _) => self.string(&text.as_bytes())?,
            (_, Some(number)) => self.string(with_digits(number, self.digits).as_bytes())?,
            _ => return Err(refusal(key.type_name(), "table key must be a number or string")),
        }
        self.out.push(b':');
        Ok(())
    }

    fn scalar(&mut self, value: &Value) -> Result<()> {
        match (value, number_of(value)) {
            (Value::String(text), _) => self.string(&text.as_bytes())?,
            (Value::Nil | Value::LightUserData(_), _) => self.out.extend(b"null"),
            (Value::Boolean(flag), _) => self.out.extend(flag.to_string().bytes()),
            (_, Some(number)) if number.is_finite() => {
                self.out.extend(with_digits(number, self.digits).bytes())
            }
            (_, Some(number)) => match self.options.raw_get("encode_invalid_numbers")? {
                Value::Boolean(false) => return Err(refusal("number", "must not be NaN or Inf")),
                Value::String(form) if form == "null" => self.out.extend(b"null"),
                _ => self.out.extend(with_digits(number, self.digits).bytes()),
            },
            _ => return Err(refusal(value.type_name(), "type not supported")),
        }
        Ok(())
    }

    fn string(&mut self, text: &[u8]) -> Result<()> {
        self.out.push(b'"');
        for chunk in text.chunks(4096) {
            self.watchdog.check_buffer(self.out.len())?;
            for &byte in chunk {
                match byte {
                    b'"' | b'\\' | b'/' => self.out.extend([b'\\', byte]),
                    0x08 => self.out.extend(b"\\b"),
                    b'\t' => self.out.extend(b"\\t"),
                    b'\n' => self.out.extend(b"\\n"),
                    0x0c => self.out.extend(b"\\f"),
                    b'\r' => self.out.extend(b"\\r"),
                    _ if byte.is_ascii_control() => self.out.extend(format!("\\u{byte:04x}").bytes()),
                    _ => self.out.push(byte),
                }
            }
        }
        self.out.push(b'"');
        Ok(())
    }
}

fn refusal(kind: &str, reason: &str) -> Error {
    Error::runtime(format!("Cannot serialise {kind}: {reason}"))
}

pub(crate) struct Decoder<'a> {
    lua: &'a Lua,
    text: &'a [u8],
    at: usize,
    depth_max: usize,
    array_metatable: Option<Table>,
    takes_invalid_numbers: bool,
    watchdog: &'a Watchdog,
}

impl<'a> Decoder<'a> {
    pub fn decode(lua: &'a Lua, text: &'a [u8], options: &Table, watchdog: &'a Watchdog) -> Result<Value> {
        let depth_max = options.raw_get::<usize>("decode_max_depth")?.min(DEPTH_MAX);
        let marks_arrays = options.raw_get("decode_array_with_array_mt")?;
        let array_metatable = if marks_arrays { options.raw_get("array_metatable")? } else { None };
        let takes_invalid_numbers = options.raw_get("decode_invalid_numbers")?;
        let mut decoder =
            Self { lua, text, at: 0, depth_max, array_metatable, takes_invalid_numbers, watchdog };
        let value = decoder.value(0)?;
        if decoder.peek().is_some() { Err(decoder.expected("the end")) } else { Ok(value) }
    }

    fn value(&mut self, depth: usize) -> Result<Value> {
        self.watchdog.check()?;
        match self.peek() {
            Some(b'[' | b'{') if depth >= self.depth_max => Err(self.too_deep()),
            Some(b'[') => self.array(depth + 1).map(Value::Table),
            Some(b'{') => self.object(depth + 1).map(Value::Table),
            Some(b'"') => self.string(),
            _ => self.word(),
        }
    }

    fn array(&mut self, depth: usize) -> Result<Table> {
        let table = self.lua.create_table()?;
        self.at += 1;
        let mut has_more = !self.skip(b']');
        while has_more {
            table.raw_push(self.value(depth)?)?;
            has_more = self.continues(b']')?;
        }
        table.set_metatable(self.array_metatable.clone())?;
        Ok(table)
    }

    fn object(&mut self, depth: usize) -> Result<Table> {
        let table = self.lua.create_table()?;
        self.at += 1;
        let mut has_more = !self.skip(b'}');
        while has_more {
            table.raw_set(self.key()?, self.value(depth)?)?;
            has_more = self.continues(b'}')?;
        }
        Ok(table)
    }

    fn key(&mut self) -> Result<Value> {
        if self.peek() != Some(b'"') {
            return Err(self.expected("object key string"));
        }
        let key = self.string()?;
        if self.skip(b':') { Ok(key) } else { Err(self.expected("colon")) }
    }

    /// Takes a comma, or the end of an array or an object.
    fn continues(&mut self, end: u8) -> Result<bool> {
        if self.skip(b',') {
            Ok(true)
        } else if self.skip(end) {
            Ok(false)
        } else {
            Err(self.expected(if end == b']' { "comma or array end" } else { "comma or object end" }))
        }
    }

    fn word(&mut self) -> Result<Value> {
        let rest = &self.text[self.at..];
        let length =
            rest.iter().take_while(|byte| byte.is_ascii_alphanumeric() || b"+-.".contains(byte)).count();
        let value = match &*String::from_utf8_lossy(&rest[..length]) {
            "true" => Value::Boolean(true),
            "false" => Value::Boolean(false),
            "null" => Value::NULL,
            word => Value::Number(self.number(word).ok_or_else(|| self.expected("value"))?),
        };
        self.at += length;
        Ok(value)
    }

    /// The numbers that JSON does not have are those such as `+1`, `01`, `0x1f`, `nan` and `inf`.
    fn number(&self, word: &str) -> Option<f64> {
        let (sign, digits) = word.strip_prefix('-').map_or((1.0, word), |digits| (-1.0, digits));
        let is_valid =
            matches!(digits.as_bytes(), [b'1'..=b'9', ..] | [b'0'] | [b'0', b'.' | b'e' | b'E', ..]);
        if !is_valid && !self.takes_invalid_numbers {
            return None;
        }
        match digits.strip_prefix("0x").or_else(|| digits.strip_prefix("0X")) {
            Some(hexadecimal) => u64::from_str_radix(hexadecimal, 16).ok().map(|number| sign * number as f64),
            None => word.parse().ok(),
        }
    }

    fn string(&mut self) -> Result<Value> {
        let mut bytes = Vec::new();
        self.at += 1;
        loop {
            match self.take().ok_or_else(|| self.expected("the end of the string"))? {
                b'"' => return self.lua.create_string(bytes).map(Value::String),
                b'\\' => {
                    let character = self.escape().ok_or_else(|| self.expected("an escape code"))?;
                    bytes.extend(character.encode_utf8(&mut [0; 4]).bytes());
                }
                byte => bytes.push(byte),
            }
        }
    }

    fn escape(&mut self) -> Option<char> {
        match self.take()? {
            byte @ (b'"' | b'\\' | b'/') => Some(byte.into()),
            b'b' => Some('\x08'),
            b't' => Some('\t'),
            b'n' => Some('\n'),
            b'f' => Some('\x0c'),
            b'r' => Some('\r'),
            b'u' => {
                let first = self.code_unit()?;
                if let Some(character) = char::from_u32(first.into()) {
                    return Some(character);
                }
                if [self.take()?, self.take()?] != *b"\\u" {
                    return None;
                }
                char::decode_utf16([first, self.code_unit()?]).next()?.ok()
            }
            _ => None,
        }
    }

    fn code_unit(&mut self) -> Option<u16> {
        let mut unit = 0;
        for _ in 0..4 {
            unit = unit * 16 + char::from(self.take()?).to_digit(16)? as u16;
        }
        Some(unit)
    }

    fn take(&mut self) -> Option<u8> {
        let byte = *self.text.get(self.at)?;
        self.at += 1;
        Some(byte)
    }

    /// The next byte that is no white space.
    fn peek(&mut self) -> Option<u8> {
        let rest = self.text[self.at..].trim_ascii_start();
        self.at = self.text.len() - rest.len();
        rest.first().copied()
    }

    fn skip(&mut self, byte: u8) -> bool {
        let is_next = self.peek() == Some(byte);
        if is_next {
            self.at += 1;
        }
        is_next
    }

    fn expected(&self, what: &str) -> Error {
        let found = if self.at < self.text.len() { "invalid token" } else { "T_END" };
        Error::runtime(format!("Expected {what} but found {found} at character {}", self.at + 1))
    }

    fn too_deep(&self) -> Error {
        let depth = self.depth_max + 1;
        Error::runtime(format!(
            "Found too many nested data structures ({depth}) at character {}",
            self.at + 1
        ))
    }
}
