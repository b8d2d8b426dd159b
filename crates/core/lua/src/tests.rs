use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::{Bytes, BytesMut};
use proptest::prelude::*;
use rivermark_commands::script::{Script, ScriptLimit, ScriptLimits};
use rivermark_protocol::commands::scripts::sha1_hex;
use rivermark_protocol::{Protocol, Request};
use rivermark_types::limits::{SCRIPT_OUTPUT_BYTES_MAX, SCRIPT_REPLY_DEPTH_MAX};

use crate::{Aborted, Allowance, Clock, Clocks, Host, Interpreter, Invocation};

const AMPLE: ScriptLimits = ScriptLimits { time_ms: 60_000, memory_bytes: 64 << 20 };

/// Aborts the script at its first call.
struct Refusing(ScriptLimits);

impl Host for Refusing {
    fn call(&mut self, _: &Request, _: Protocol, _: &mut BytesMut) -> Result<(), Aborted> {
        Err(Aborted)
    }

    fn is_allowed(&mut self, _: &Request) -> Option<bool> {
        None
    }

    fn log(&mut self, _: u8, _: &[u8]) {}

    fn allowance(&self) -> Allowance {
        Allowance {
            earned: Duration::ZERO,
            memory_bytes: self.0.memory_bytes as usize,
            reply_bytes: SCRIPT_OUTPUT_BYTES_MAX,
        }
    }
}

fn interpreter() -> Interpreter {
    let start = Instant::now();
    let clock: Clock = Arc::new(move || start.elapsed());
    Interpreter::new(Clocks { elapsed: Arc::clone(&clock), cpu: clock })
}

fn run_in(
    interpreter: &mut Interpreter,
    source: &str,
    argument: &[u8],
    limits: ScriptLimits,
) -> Result<String, ScriptLimit> {
    let script =
        &Script { hash: sha1_hex(source.as_bytes()), source: Bytes::copy_from_slice(source.as_bytes()) };
    let call = Invocation {
        script,
        function: None,
        keys: Vec::new(),
        arguments: vec![argument],
        protocol: Protocol::Resp2,
        seed: 1,
        time: (Duration::from_millis(limits.time_ms), Duration::from_millis(limits.time_ms)),
    };
    interpreter.begin_command(Arc::default());
    interpreter.run(&call, &mut Refusing(limits)).map(|reply| String::from_utf8_lossy(&reply).into_owned())
}

fn run(source: &str, limits: ScriptLimits) -> Result<String, ScriptLimit> {
    run_in(&mut interpreter(), source, b"", limits)
}

#[test]
fn no_script_outlasts_its_time() {
    for source in [
        "while true do end",
        "while true do pcall(function() while true do end end) end",
        "xpcall(error, function() while true do end end)",
        "return string.find(string.rep('a', 40), string.rep('a*', 30) .. 'b')",
        "table.sort({1, 2}, function() while true do end end)",
    ] {
        let start = Instant::now();
        assert_eq!(run(source, ScriptLimits { time_ms: 50, ..AMPLE }), Err(ScriptLimit::Time), "{source}");
        assert!(start.elapsed() < Duration::from_secs(20), "{source}");
    }
}

#[test]
fn no_script_exceeds_its_memory() {
    const SHARED: &str = "local t = {string.rep('x', 1e4)} for i = 1, 14 do t = {t, t} end";
    let limits = ScriptLimits { memory_bytes: 4 << 20, ..AMPLE };
    assert_eq!(run("return #string.rep('x', 1e6)", limits).as_deref(), Ok(":1000000\r\n"));
    for source in [
        "return #string.rep('x', 5e6)",
        "pcall(string.rep, 'x', 5e6) return 1",
        "coroutine.resume(coroutine.create(string.rep), 'x', 5e7) return 1",
        "pcall(coroutine.wrap(string.rep), 'x', 5e7) return 1",
        "xpcall(function() return ('x'):rep(5e7) end, error) return 1",
        "local t = {} while true do t = {t} end",
        &format!("{SHARED} cjson.encode(t)"),
        &format!("{SHARED} cmsgpack.pack(t)"),
    ] {
        assert_eq!(run(source, limits), Err(ScriptLimit::Memory), "{source}");
    }
}

