//! A chart of one value over the last hour, as SVG.

use askama::Template;
use askama::filters::HtmlSafe;

/// Draws into a square of 100 by 100, which the style sheet stretches.
#[derive(Clone, Template)]
#[template(path = "chart.html")]
pub struct Chart {
    points: String,
    pub peak: f64,
    pub(super) minutes: usize,
}

impl HtmlSafe for Chart {}

impl Chart {
    /// `history` has a point for each minute. Without one there is no line to draw.
    pub fn of(history: &[f64], now: f64) -> Option<Self> {
        let peak = history.iter().copied().fold(now, f64::max);
        let point = |(minute, value): (usize, &f64)| {
            format!("{:.0},{:.0}", minute as f64 * 100.0 / history.len() as f64, 100.0 - value * 100.0 / peak)
        };
        (!history.is_empty() && peak > 0.0).then(|| {
            let points: Vec<String> = history.iter().chain([&now]).enumerate().map(point).collect();
            Self { points: points.join(" "), peak, minutes: history.len() }
        })
    }
}
