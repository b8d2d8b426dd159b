//! The values of entries. They are made once, because this program is not optimised.

const RANDOM_BYTES: usize = 8 << 20;
const EVENTS: usize = 20_000;

/// Values that repeat only after megabytes, which is beyond what the brokers compress together.
pub struct Values {
    bytes: Vec<u8>,
    /// Where each event ends. Empty for random bytes.
    ends: Vec<usize>,
}

impl Values {
    pub fn random() -> Self {
        let mut bytes = Vec::with_capacity(RANDOM_BYTES);
        (0..RANDOM_BYTES as u64 / 8).for_each(|word| bytes.extend_from_slice(&mix(word).to_le_bytes()));
        Self { bytes, ends: Vec::new() }
    }

    pub fn json() -> Self {
        let mut values = Self { bytes: Vec::new(), ends: Vec::new() };
        for number in 0..EVENTS as u64 {
            values.bytes.extend_from_slice(event(number).as_bytes());
            values.ends.push(values.bytes.len());
        }
        values
    }

    /// The value with this number. Random values have the given length, and events have their own.
    pub fn get(&self, number: u64, length: usize) -> &[u8] {
        let number = number as usize;
        if self.ends.is_empty() {
            let start = number * length % (RANDOM_BYTES - length);
            return &self.bytes[start..start + length];
        }
        let index = number % EVENTS;
        &self.bytes[if index == 0 { 0 } else { self.ends[index - 1] }..self.ends[index]]
    }
}

/// An event of a shop, of about 240 bytes.
fn event(number: u64) -> String {
    let draw = |field: u64, choices: u64| mix(number * 16 + field) % choices;
    let pick = |field, words: [&'static str; 4]| words[draw(field, 4) as usize];
    let ms = number * 7 + draw(0, 7);
    format!(
        concat!(
            r#"{{"type":"order.{}","time":"2026-03-14T09:{:02}:{:02}.{:03}Z","order_id":"ord_{:08x}","#,
            r#""customer":{{"id":{},"country":"{}"}},"items":[{{"sku":"SKU-{:05}","quantity":{},"#,
            r#""price_cents":{}}}],"currency":"EUR","channel":"{}","schema_version":3}}"#
        ),
        pick(1, ["created", "paid", "shipped", "delivered"]),
        ms / 60_000,
        ms / 1000 % 60,
        ms % 1000,
        draw(2, 1 << 32),
        draw(3, 1_000_000),
        pick(4, ["DE", "FR", "NL", "ES"]),
        draw(5, 20_000),
        1 + draw(6, 4),
        draw(7, 20_000),
        pick(8, ["web", "ios", "android", "store"]),
    )
}

/// The output function of SplitMix64: a number that looks random.
pub fn mix(number: u64) -> u64 {
    let mut mixed = number.wrapping_add(1).wrapping_mul(0x9e37_79b9_7f4a_7c15);
    mixed = (mixed ^ (mixed >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    mixed = (mixed ^ (mixed >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
    mixed ^ (mixed >> 31)
}
