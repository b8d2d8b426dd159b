//! Compiles and runs scripts and the functions of libraries.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use mlua::chunk::ChunkMode;
use mlua::{Error, Function, Lua, LuaString, Result, Table, Value, Variadic, VmState};
use rivermark_commands::script::{FunctionInfo, KillSwitch, Script, ScriptFlags, ScriptLimit, ScriptLimits};
use rivermark_protocol::commands::scripts::sha1_hex;
use rivermark_protocol::{Protocol, RedisVersion, Request};
use rivermark_types::limits::SCRIPT_BYTES_MAX;
use rivermark_types::number_text;

use crate::limits::{Allowance, Clocks, Watchdog, with_stack};
use crate::number::number_of;
use crate::replies::{ResultWriter, to_lua};
use crate::timer::Timer;
use crate::{header, json, msgpack, varargs};

/// If compiled scripts and the variables of libraries take more than this, the interpreter starts afresh.
const KEPT_BYTES_MAX: usize = 16 << 20;
/// A program that puts its arguments into the source would otherwise fill that room, in each interpreter of each node.
const COMPILED_SCRIPTS_MAX: usize = 1024;

/// What a script may do outside the interpreter.
pub trait Host {
    /// Runs a command, and appends its reply to `out`.
    ///
    /// # Errors
    /// The script must end at once.
    fn call(
        &mut self,
        request: &Request,
        protocol: Protocol,
        out: &mut BytesMut,
    ) -> std::result::Result<(), Aborted>;

    /// Whether the user may run a command; `None` if there is no such command.
    fn is_allowed(&mut self, request: &Request) -> Option<bool>;

    fn log(&mut self, level: u8, message: &[u8]);

    /// Returns what the script may use now. It is asked before the script begins, and after each command.
    fn allowance(&self) -> Allowance;
}

/// The host has ended the script, and knows why.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Aborted;

pub struct Invocation<'a> {
    pub script: &'a Script,
    /// Set if the script is a library.
    pub function: Option<&'a [u8]>,
    pub keys: Vec<&'a [u8]>,
    pub arguments: Vec<&'a [u8]>,
    /// The protocol of the reply.
    pub protocol: Protocol,
    pub seed: u64,
    /// The initial limit on its CPU time, and the cap on that of its command.
    pub time: (Duration, Duration),
}

pub struct Interpreter {
    watchdog: Arc<Watchdog>,
    /// Created when it is first needed.
    sandbox: Option<Sandbox>,
}

struct Sandbox {
    lua: Lua,
    /// The table that `sandbox.lua` returns.
    exports: Table,
    run: Function,
    /// Compiled scripts, and the functions that each library has registered, by their hashes.
    scripts: BTreeMap<Vec<u8>, Function>,
    libraries: BTreeMap<Vec<u8>, Table>,
}

impl Interpreter {
    pub fn new(clocks: Clocks) -> Self {
        Self { watchdog: Arc::new(Watchdog::new(clocks)), sandbox: None }
    }

    /// The scripts that run from now on share one [`Timer`].
    pub fn begin_command(&mut self, kill_switch: Arc<KillSwitch>) {
        self.watchdog.begin_command(kill_switch);
    }

    pub fn timer(&self) -> Timer {
        self.watchdog.timer()
    }

    /// Returns the encoded reply, which is an error if the script has failed. It means nothing if the script was aborted or killed.
    ///
    /// # Errors
    /// The script has exceeded a limit.
    pub fn run(
        &mut self,
        call: &Invocation<'_>,
        host: &mut dyn Host,
    ) -> std::result::Result<Bytes, ScriptLimit> {
        let result =
            self.within(call.time, host.allowance(), |sandbox, watchdog| sandbox.run(call, host, watchdog))?;
        Ok(result.unwrap_or_else(|message| format!("-ERR {}\r\n", message.replace(['\r', '\n'], " ")).into()))
    }

    /// Checks that a script compiles.
    ///
    /// # Errors
    /// The script does not compile.
    pub fn check_script(&mut self, script: &Script, limits: ScriptLimits) -> std::result::Result<(), String> {
        header::script_flags(&script.source)?;
        let compiled = self.alone(limits, |sandbox, _| sandbox.script(script).map(drop));
        compiled.unwrap_or_else(|_| Err("Error compiling script: it exceeds script-max-memory".into()))
    }

    /// Runs a library's code, and returns the functions that it has registered, in the order of their names.
    ///
    /// # Errors
    /// The code does not compile, fails, or registers nothing.
    pub fn functions_of(
        &mut self,
        library: &Script,
        limits: ScriptLimits,
    ) -> std::result::Result<Vec<FunctionInfo>, String> {
        match self.alone(limits, |sandbox, _| describe(&sandbox.library(library)?)) {
            Ok(functions) => functions,
            Err(ScriptLimit::Time) => Err("FUNCTION LOAD timeout".into()),
            Err(_) => Err("Error registering functions: the library exceeds script-max-memory".into()),
        }
    }

