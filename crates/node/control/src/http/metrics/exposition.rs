//! The Prometheus text format, which groups all samples of a series below its HELP and TYPE lines.

use std::borrow::Cow;
use std::fmt::{Display, Write};
use std::ops::RangeInclusive;

use super::series::SERIES;

/// The bounds of all histograms are the powers of two in this range of microseconds, from 128 µs to 8.4 s.
const BOUNDS_US: RangeInclusive<u64> = 1 << 7..=1 << 23;

/// The samples of one scrape.
pub struct Exposition {
    /// The lines of each series, in the order of [`SERIES`].
    samples: Vec<String>,
}

impl Default for Exposition {
    fn default() -> Self {
        Self { samples: vec![String::new(); SERIES.len()] }
    }
}

impl Exposition {
    /// # Panics
    /// The series is not in [`SERIES`].
    pub fn add(&mut self, name: &str, labels: &[(&str, &str)], value: impl Display) {
        self.add_part(name, "", labels, value);
    }

    /// `within_us` says how many durations did not exceed each bound. Its last bound covers all of them.
    ///
    /// # Panics
    /// The series is not in [`SERIES`].
    pub fn add_histogram(
        &mut self,
        name: &str,
        labels: &[(&str, &str)],
        within_us: &[(u64, u64)],
        sum_us: u64,
    ) {
        let Some(((_, all), bounded)) = within_us.split_last() else { return };
        let shown = bounded.iter().filter(|(bound, _)| BOUNDS_US.contains(bound));
        let buckets = shown.map(|(bound, count)| ((*bound as f64 / 1e6).to_string(), count));
        for (bound, count) in buckets.chain([("+Inf".to_owned(), all)]) {
            self.add_part(name, "_bucket", &[labels, &[("le", &bound)]].concat(), count);
        }
        self.add_part(name, "_sum", labels, sum_us as f64 / 1e6);
        self.add_part(name, "_count", labels, all);
    }

    fn add_part(&mut self, name: &str, part: &str, labels: &[(&str, &str)], value: impl Display) {
        let position = SERIES.iter().position(|series| series.name == name).expect("each series is listed");
        let text = &mut self.samples[position];
        text.push_str(name);
        text.push_str(part);
        for (index, (label, of)) in labels.iter().enumerate() {
            text.push(if index == 0 { '{' } else { ',' });
            let _ = write!(text, "{label}=\"{}\"", escaped(of));
        }
        if !labels.is_empty() {
            text.push('}');
        }
        let _ = writeln!(text, " {value}");
    }

    pub fn render(&self) -> String {
        let mut text = String::new();
        for (series, samples) in SERIES.iter().zip(&self.samples).filter(|(_, samples)| !samples.is_empty()) {
            let name = series.name;
            let help = escaped(series.help);
            let kind = series.kind;
            let _ = write!(text, "# HELP {name} {help}\n# TYPE {name} {kind}\n{samples}\n");
        }
        text
    }
}

/// Prometheus timestamps are in seconds; zero stands for none.
pub fn timestamp(unix_ms: Option<u64>) -> f64 {
    unix_ms.unwrap_or(0) as f64 / 1000.0
}

fn escaped(text: &str) -> Cow<'_, str> {
    if !text.contains(['\\', '"', '\n']) {
        return text.into();
    }
    text.replace('\\', "\\\\").replace('"', "\\\"").replace('\n', "\\n").into()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn samples_are_grouped_under_their_help_and_type() {
        let mut exposition = Exposition::default();
        exposition.add("rivermark_stream_keys", &[("shard", "1")], 5);
        exposition.add("rivermark_uptime_seconds", &[], 1.5);
        exposition.add("rivermark_stream_keys", &[("shard", "a\"b\\c\nd")], 7);
        assert_eq!(
            exposition.render(),
            "# HELP rivermark_uptime_seconds Seconds since the process started.\n\
             # TYPE rivermark_uptime_seconds gauge\n\
             rivermark_uptime_seconds 1.5\n\n\
             # HELP rivermark_stream_keys Keys of the shard.\n\
             # TYPE rivermark_stream_keys gauge\n\
             rivermark_stream_keys{shard=\"1\"} 5\n\
             rivermark_stream_keys{shard=\"a\\\"b\\\\c\\nd\"} 7\n\n"
        );
    }
}
