//! SIGHUP asks a node to reload its certificates and passwords, and must never end it.

#![expect(unsafe_code, reason = "neither tokio nor rustix can ignore a signal")]

/// Ignores SIGHUP until a handler is installed. Unlike a handler, this needs no runtime and survives `exec`. A node misses
/// nothing by it, because it has yet to read those files.
pub fn ignore() {
    // SAFETY: no code runs for an ignored signal. The call can only fail for an invalid signal number.
    unsafe { libc::signal(libc::SIGHUP, libc::SIG_IGN) };
}