    /// Runs work that is a command of its own, and has no extension.
    fn alone<T>(
        &mut self,
        limits: ScriptLimits,
        work: impl FnOnce(&mut Sandbox, &Watchdog) -> Result<T>,
    ) -> std::result::Result<std::result::Result<T, String>, ScriptLimit> {
        self.begin_command(Arc::default());
        let time = Duration::from_millis(limits.time_ms);
        let allowance =
            Allowance { earned: Duration::ZERO, memory_bytes: limits.memory_bytes as usize, reply_bytes: 0 };
        self.within((time, time), allowance, work)
    }

    fn within<T>(
        &mut self,
        (initial, cap): (Duration, Duration),
        allowance: Allowance,
        work: impl FnOnce(&mut Sandbox, &Watchdog) -> Result<T>,
    ) -> std::result::Result<std::result::Result<T, String>, ScriptLimit> {
        let watchdog = &self.watchdog;
        let sandbox =
            self.sandbox.get_or_insert_with(|| Sandbox::new(watchdog).expect("the sandbox is valid Lua"));
        watchdog.begin_script(&sandbox.lua, initial, cap);
        let result =
            watchdog.allow(&sandbox.lua, allowance).and_then(|()| with_stack(|| work(sandbox, watchdog)));
        let lacks_memory = matches!(result.as_ref().map_err(root_cause), Err(Error::MemoryError(_)));
        let exceeded = watchdog.take_exceeded().or(lacks_memory.then_some(ScriptLimit::Memory));
        if exceeded.is_some() || sandbox.keeps_too_much() {
            self.sandbox = None;
        }
        match exceeded {
            Some(limit) => Err(limit),
            None => Ok(result.map_err(|error| message_of(&error))),
        }
    }
}

impl Sandbox {
    fn new(watchdog: &Arc<Watchdog>) -> Result<Self> {
        let lua = Lua::new();
        let native = native_functions(&lua, watchdog)?;
        // Each file builds on what the one before it returns.
        let mut exports = lua.create_table()?;
        for source in
            [include_str!("standard.lua"), include_str!("libraries.lua"), include_str!("sandbox.lua")]
        {
            exports = lua.load(source).set_name("=sandbox").call((&native, exports))?;
        }
        let watchdog = Arc::clone(watchdog);
        lua.set_interrupt(move |lua| {
            watchdog.check()?;
            watchdog.check_memory(lua, 0).map(|()| VmState::Continue)
        });
        Ok(Self {
            lua,
            run: exports.raw_get("run")?,
            exports,
            scripts: BTreeMap::new(),
            libraries: BTreeMap::new(),
        })
    }

    fn run(&mut self, call: &Invocation<'_>, host: &mut dyn Host, watchdog: &Watchdog) -> Result<Bytes> {
        let function = match call.function {
            None => self.script(call.script)?,
            Some(name) => {
                let registered: Table =
                    self.library(call.script)?.raw_get(self.lua.create_string(name.to_ascii_lowercase())?)?;
                registered.raw_get("callback")?
            }
        };
        let name = self.lua.create_string(call.function.unwrap_or(&call.script.hash))?;
        let keys = self.array(&call.keys)?;
        let arguments = self.array(&call.arguments)?;
        let mut reply = BytesMut::new();
        let (result, has_booleans): (Value, bool) = self.lua.scope(|scope| {
            let host = scope.create_function_mut(|lua, (operation, words): (u8, Variadic<Value>)| {
                ask_host(lua, host, operation, &words, &mut reply, watchdog)
            })?;
            self.run.call((host, function, name, keys, arguments, call.seed as i32))
        })?;
        let mut writer =
            ResultWriter { out: BytesMut::new(), protocol: call.protocol, has_booleans, watchdog };
        writer.write(&result, 0)?;
        Ok(writer.out.freeze())
    }

    fn array(&self, texts: &[&[u8]]) -> Result<Table> {
        self.lua.create_sequence_from(texts.iter().map(LuaString::wrap))
    }

    fn script(&mut self, script: &Script) -> Result<Function> {
        if let Some(known) = self.scripts.get(&script.hash[..]) {
            return Ok(known.clone());
        }
        // The globals have these too, but local variables are several times faster.
        let code = [b"local KEYS, ARGV = ...; ", header::split(&script.source).1].concat();
        let compiled = compile(&self.lua, &code, "=user_script", self.exports.raw_get("globals")?);
        let function =
            compiled.map_err(|error| in_context("Error compiling script (new function)", error))?;
        if self.scripts.len() >= COMPILED_SCRIPTS_MAX {
            self.scripts.clear();
        }
        self.scripts.insert(script.hash.to_vec(), function.clone());
        Ok(function)
    }

