//! Draws intervals and rates from ranges that span several orders of magnitude.

use std::ops::RangeInclusive;
use std::time::Duration;

/// Draws each end of the range one time in ten. Otherwise every order of magnitude occurs, and the low ones most often, because
/// short intervals make more happen in a run.
pub fn draw(range: RangeInclusive<u64>) -> u64 {
    let (least, greatest) = range.into_inner();
    match rand::random_range(0..10) {
        0 => least,
        1 => greatest,
        _ => {
            let low = least as f64 + 1.0;
            let high = greatest as f64 + 1.0;
            let drawn = low * (high / low).powf(rand::random::<f64>().powi(2)) - 1.0;
            (drawn as u64).clamp(least, greatest)
        }
    }
}

/// Draws a duration from a range of milliseconds, as [`draw`] does.
pub fn draw_ms(range: RangeInclusive<u64>) -> Duration {
    Duration::from_millis(draw(range))
}

/// Draws a duration of at most so many milliseconds. All are equally likely.
pub fn up_to_ms(max: u64) -> Duration {
    Duration::from_millis(rand::random_range(0..=max))
}

/// Draws the value of `--mib-per-second`, where 0 is no limit.
pub fn mib_per_second() -> u32 {
    draw(0..=u32::MAX.into()) as u32
}
