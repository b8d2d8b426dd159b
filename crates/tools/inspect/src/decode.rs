//! Decodes values in gzip, zstd and MessagePack, for display and search. The stored bytes never change.

use std::io::Read;

use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use rivermark_output::human;
use rmpv::ValueRef;

/// How much the values of one entry may decompress to in a search.
pub const SEARCHED_BYTES_MAX: usize = 16 << 20;
/// The parser builds a tree, which takes up to 32 bytes for each byte.
const MESSAGE_PACK_BYTES_MAX: usize = 2 << 20;
const DEPTH_MAX: usize = 128;
/// 128 MiB, which `zstd --long` needs. Memory is touched only as far as the output goes.
const ZSTD_WINDOW_LOG_MAX: u32 = 27;

#[derive(Debug)]
pub struct Decoded {
    pub encoding: &'static str,
    /// MessagePack has become JSON.
    pub bytes: Vec<u8>,
    /// False if the limit was reached, or the rest is damaged.
    pub is_complete: bool,
}

/// `None` for a value in no known encoding. It decompresses at most `bytes_max` bytes.
pub fn decode(value: &[u8], bytes_max: usize) -> Option<Decoded> {
    let (reader, encodings): (Box<dyn Read>, _) = match value {
        [0x1f, 0x8b, ..] => (Box::new(flate2::bufread::MultiGzDecoder::new(value)), ["gzip", "gzip+msgpack"]),
        [0x28, 0xb5, 0x2f, 0xfd, ..] => {
            let mut decoder = zstd::Decoder::with_buffer(value).ok()?;
            decoder.window_log_max(ZSTD_WINDOW_LOG_MAX).ok()?;
            (Box::new(decoder), ["zstd", "zstd+msgpack"])
        }
        _ => {
            return message_pack(value).map(|bytes| Decoded {
                encoding: "msgpack",
                bytes,
                is_complete: true,
            });
        }
    };
    let mut bytes = Vec::new();
    let is_complete =
        reader.take(bytes_max as u64 + 1).read_to_end(&mut bytes).is_ok() && bytes.len() <= bytes_max;
    Some(match message_pack(&bytes).filter(|_| is_complete) {
        Some(bytes) => Decoded { encoding: encodings[1], bytes, is_complete },
        None if bytes.is_empty() && !is_complete => return None,
        None => Decoded { encoding: encodings[0], bytes, is_complete },
    })
}

/// MessagePack has no magic number, so only a map or an array that fills the whole value counts.
fn message_pack(mut value: &[u8]) -> Option<Vec<u8>> {
    if !matches!(value, [0x80..=0x9f | 0xdc..=0xdf, ..]) || value.len() > MESSAGE_PACK_BYTES_MAX {
        return None;
    }
    let tree = rmpv::decode::read_value_ref_with_max_depth(&mut value, DEPTH_MAX).ok()?;
    let mut json = String::new();
    value.is_empty().then(|| write_json(&tree, &mut json))??;
    Some(json.into_bytes())
}

/// Binary strings become base64 unless they are text, and timestamps become ISO 8601.
fn write_json(value: &ValueRef<'_>, json: &mut String) -> Option<()> {
    let string = |bytes: &[u8]| {
        serde_json::Value::from(
            str::from_utf8(bytes).map_or_else(|_| BASE64_STANDARD.encode(bytes), str::to_owned),
        )
        .to_string()
    };
    let scalar = match value {
        ValueRef::Nil => "null".to_owned(),
        ValueRef::Boolean(value) => value.to_string(),
        ValueRef::Integer(number) => number.to_string(),
        ValueRef::F32(number) => serde_json::to_string(number).ok()?,
        ValueRef::F64(number) => serde_json::to_string(number).ok()?,
        ValueRef::String(text) => string(text.as_bytes()),
        ValueRef::Ext(-1, bytes) => {
            timestamp(bytes).map_or_else(|| string(bytes), |time| string(time.as_bytes()))
        }
        ValueRef::Binary(bytes) | ValueRef::Ext(_, bytes) => string(bytes),
        ValueRef::Array(elements) => {
            json.push('[');
            for (position, element) in elements.iter().enumerate() {
                if position > 0 {
                    json.push(',');
                }
                write_json(element, json)?;
            }
            "]".to_owned()
        }
        ValueRef::Map(members) => {
            json.push('{');
            for (position, (name, value)) in members.iter().enumerate() {
                if position > 0 {
                    json.push(',');
                }
                json.push_str(&match name {
                    ValueRef::String(text) => string(text.as_bytes()),
                    ValueRef::Binary(bytes) => string(bytes),
                    ValueRef::Array(_) | ValueRef::Map(_) => return None,
                    other => string(other.to_string().as_bytes()),
                });
                json.push(':');
                write_json(value, json)?;
            }
            "}".to_owned()
        }
    };
    json.push_str(&scalar);
    Some(())
}

/// The forms of 32 and 64 bits, which cover the years 1970 to 2514.
fn timestamp(bytes: &[u8]) -> Option<String> {
    let packed = bytes
        .try_into()
        .map(u64::from_be_bytes)
        .or(bytes.try_into().map(|bytes| u32::from_be_bytes(bytes).into()))
        .ok()?;
    let seconds = packed & ((1 << 34) - 1);
    let nanos = packed >> 34;
    let whole = human::utc(seconds * 1000).replace(' ', "T");
    Some(format!("{}.{:03}Z", whole.split('.').next()?, nanos / 1_000_000))
}
