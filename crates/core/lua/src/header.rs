//! The first line of a script or a library, such as `#!lua flags=no-writes`. Errors have Redis's wording.

use rivermark_commands::script::ScriptFlags;

/// The words behind `#!`, and the code. The code keeps the line end, so that its lines keep their numbers.
pub(crate) fn split(source: &[u8]) -> (Option<Vec<String>>, &[u8]) {
    let Some(rest) = source.strip_prefix(b"#!") else { return (None, source) };
    let (line, code) = rest.split_at(rest.iter().position(|byte| *byte == b'\n').unwrap_or(rest.len()));
    let line = String::from_utf8_lossy(line).replace(['"', '\''], "");
    let (engine, options) = line.split_once(char::is_whitespace).unwrap_or((&line, ""));
    (Some([engine].into_iter().chain(options.split_whitespace()).map(str::to_owned).collect()), code)
}

/// The flags that a script declares; `None` if it has no such line.
///
/// # Errors
/// The line names another engine, or an unknown option or flag.
pub fn script_flags(source: &[u8]) -> Result<Option<ScriptFlags>, String> {
    let (Some(words), code) = split(source) else { return Ok(None) };
    if code.is_empty() {
        return Err("Invalid script shebang".into());
    }
    if words[0] != "lua" {
        return Err(format!("Unexpected engine in script shebang: #!{}", words[0]));
    }
    let mut flags = ScriptFlags::default();
    for option in &words[1..] {
        let names =
            option.strip_prefix("flags=").ok_or_else(|| format!("Unknown lua shebang option: {option}"))?;
        for name in names.split_terminator(',') {
            flags = flags.with(name).ok_or_else(|| format!("Unexpected flag in script shebang: {name}"))?;
        }
    }
    Ok(Some(flags))
}

/// # Errors
/// The first line is not `#!lua name=…`, with a valid name.
pub fn library_name(source: &[u8]) -> Result<String, String> {
    let (Some(words), code) = split(source) else { return Err("Missing library metadata".into()) };
    if code.is_empty() {
        return Err("Invalid library metadata".into());
    }
    let mut found = None;
    for option in &words[1..] {
        let named = option.split_once('=').filter(|(word, _)| word.eq_ignore_ascii_case("name"));
        let (_, name) = named.ok_or_else(|| format!("Invalid metadata value given: {option}"))?;
        if found.replace(name).is_some() {
            return Err("Invalid metadata value, name argument was given multiple times".into());
        }
    }
    let name = found.ok_or("Library name was not given")?;
    if name.is_empty() || !name.bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b'_') {
        let rule = "letters, numbers, or underscores(_) and must be at least one character long";
        return Err(format!("Library names can only contain {rule}"));
    }
    if !words[0].eq_ignore_ascii_case("lua") {
        return Err(format!("Engine '{}' not found", words[0]));
    }
    Ok(name.to_owned())
}
