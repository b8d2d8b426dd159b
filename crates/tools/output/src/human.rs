//! Human-readable formatting of counts, sizes, durations, rates and times.

use chrono::{DateTime, Timelike};

/// `12,400`.
pub fn count(number: u64) -> String {
    if number < 1000 { number.to_string() } else { format!("{},{:03}", count(number / 1000), number % 1000) }
}

/// `1.2 MB`, in powers of 1000.
pub fn bytes(bytes: u64) -> String {
    let mut size = bytes as f64;
    let mut unit = "B";
    for larger in ["kB", "MB", "GB", "TB"] {
        if size >= 999.5 {
            size /= 1000.0;
            unit = larger;
        }
    }
    let decimals = usize::from(unit != "B" && size < 9.95);
    format!("{size:.decimals$} {unit}")
}

/// `1 key` or `1,200 keys`.
pub fn counted(number: u64, one: &str, many: &str) -> String {
    format!("{} {}", count(number), if number == 1 { one } else { many })
}

/// `100mb` or `5m`, as it would be typed, with the units of redis.conf. Nothing is rounded.
pub fn exact_size(bytes: u64) -> String {
    let units = (1..=4).rev().zip("tgmk".chars()).flat_map(|(power, prefix)| {
        [(1024_u64.pow(power), format!("{prefix}b")), (1000_u64.pow(power), prefix.to_string())]
    });
    let mut whole = units.filter(|(size, _)| bytes.is_multiple_of(*size));
    whole.next().map_or_else(|| format!("{bytes}b"), |(size, unit)| format!("{}{unit}", bytes / size))
}

/// `14 min`, rounded down.
pub fn duration(ms: u64) -> String {
    let rounded = |seconds: u64, unit: u64| (seconds + unit / 2) / unit;
    match ms / 1000 {
        seconds @ ..120 => format!("{seconds} s"),
        seconds @ ..7200 => format!("{} min", rounded(seconds, 60)),
        seconds @ ..172_800 => format!("{} h", rounded(seconds, 3600)),
        seconds => format!("{} d", count(rounded(seconds, 86_400))),
    }
}

/// `1h30m` or `250ms`, as it would be typed. Nothing is rounded.
pub fn exact_duration(mut ms: u64) -> String {
    let mut text = String::new();
    for (unit_ms, unit) in [(86_400_000, "d"), (3_600_000, "h"), (60_000, "m"), (1000, "s"), (1, "ms")] {
        if ms >= unit_ms {
            text += &format!("{}{unit}", ms / unit_ms);
            ms %= unit_ms;
        }
    }
    if text.is_empty() { "0s".to_owned() } else { text }
}

/// `0.4` or `1,200`. Only zero is shown as `0`.
pub fn rate(per_second: f64) -> String {
    match per_second {
        ..=0.0 => "0".to_owned(),
        ..0.05 => "<0.1".to_owned(),
        ..9.95 => format!("{per_second:.1}"),
        _ => count(per_second.round() as u64),
    }
}

/// `2026-02-09 10:00:00`.
pub fn utc(ms: u64) -> String {
    let time = i64::try_from(ms).ok().and_then(DateTime::from_timestamp_millis);
    time.and_then(|time| time.naive_utc().with_nanosecond(0))
        .map_or_else(|| format!("{ms} ms"), |time| time.to_string())
}

/// Lists commands with their numbers of calls, the most frequent first: `GEOADD (1,200), SCRIPT DEBUG (1)`.
pub fn command_counts<'a>(counts: impl IntoIterator<Item = (&'a str, u64)>) -> String {
    let mut counts: Vec<_> = counts.into_iter().collect();
    counts.sort_by_key(|(_, calls)| std::cmp::Reverse(*calls));
    let describe =
        |(name, calls): (&str, u64)| format!("{} ({})", name.replace('|', " ").to_uppercase(), count(calls));
    counts.into_iter().map(describe).collect::<Vec<_>>().join(", ")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn units_change_where_rounding_would() {
        assert_eq!([0, 999, 1000, 12_000_400].map(count), ["0", "999", "1,000", "12,000,400"]);
        assert_eq!([9, 999, 1000, 9960, 999_600].map(bytes), ["9 B", "999 B", "1.0 kB", "10 kB", "1.0 MB"]);
        assert_eq!(
            [119_999, 120_000, 7_200_000, 172_800_000].map(duration),
            ["119 s", "2 min", "2 h", "2 d"]
        );
        assert_eq!([0.0, 0.01, 0.4, 9.96, 1200.4].map(rate), ["0", "<0.1", "0.4", "10", "1,200"]);
        assert_eq!(utc(1_770_631_200_999), "2026-02-09 10:00:00");
    }
}