#[test]
fn garbage_does_not_count_as_memory() {
    let source = "local kept, piece = {}, string.rep('x', 1e5)
        for n = 1, ARGV[1] do kept[n] = piece .. n end
        local function litter() for n = 1, 200 do local _ = piece .. 'passing' .. n end end
        litter() coroutine.wrap(litter)() return #kept";
    let limits = ScriptLimits { memory_bytes: 4 << 20, ..AMPLE };
    let results = ["38", "48"].map(|kept| run_in(&mut interpreter(), source, kept.as_bytes(), limits));
    assert_eq!(results, [Ok(":38\r\n".to_owned()), Err(ScriptLimit::Memory)]);
}

#[test]
fn the_bindings_do_not_panic_at_the_memory_limit() {
    // Each level holds references, whose stack must grow. The ballast decides at which of them the memory ends.
    let source = "local t = {} for i = 1, 990 do t = setmetatable({t}, {}) end
        local ballast = string.rep('x', ARGV[1]) return #cjson.encode(t) + #ballast";
    let limits = ScriptLimits { memory_bytes: 256 << 10, ..AMPLE };
    let results = Vec::from_iter(
        (0..40)
            .map(|step| run_in(&mut interpreter(), source, (step * 12_288).to_string().as_bytes(), limits)),
    );
    assert!(results[0].is_ok() && results[39] == Err(ScriptLimit::Memory), "{results:?}");
}

#[test]
fn a_reply_has_limits_of_size_and_depth() {
    let nested =
        |depth| run(&format!("local t = 1 for i = 1, {depth} do t = {{t}} end return t"), AMPLE).map(drop);
    assert_eq!(
        [SCRIPT_REPLY_DEPTH_MAX, SCRIPT_REPLY_DEPTH_MAX + 1].map(nested),
        [Ok(()), Err(ScriptLimit::Depth)]
    );
    let long = |bytes| run(&format!("return {{string.rep('x', {bytes}), 1}}"), AMPLE).map(drop);
    assert_eq!(
        [SCRIPT_OUTPUT_BYTES_MAX - 100, SCRIPT_OUTPUT_BYTES_MAX].map(long),
        [Ok(()), Err(ScriptLimit::Output)]
    );
}

#[test]
fn unpack_has_the_limit_of_redis() {
    let unpacks = |count| {
        run(
            &format!(
                "local t = {{}} for i = 1, {count} do t[i] = i end return (pcall(function() return unpack(t) end))"
            ),
            AMPLE,
        )
    };
    assert_eq!([7999, 8000].map(unpacks), [":1\r\n", "$-1\r\n"].map(|reply| Ok(reply.to_owned())));
    assert_eq!(run("return {unpack({1, 2, 3}, 3)}", AMPLE).as_deref(), Ok("*1\r\n:3\r\n"));
}

#[test]
fn deep_recursion_is_an_error() {
    for source in [
        "local function f() return 1 + f() end f()",
        "local function f() string.gsub('a', 'a', f) end f()",
        "cjson.decode(string.rep('[', 1e5))",
        "cmsgpack.unpack(string.rep('\\145', 1e5))",
        "local t = {} t[1] = t cjson.encode(t)",
        "local t = {} t.a = t local function f() pcall(string.gsub, 'a', 'a', f) cjson.encode(t) end f()",
        &format!("return a{}", ".b".repeat(100_000)),
        &format!("return {}a", "1+".repeat(100_000)),
        "unpack({}, 0, 2147483647)",
        &format!("return {}1", "(".repeat(100_000)),
        &format!("return {}1", "{".repeat(100_000)),
    ] {
        assert!(run(source, AMPLE).is_ok_and(|reply| reply.starts_with("-ERR")), "{source:.60}");
    }
}

