//! The rows of the table that compares Rivermark with Redis: the ordinary uses of streams, lists and scripts.

pub struct Use {
    pub name: &'static str,
    /// For `rivermark bench`, separated by blanks.
    load: &'static str,
    pub pipeline_order: &'static str,
}

const fn row(name: &'static str, load: &'static str) -> Use {
    Use { name, load, pipeline_order: "default" }
}

pub const USES: [Use; 20] = [
    row("activity", "--workload activity"),
    row("feed", "--workload feed"),
    row("expiring", "--workload expiring"),
    Use { pipeline_order: "relaxed", ..row("expiring-relaxed", "--workload expiring") },
    row("mixed", "--workload mixed"),
    row("transactions", "--workload transactions"),
    row("ack-and-read", "--workload ack-and-read"),
    row("workers", "--workload workers"),
    row("stages", "--workload stages"),
    row("request-reply", "--workload request-reply"),
    row("request-reply-ack", "--workload request-reply-ack"),
    row("list-queue", "--workload list-queue"),
    row("script-queue", "--workload script-queue"),
    row("rate-limiter", "--workload rate-limiter"),
    row("get", "--workload get"),
    row("chat", "--workload chat"),
    row("replay", "--workload replay"),
    row("large", "--workload large"),
    row("write", "--workload write"),
    row("delivery", "--workload delivery --shape 16x1 --rate 500"),
];

/// Short windows in turn cancel more of the machine's drift than long ones.
const DEFAULTS: [(&str, &str); 2] = [("--rounds", "5"), ("--seconds", "2")];

impl Use {
    pub fn arguments(&self, given: &[String]) -> Vec<String> {
        let is_missing = |(flag, _): &(&str, &str)| !given.iter().any(|word| word.starts_with(flag));
        let defaults = DEFAULTS.into_iter().filter(is_missing).flat_map(<[&str; 2]>::from);
        self.load.split(' ').chain(defaults).map(str::to_owned).chain(given.iter().cloned()).collect()
    }
}
