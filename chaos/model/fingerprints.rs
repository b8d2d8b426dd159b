//! Visited states are stored as 64-bit fingerprints. A search of 40 million states misses one with a probability of
//! about 1 in 20,000.

/// An incremental hash.
pub struct Fingerprint(u64);

impl Fingerprint {
    pub fn of(first: u64) -> Self {
        Self(first)
    }

    pub fn add(&mut self, value: u64) {
        let product = u128::from(self.0 ^ value ^ 0x9e37_79b9_7f4a_7c15) * 0xa076_1d64_78bd_642f_u128;
        self.0 = ((product >> 64) as u64 ^ product as u64).rotate_left(17);
    }

    pub fn value(&self) -> u64 {
        self.0
    }
}

/// A set of fingerprints. The standard library's set would take more memory and time.
pub struct FingerprintSet {
    /// Zero marks a free slot.
    slots: Vec<u64>,
    len: usize,
}

impl FingerprintSet {
    pub fn new() -> Self {
        Self { slots: vec![0; 1 << 20], len: 0 }
    }

    /// Returns whether the fingerprint is new.
    pub fn insert(&mut self, fingerprint: u64) -> bool {
        if self.len * 4 > self.slots.len() * 3 {
            let twice = vec![0; self.slots.len() * 2];
            let old = std::mem::replace(&mut self.slots, twice);
            for value in old.into_iter().filter(|value| *value != 0) {
                self.place(value);
            }
        }
        let is_new = self.place(fingerprint.max(1));
        self.len += usize::from(is_new);
        is_new
    }

    fn place(&mut self, value: u64) -> bool {
        let mask = self.slots.len() - 1;
        let mut at = (value >> 7) as usize & mask;
        while self.slots[at] != 0 {
            if self.slots[at] == value {
                return false;
            }
            at = (at + 1) & mask;
        }
        self.slots[at] = value;
        true
    }
}
