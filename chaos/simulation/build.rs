//! Exports the simulation's replacements for libc functions, so that code which looks them up at run time finds them.

fn main() {
    println!("cargo:rerun-if-changed=build.rs");
    println!("cargo:rustc-link-arg-tests=-Wl,--export-dynamic-symbol=getrandom");
}