#[test]
fn a_script_reaches_nothing_outside_and_leaves_nothing_behind() {
    let interpreter = &mut interpreter();
    for source in [
        "return io",
        "return require",
        "return dofile",
        "return debug",
        "os.execute('true')",
        "string.dump(type)",
        "x = 1",
        "rawset(_G, 'x', 1)",
        "redis.call = nil",
        "setmetatable(_G, nil)",
        "getmetatable('').__index.len = nil",
        "cjson.encode = nil",
    ] {
        assert!(
            run_in(interpreter, source, b"", AMPLE).is_ok_and(|reply| reply.starts_with("-ERR")),
            "{source}"
        );
    }
}

#[test]
fn pcall_does_not_catch_an_abort() {
    assert!(run("while true do pcall(redis.call, 'PING') end", AMPLE).is_ok());
}

#[test]
fn the_idioms_of_lua_5_1_work() {
    for condition in [
        "string.gsub('a-b', '%-', '%%%-%0') == 'a%--b'",
        "math.random(5e9, 6e9) >= 5e9",
        "(('a'):rep(1e6) .. 'b'):find(('a'):rep(5000) .. 'b', 2, true) == 995001",
        "cjson.new().encode({1}) == '[1]'",
        "#cjson.decode(('['):rep(1000) .. (']'):rep(1000)) == 1",
    ] {
        assert_eq!(run(&format!("return {condition}"), AMPLE).as_deref(), Ok(":1\r\n"), "{condition}");
    }
}

fn json() -> impl Strategy<Value = serde_json::Value> {
    let leaf = prop_oneof![
        any::<bool>().prop_map_into(),
        any::<i32>().prop_map_into(),
        "(?s).{0,8}".prop_map_into()
    ];
    leaf.prop_recursive(3, 16, 4, |inner| {
        prop_oneof![
            prop::collection::vec(inner.clone(), 1..4).prop_map_into(),
            prop::collection::btree_map(".{0,3}", inner, 1..4).prop_map(serde_json::Value::from_iter),
        ]
    })
}

const WORDS: [&str; 14] =
    [" function", "(", ")", "...", " end ", " do ", " until ", "--", "[", "=", "]", "'", "\\", "\n"];

proptest! {
    #![proptest_config(ProptestConfig { cases: 64, rng_seed: prop::test_runner::RngSeed::Fixed(1), ..ProptestConfig::default() })]

    #[test]
    fn a_value_survives_json_and_messagepack(value in json()) {
        let source = "return cjson.encode((cmsgpack.unpack(cmsgpack.pack(cjson.decode(ARGV[1])))))";
        let reply = run_in(&mut interpreter(), source, value.to_string().as_bytes(), AMPLE).expect("within the limits");
        let (_, text) = reply.split_once("\r\n").expect("a bulk string");
        prop_assert_eq!(serde_json::from_str::<serde_json::Value>(text).ok(), Some(value));
    }

    #[test]
    fn any_source_with_dots_and_arg_gets_a_reply(words in prop::collection::vec(prop::sample::select(&WORDS[..]), 0..12)) {
        let source = format!("local arg = ... {}", words.concat());
        prop_assert!(run(&source, AMPLE).is_ok());
    }

    #[test]
    fn damaged_input_is_an_error_of_the_script(value in json(), byte in any::<u8>()) {
        let source = format!(
            "for decode, text in pairs({{[cjson.decode] = ARGV[1], [cmsgpack.unpack] = cmsgpack.pack(cjson.decode(ARGV[1]))}}) do
                for i = 1, #text do
                    pcall(decode, text:sub(1, i))
                    pcall(decode, text:sub(1, i - 1) .. string.char({byte}) .. text:sub(i + 1))
                end
            end
            return 1"
        );
        prop_assert_eq!(run_in(&mut interpreter(), &source, value.to_string().as_bytes(), AMPLE), Ok(":1\r\n".to_owned()));
    }
}

#[test]
fn scripts_that_run_once_take_little_memory() {
    let mut interpreter = interpreter();
    for number in 0..20_000 {
        run_in(&mut interpreter, &format!("return {number}"), b"", AMPLE).expect("it is short");
    }
    assert!(interpreter.used_bytes() < 4 << 20, "{}", interpreter.used_bytes());
}
