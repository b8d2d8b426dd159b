//! Entries as rows of CSV, whose first row has the names of the fields. Values stay text, exactly as they are written.

use std::io::{BufRead, Cursor, Read};

use csv::{ByteRecord, ReaderBuilder};

use super::{Fields, decoded};

const DELIMITERS: [u8; 4] = *b",;\t|";
/// A last row, by which a quote that is never closed shows. The parser would take the rest of the file for one value.
const END: &[u8] = b"\0end\0";

/// Passes on each row that is not empty, until `each` returns false. Without `delimiter`, the header decides.
///
/// # Errors
/// The message has the number of the line.
pub fn read_csv(
    input: impl BufRead,
    delimiter: Option<u8>,
    mut each: impl FnMut(Fields) -> bool,
) -> Result<(), String> {
    let mut input = decoded(input)?;
    let mut start = Vec::new();
    while start.trim_ascii().is_empty()
        && input.read_until(b'\n', &mut start).map_err(|error| error.to_string())? > 0
    {}
    if matches!(start.trim_ascii_start(), [b'{', b'"', ..] | [b'[', b'{', ..]) {
        return Err("it is JSON: leave out --csv".to_owned());
    }
    let delimiter = match (delimiter, take_declared(&mut start)) {
        (Some(known), _) | (None, Some(known)) => Some(known),
        (None, None) => detect(&start)?,
    };
    let input = Cursor::new(start).chain(input).chain(&b"\n"[..]).chain(END);
    let reader = ReaderBuilder::new()
        .has_headers(false)
        .flexible(true)
        .delimiter(delimiter.unwrap_or(b','))
        .from_reader(input);
    let mut header: Option<ByteRecord> = None;
    for row in reader.into_byte_records() {
        let row = row.map_err(|error| error.to_string())?;
        if row.as_slice().trim_ascii().is_empty() || row.as_slice() == END {
            continue;
        }
        let line = row.position().map_or(0, |position| position.line());
        let invalid = |reason: String| format!("line {line}: {reason}");
        check(&row, delimiter.is_some()).map_err(|reason| invalid(reason.to_owned()))?;
        let Some(header) = &header else {
            header = Some(row);
            continue;
        };
        if !each(fields(header, &row).map_err(invalid)?) {
            break;
        }
    }
    Ok(())
}

/// Excel reads a first line such as `sep=;`.
fn take_declared(start: &mut Vec<u8>) -> Option<u8> {
    let &[delimiter, b'\r' | b'\n', ..] = start.strip_prefix(b"sep=")? else { return None };
    start.drain(..5);
    Some(delimiter)
}

/// `None` for a single column.
fn detect(start: &[u8]) -> Result<Option<u8>, String> {
    let header = start.trim_ascii_start().split(|byte| *byte == b'\r').next().unwrap_or_default();
    let is_used = |delimiter: &u8| {
        header.split(|byte| *byte == b'"').step_by(2).any(|unquoted| unquoted.contains(delimiter))
    };
    match DELIMITERS.into_iter().filter(is_used).collect::<Vec<_>>()[..] {
        [] => Ok(None),
        [only] => Ok(Some(only)),
        _ => {
            Err("the first line has several characters that could separate columns: give --delimiter"
                .to_owned())
        }
    }
}

fn check(row: &ByteRecord, has_delimiter: bool) -> Result<(), &'static str> {
    if row.as_slice().ends_with(END) {
        Err("a quote is never closed")
    } else if str::from_utf8(row.as_slice()).is_err() {
        Err("it is not UTF-8 text: save the file with that encoding")
    } else if !has_delimiter && row.as_slice().iter().any(|byte| DELIMITERS[1..].contains(byte)) {
        Err(
            "it seems to have several columns, but the first line has one: remove what precedes the header, or give --delimiter",
        )
    } else {
        Ok(())
    }
}

/// Spreadsheets add columns without a name and without values.
fn fields(header: &ByteRecord, row: &ByteRecord) -> Result<Fields, String> {
    let mut fields = Fields::new();
    for column in 0..header.len().max(row.len()) {
        let name = header.get(column).unwrap_or_default().trim_ascii();
        match (name, row.get(column)) {
            ([], None | Some([])) => {}
            ([], Some(_)) => {
                return Err(format!(
                    "column {} has no name: the first line must name every column, and a value with the delimiter needs quotes",
                    column + 1
                ));
            }
            (_, None) => return Err(format!("it has only {} of {} columns", row.len(), header.len())),
            (_, Some(value)) => fields.push((name.to_vec(), value.to_vec())),
        }
    }
    Ok(fields)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(bytes: &[u8]) -> Result<String, String> {
        let mut all = Vec::new();
        read_csv(bytes, None, |fields| {
            all.extend(
                fields
                    .into_iter()
                    .map(|(name, value)| String::from_utf8_lossy(&[name, value].join(&b'=')).into_owned()),
            );
            true
        })?;
        Ok(all.join(" "))
    }

    #[test]
    fn a_table_reads_the_same_however_it_was_saved() {
        let utf_16: Vec<u8> =
            "\u{feff}id\tprice\r\n007\t1,50\r\né\t\r\n".encode_utf16().flat_map(u16::to_le_bytes).collect();
        let texts = [
            "id,price\n007,\"1,50\"\né,",
            "\u{feff}sep=;\r\nid;price;;\r\n007;1,50;;\r\n;;;\r\né;;;\r\n",
            "\nid; price\r007;1,50\ré;\r",
        ];
        for bytes in texts.map(str::as_bytes).into_iter().chain([&utf_16[..]]) {
            assert_eq!(
                read(bytes).as_deref(),
                Ok("id=007 price=1,50 id=é price="),
                "{}",
                bytes.escape_ascii()
            );
        }
    }

    #[test]
    fn what_would_be_misread_is_refused() {
        for (bytes, reason) in [
            (&b"a,b\n1,\"x\n2,y\n"[..], "line 2: a quote"),
            (b"a,b\n1,2\n1,2,3\n", "line 3: column 3"),
            (br#"{"a":1,"b":2}"#, "JSON"),
            (b"a,b\n1\n", "1 of 2"),
            (b"Orders\na;b\n1;2\n", "precedes the header"),
            (b"a;price, net\n1;2,5\n", "--delimiter"),
            (b"a\n\xe9\n", "UTF-8"),
            (b"\x1f\x8b\x08", "zcat"),
        ] {
            assert!(read(bytes).expect_err(reason).contains(reason), "{:?}", read(bytes));
        }
    }
}
