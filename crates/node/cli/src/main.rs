//! The `rivermark` binary.

fn main() -> std::process::ExitCode {
    rivermark::run(cfg!(target_feature = "crt-static"))
}