    fn library(&mut self, library: &Script) -> Result<Table> {
        if let Some(known) = self.libraries.get(&library.hash[..]) {
            return Ok(known.clone());
        }
        let globals = self.exports.raw_get("library_globals")?;
        let compiled = compile(&self.lua, header::split(&library.source).1, "=user_function", globals);
        let code = compiled.map_err(|error| in_context("Error compiling function", error))?;
        let registered = self.exports.raw_get::<Function>("register")?.call::<Table>(code);
        let functions = registered.map_err(|error| in_context("Error registering functions", error))?;
        self.libraries.insert(library.hash.to_vec(), functions.clone());
        Ok(functions)
    }

    fn keeps_too_much(&self) -> bool {
        self.lua.used_memory() > 2 * KEPT_BYTES_MAX
            && (self.lua.gc_collect().is_err() || self.lua.used_memory() > KEPT_BYTES_MAX)
    }
}

// What a script asks its host for. `sandbox.lua` has the same numbers.
const CHECK_PERMISSION: u8 = 1;
const CALL_WITH_RESP2: u8 = 2;
const CALL_WITH_RESP3: u8 = 3;
/// The level of the message is added to this.
const LOG: u8 = 4;

/// Serves `redis.call`, `redis.acl_check_cmd` and `redis.log`.
fn ask_host(
    lua: &Lua,
    host: &mut dyn Host,
    operation: u8,
    words: &[Value],
    reply: &mut BytesMut,
    watchdog: &Watchdog,
) -> Result<Value> {
    watchdog.check_clock()?;
    let mut texts = Vec::with_capacity(words.len());
    let mut bytes = 0;
    for word in words {
        let text = match (word, number_of(word)) {
            (Value::String(text), _) => text.as_bytes().to_vec(),
            (_, Some(number)) => number_text(number).into_bytes(),
            _ => {
                return to_lua(
                    lua,
                    &mut &b"-ERR Lua redis lib command arguments must be strings or integers\r\n"[..],
                );
            }
        };
        bytes += text.len();
        watchdog.check_buffer(bytes)?;
        texts.push(text);
    }
    if texts.is_empty() {
        return to_lua(
            lua,
            &mut &b"-ERR Please specify at least one argument for this redis lib call\r\n"[..],
        );
    }
    match operation {
        CHECK_PERMISSION => {
            Ok(host.is_allowed(&Request::from_arguments(texts)).map_or(Value::Nil, Value::Boolean))
        }
        CALL_WITH_RESP2 | CALL_WITH_RESP3 => {
            let protocol = if operation == CALL_WITH_RESP2 { Protocol::Resp2 } else { Protocol::Resp3 };
            reply.clear();
            host.call(&Request::from_arguments(texts), protocol, reply).map_err(|Aborted| watchdog.stop())?;
            watchdog.allow(lua, host.allowance())?;
            watchdog.check_memory(lua, reply.len())?;
            to_lua(lua, &mut &reply[..])
        }
        _ => {
            host.log(operation - LOG, &texts.join(&b' '));
            Ok(Value::Nil)
        }
    }
}

/// Compiles code to a function. Only text is compiled. Luau trusts its bytecode, so that must never come from a client.
fn compile(lua: &Lua, code: &[u8], name: &str, globals: Table) -> Result<Function> {
    let bytecode = mlua::chunk::Compiler::new()
        .set_disabled_builtins(["unpack"])
        .compile(varargs::declare_arg(code))
        .map_err(|error| Error::runtime(format!("{}:{}", &name[1..], message_of(&error))))?;
    lua.load(bytecode).set_name(name).set_mode(ChunkMode::Binary).set_environment(globals).into_function()
}

fn describe(registered: &Table) -> Result<Vec<FunctionInfo>> {
    let bytes = |text: LuaString| Bytes::copy_from_slice(&text.as_bytes());
    let mut functions = Vec::new();
    for pair in registered.pairs::<Value, Table>() {
        let (_, function) = pair?;
        let mut flags = ScriptFlags::default();
        for name in function.raw_get::<Table>("flags")?.sequence_values::<String>() {
            flags = name
                .ok()
                .and_then(|name| flags.with(&name))
                .ok_or_else(|| Error::runtime("unknown flag given"))?;
        }
        let description = function.raw_get::<Option<LuaString>>("description")?.map(bytes);
        functions.push(FunctionInfo { name: bytes(function.raw_get("function_name")?), description, flags });
    }
    if functions.is_empty() {
        return Err(Error::runtime("No functions registered"));
    }
    functions.sort_by(|one, other| one.name.cmp(&other.name));
    Ok(functions)
}

