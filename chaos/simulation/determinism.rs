//! Replaces the process's clocks and randomness, so that a seed determines everything.
//!
//! The standard library, tokio, openraft and hash maps get the time and random bytes from libc. This program defines
//! functions of the same names, which the linker prefers. Until [`begin`] they call the kernel; from then on they use
//! the simulation's clock and its seed. So no dependency has to be built differently, and no product code knows about
//! it.
#![allow(unsafe_code, reason = "functions that stand in for those of the C library")]

use std::ffi::{c_int, c_uint, c_void};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use rustix::rand::GetRandomFlags;
use rustix::time::ClockId;

/// When simulated clocks begin, in Unix seconds.
pub const EPOCH_S: u64 = 1_800_000_000;
/// Machines have been up for a while, so that deadlines in the past do not lie before the beginning of time.
const UPTIME_S: u64 = 100_000;
const REALTIME: c_int = 0;
const REALTIME_COARSE: c_int = 5;

static SIMULATED: AtomicBool = AtomicBool::new(false);
static ELAPSED_NS: AtomicU64 = AtomicU64::new(0);
static RANDOM: AtomicU64 = AtomicU64::new(0);

/// Makes the process deterministic under `seed`. Must be called once, before the simulation thread starts, because
/// threads cache random numbers.
pub fn begin(seed: u64) {
    RANDOM.store(seed ^ 0x5eed_0000_0000_0000, Ordering::SeqCst);
    SIMULATED.store(true, Ordering::SeqCst);
}

/// Moves the clock that simulated programs see.
pub fn set_elapsed(elapsed: Duration) {
    ELAPSED_NS.store(u64::try_from(elapsed.as_nanos()).expect("centuries"), Ordering::Relaxed);
}

/// Splitmix64.
fn next_random() -> u64 {
    let state = RANDOM.fetch_add(0x9e37_79b9_7f4a_7c15, Ordering::Relaxed);
    let mixed = (state ^ (state >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    let mixed = (mixed ^ (mixed >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
    mixed ^ (mixed >> 31)
}

/// The C library's `struct timespec` where `long` has 64 bits.
#[repr(C)]
pub struct Timespec {
    seconds: i64,
    nanoseconds: i64,
}

/// # Safety
/// As for the C library's function: `buffer` has room for `length` bytes.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn getrandom(buffer: *mut c_void, length: usize, _flags: c_uint) -> isize {
    // SAFETY: guaranteed by the caller.
    let bytes = unsafe { std::slice::from_raw_parts_mut(buffer.cast::<u8>(), length) };
    if SIMULATED.load(Ordering::Relaxed) {
        for chunk in bytes.chunks_mut(8) {
            chunk.copy_from_slice(&next_random().to_le_bytes()[..chunk.len()]);
        }
        return length.cast_signed();
    }
    match rustix::rand::getrandom(bytes, GetRandomFlags::empty()) {
        Ok(filled) => filled.cast_signed(),
        Err(_) => -1,
    }
}

/// # Safety
/// As for the C library's function: `time` may be written.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn clock_gettime(clock: c_int, time: *mut Timespec) -> c_int {
    let is_wall = matches!(clock, REALTIME | REALTIME_COARSE);
    let now = if SIMULATED.load(Ordering::Relaxed) {
        let elapsed = ELAPSED_NS.load(Ordering::Relaxed);
        let start = if is_wall { EPOCH_S } else { UPTIME_S };
        Timespec {
            seconds: (start + elapsed / 1_000_000_000).cast_signed(),
            nanoseconds: (elapsed % 1_000_000_000).cast_signed(),
        }
    } else {
        let id = if is_wall { ClockId::Realtime } else { ClockId::Monotonic };
        let now = rustix::time::clock_gettime(id);
        Timespec { seconds: now.tv_sec, nanoseconds: now.tv_nsec }
    };
    // SAFETY: guaranteed by the caller.
    unsafe { time.write(now) };
    0
}
