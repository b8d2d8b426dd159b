//! Compiles Luau. `mlua` would do that too, but with C++ exceptions, which abort a process that is built with `panic = "abort"`.

/// `mlua` derives the index of the registry from this number.
const STACK_SLOTS: usize = 1_000_000;

fn main() {
    println!("cargo:rerun-if-changed=build.rs");
    // Clippy links nothing.
    if cfg!(clippy) {
        return;
    }
    let built = luau0_src::Build::new().use_longjmp(true).set_max_cstack_size(STACK_SLOTS).build();
    println!("cargo:rustc-link-search=native={}", built.lib_dir().display());
    // The linker meets these libraries before `mlua`, which is what uses them.
    for library in built.libs() {
        println!("cargo:rustc-link-lib=static:+whole-archive={library}");
    }
    let is_apple = std::env::var("CARGO_CFG_TARGET_VENDOR").is_ok_and(|vendor| vendor == "apple");
    println!("cargo:rustc-link-lib={}", if is_apple { "c++" } else { "stdc++" });
}