/// The functions that the Lua files build on. Scripts cannot reach this table.
fn native_functions(lua: &Lua, shared: &Arc<Watchdog>) -> Result<Table> {
    let native = lua.create_table()?;
    native.set("null", Value::NULL)?;
    let version = RedisVersion::default().number();
    native.set("version", version)?;
    native.set(
        "version_number",
        version.split('.').flat_map(str::parse::<u32>).fold(0, |all, part| all << 8 | part),
    )?;
    native.set(
        "sha1hex",
        lua.create_function(|lua, text: LuaString| lua.create_string(sha1_hex(&text.as_bytes())))?,
    )?;
    let find = |_: &Lua, (text, part, from): (LuaString, LuaString, usize)| {
        Ok(text.as_bytes().get(from..).and_then(|rest| memchr::memmem::find(rest, &part.as_bytes())))
    };
    native.set("find", lua.create_function(find)?)?;
    let load = |lua: &Lua, (code, globals): (LuaString, Table)| {
        if code.as_bytes().len() > SCRIPT_BYTES_MAX {
            return Err(Error::runtime(format!("the code has more than {SCRIPT_BYTES_MAX} bytes")));
        }
        compile(lua, &code.as_bytes(), "=loadstring", globals)
    };
    native.set("load", lua.create_function(load)?)?;

    let watchdog = Arc::clone(shared);
    native.set("clock", lua.create_function(move |_, ()| Ok((watchdog.clocks.elapsed)().as_secs_f64()))?)?;

    let watchdog = Arc::clone(shared);
    native.set(
        "time_out",
        lua.create_function(move |_, ()| Err::<(), _>(watchdog.exceed(ScriptLimit::Time)))?,
    )?;

    let watchdog = Arc::clone(shared);
    let caught = move |lua: &Lua, problem: Value| match problem {
        Value::Error(error) if matches!(root_cause(&error), Error::MemoryError(_)) => {
            Err(watchdog.exceed(ScriptLimit::Memory))
        }
        Value::String(text) if text == "not enough memory" => Err(watchdog.exceed(ScriptLimit::Memory)),
        Value::Error(error) => lua.create_string(message_of(&error)).map(Value::String),
        other => Ok(other),
    };
    native.set("caught", lua.create_function(caught)?)?;

    let watchdog = Arc::clone(shared);
    let encode = move |lua: &Lua, (value, options): (Value, Table)| {
        lua.create_string(json::Encoder::encode(&value, &options, &watchdog)?)
    };
    native.set("encode_json", lua.create_function(encode)?)?;

    let watchdog = Arc::clone(shared);
    let decode = move |lua: &Lua, (text, options): (LuaString, Table)| {
        json::Decoder::decode(lua, &text.as_bytes(), &options, &watchdog)
    };
    native.set("decode_json", lua.create_function(decode)?)?;

    let watchdog = Arc::clone(shared);
    let pack = move |lua: &Lua, values: Variadic<Value>| {
        let mut out = Vec::new();
        for value in values {
            msgpack::pack(&value, 0, &mut out, &watchdog)?;
        }
        lua.create_string(out)
    };
    native.set("pack_msgpack", lua.create_function(pack)?)?;

    let watchdog = Arc::clone(shared);
    let unpack = move |lua: &Lua, (text, offset): (LuaString, usize)| {
        let text = text.as_bytes();
        let mut rest = text.get(offset..).unwrap_or_default();
        let value = msgpack::unpack(lua, &mut rest, 0, &watchdog)?;
        Ok((value, text.len() - rest.len()))
    };
    native.set("unpack_msgpack", lua.create_function(unpack)?)?;
    Ok(native)
}

fn root_cause(error: &Error) -> &Error {
    match error {
        Error::CallbackError { cause, .. } => root_cause(cause),
        other => other,
    }
}

fn message_of(error: &Error) -> String {
    match root_cause(error) {
        Error::RuntimeError(message) | Error::SyntaxError { message, .. } => {
            message.split("\nstack traceback:").next().unwrap_or_default().to_owned()
        }
        other => other.to_string(),
    }
}

fn in_context(context: &str, error: Error) -> Error {
    match root_cause(&error) {
        Error::MemoryError(_) => error,
        _ => Error::runtime(format!("{context}: {}", message_of(&error))),
    }
}

#[cfg(test)]
impl Interpreter {
    pub(crate) fn used_bytes(&self) -> usize {
        self.sandbox.as_ref().map_or(0, |sandbox| sandbox.lua.used_memory())
    }
}
