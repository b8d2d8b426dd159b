//! HyperLogLogs, as strings in Redis's format, so that either server can go on with the other's.
//!
//! | bytes | contents |
//! |---|---|
//! | 0 to 3 | `HYLL` |
//! | 4 | 0 if dense, 1 if sparse |
//! | 8 to 15 | the last count, in little-endian order. Its highest bit says that it is outdated |
//! | from 16 on, dense | 6 bits for each register, beginning with the lowest bits of the first byte |
//! | from 16 on, sparse | runs: `00xxxxxx` or `01xxxxxx xxxxxxxx` for x + 1 zeros, and `1vvvvvxx` for x + 1 times v + 1 |

use bytes::Bytes;
use rivermark_commands::Rejection;

/// The [steps](crate::cost) that it takes to decode or encode one.
pub(crate) const STEPS: u64 = 64;

const MAGIC: &[u8] = b"HYLL";
const ENCODING_AT: usize = 4;
const DENSE: u8 = 0;
const SPARSE: u8 = 1;
const COUNT_AT: usize = 8;
const HEADER_BYTES: usize = 16;
const OUTDATED: u8 = 0x80;

const SEED: u64 = 0xadc8_3b19;
const INDEX_BITS: u32 = 14;
const REGISTERS: usize = 1 << INDEX_BITS;
const REGISTER_BITS: usize = 6;
const REGISTER_MASK: u16 = (1 << REGISTER_BITS) - 1;
/// The highest value that a hash gives a register.
const RANK_MAX: usize = (u64::BITS - INDEX_BITS) as usize + 1;
const DENSE_BYTES: usize = HEADER_BYTES + REGISTERS * REGISTER_BITS / 8;

/// Redis's default for `hll-sparse-max-bytes`.
const SPARSE_BYTES_MAX: usize = 3000;
const SPARSE_VALUE_MAX: u8 = 32;
const VALUE_RUN_MAX: usize = 4;
const SHORT_ZERO_RUN_MAX: usize = 64;

/// How PFADD changes a string.
pub(crate) enum Addition {
    Replace(Vec<u8>),
    InPlace(Raised),
}

/// The indexes and the new values of some registers of a dense string.
pub(crate) struct Raised(Vec<(usize, u8)>);

impl Raised {
    pub fn apply(&self, text: &mut [u8]) {
        for &(index, rank) in &self.0 {
            set_dense(text, index, rank.max(dense(text, index)));
        }
        text[HEADER_BYTES - 1] |= OUTDATED;
    }
}

/// `None` if the string stays as it is.
pub(crate) fn add(text: Option<&[u8]>, elements: &[Bytes]) -> Result<Option<Addition>, Rejection> {
    let ranks = elements.iter().map(|element| register_of(element));
    if let Some(text) = text
        && is_dense(text)?
    {
        let raised: Vec<_> = ranks.filter(|(index, rank)| *rank > dense(text, *index)).collect();
        return Ok((!raised.is_empty()).then_some(Addition::InPlace(Raised(raised))));
    }
    let mut union = Union::of(text.into_iter())?;
    let mut is_changed = text.is_none();
    for (index, rank) in ranks {
        is_changed |= union.raise(index, rank);
    }
    Ok(is_changed.then(|| Addition::Replace(union.encode(text))))
}

/// The estimate for the union of the strings.
pub(crate) fn count(texts: &[&[u8]]) -> Result<u64, Rejection> {
    if let [text] = texts
        && is_dense(text).is_ok()
        && text[HEADER_BYTES - 1] & OUTDATED == 0
    {
        return Ok(u64::from_le_bytes(text[COUNT_AT..HEADER_BYTES].try_into().expect("they are eight")));
    }
    Ok(Union::of(texts.iter().copied())?.estimate())
}

/// The string for the union of the destination and the sources.
pub(crate) fn merge(destination: Option<&[u8]>, sources: &[&[u8]]) -> Result<Vec<u8>, Rejection> {
    Ok(Union::of(destination.into_iter().chain(sources.iter().copied()))?.encode(destination))
}

struct Union {
    registers: Vec<u8>,
    /// Whether any of its strings is.
    is_dense: bool,
}

impl Union {
    fn of<'a>(texts: impl Iterator<Item = &'a [u8]>) -> Result<Self, Rejection> {
        let mut union = Self { registers: vec![0; REGISTERS], is_dense: false };
        for text in texts {
            if is_dense(text)? {
                union.is_dense = true;
                for index in 0..REGISTERS {
                    union.raise(index, dense(text, index));
                }
            } else {
                union.add_runs(&text[HEADER_BYTES..]).ok_or(Rejection::HyperLogLogCorrupted)?;
            }
        }
        Ok(union)
    }

    /// Returns whether the register was lower.
    fn raise(&mut self, index: usize, rank: u8) -> bool {
        let before = self.registers[index];
        self.registers[index] = before.max(rank);
        rank > before
    }

    /// `None` unless the runs cover exactly all registers.
    fn add_runs(&mut self, runs: &[u8]) -> Option<()> {
        let mut rest = &mut self.registers[..];
        let mut bytes = runs.iter().copied();
        while let Some(byte) = bytes.next() {
            let (length, value) = match byte >> 6 {
                0 => (usize::from(byte), 0),
                1 => (usize::from(u16::from_be_bytes([byte & 0x3f, bytes.next()?])), 0),
                _ => (usize::from(byte & 3), (byte >> 2 & 0x1f) + 1),
            };
            let run = rest.split_off_mut(..=length)?;
            if value > 0 {
                run.iter_mut().for_each(|register| *register = value.max(*register));
            }
        }
        rest.is_empty().then_some(())
    }

    /// Keeps the header of the string that it replaces, as Redis does.
    fn encode(&self, replaced: Option<&[u8]>) -> Vec<u8> {
        let mut text = replaced.map_or(MAGIC, |text| &text[..HEADER_BYTES]).to_vec();
        text.resize(HEADER_BYTES, 0);
        text[HEADER_BYTES - 1] |= OUTDATED;
        text[ENCODING_AT] = SPARSE;
        if self.is_dense || self.write_runs(&mut text).is_none() {
            text.truncate(HEADER_BYTES);
            text.resize(DENSE_BYTES, 0);
            text[ENCODING_AT] = DENSE;
            for (index, rank) in self.registers.iter().enumerate() {
                set_dense(&mut text, index, *rank);
            }
        }
        text
    }

    /// `None` if the sparse form cannot have the registers.
    fn write_runs(&self, text: &mut Vec<u8>) -> Option<()> {
        for run in self.registers.chunk_by(u8::eq) {
            match run[0] {
                0 if run.len() <= SHORT_ZERO_RUN_MAX => text.push(run.len() as u8 - 1),
                0 => text.extend((0x4000 | (run.len() as u16 - 1)).to_be_bytes()),
                value @ ..=SPARSE_VALUE_MAX => {
                    text.extend(
                        run.chunks(VALUE_RUN_MAX)
                            .map(|part| 0x80 | (value - 1) << 2 | (part.len() as u8 - 1)),
                    );
                }
                _ => return None,
            }
        }
        (text.len() <= SPARSE_BYTES_MAX).then_some(())
    }

    /// The estimator of Otmar Ertl, "New cardinality estimation algorithms for HyperLogLog sketches", which Redis uses too. IEEE 754
    /// defines the result of each operation, so all replicas get the same number.
    fn estimate(&self) -> u64 {
        let mut histogram = [0.0; 1 << REGISTER_BITS];
        for rank in &self.registers {
            histogram[usize::from(*rank)] += 1.0;
        }
        let all = REGISTERS as f64;
        let highest = all * tau((all - histogram[RANK_MAX]) / all);
        let sum = histogram[1..RANK_MAX].iter().rev().fold(highest, |sum, count| (sum + count) * 0.5);
        let alpha = 0.5 / std::f64::consts::LN_2;
        (alpha * all * all / (sum + all * sigma(histogram[0] / all))).round() as u64
    }
}

/// The paper's correction for registers that are zero: x + Σ x^(2^k) 2^(k-1).
fn sigma(share: f64) -> f64 {
    if share == 1.0 {
        return f64::INFINITY;
    }
    let (mut sum, mut power, mut weight) = (share, share * share, 1.0);
    while sum + power * weight != sum {
        sum += power * weight;
        power *= power;
        weight *= 2.0;
    }
    sum
}

/// The paper's correction for registers at their maximum: (1 - x - Σ (1 - x^(2^-k))² 2^-k) / 3.
fn tau(share: f64) -> f64 {
    if share == 0.0 {
        return 0.0;
    }
    let term = |root: f64, weight: f64| (1.0 - root) * (1.0 - root) * weight;
    let (mut sum, mut root, mut weight) = (1.0 - share, share.sqrt(), 0.5);
    while sum - term(root, weight) != sum {
        sum -= term(root, weight);
        root = root.sqrt();
        weight *= 0.5;
    }
    sum / 3.0
}

/// The index of an element's register, and the value that the element gives it.
fn register_of(element: &[u8]) -> (usize, u8) {
    let hash = murmur2::murmur64a(element, SEED);
    let rank = ((hash >> INDEX_BITS).trailing_zeros() as usize + 1).min(RANK_MAX);
    (hash as usize % REGISTERS, rank as u8)
}

fn is_dense(text: &[u8]) -> Result<bool, Rejection> {
    match text.get(ENCODING_AT).filter(|_| text.len() >= HEADER_BYTES && text.starts_with(MAGIC)) {
        Some(&DENSE) if text.len() == DENSE_BYTES => Ok(true),
        Some(&SPARSE) => Ok(false),
        _ => Err(Rejection::NotAHyperLogLog),
    }
}

/// The first byte of a register in a dense string, and its first bit there.
fn place(index: usize) -> (usize, usize) {
    (HEADER_BYTES + index * REGISTER_BITS / 8, index * REGISTER_BITS % 8)
}

/// The last register has no second byte.
fn two_bytes(text: &[u8], at: usize) -> u16 {
    u16::from_le_bytes([text[at], text.get(at + 1).copied().unwrap_or(0)])
}

fn dense(text: &[u8], index: usize) -> u8 {
    let (at, shift) = place(index);
    (two_bytes(text, at) >> shift & REGISTER_MASK) as u8
}

fn set_dense(text: &mut [u8], index: usize, rank: u8) {
    let (at, shift) = place(index);
    let both = two_bytes(text, at) & !(REGISTER_MASK << shift) | u16::from(rank) << shift;
    for (byte, new) in text[at..].iter_mut().zip(both.to_le_bytes()) {
        *byte = new;
    }
}

#[cfg(test)]
mod tests {
    use rivermark_types::Random;

    use super::*;

    fn added(mut text: Option<Vec<u8>>, numbers: std::ops::Range<u32>) -> Vec<u8> {
        let elements: Vec<Bytes> = numbers.map(|number| number.to_string().into()).collect();
        for some in elements.chunks(100) {
            match add(text.as_deref(), some).expect("it is valid") {
                Some(Addition::Replace(new)) => text = Some(new),
                Some(Addition::InPlace(raised)) => raised.apply(text.as_mut().expect("it exists")),
                None => {}
            }
        }
        text.expect("it has an element")
    }

    #[test]
    fn sizes_and_counts_are_those_of_redis() {
        // From PFADD with these numbers, STRLEN and PFCOUNT on Redis 8.8.
        for (elements, bytes, expected) in [
            (1, 21, 1),
            (100, 287, 100),
            (1_000, 1_923, 1_001),
            (1_600, 2_926, 1_611),
            (2_000, 12_304, 2_007),
            (20_000, 12_304, 19_891),
            (100_000, 12_304, 99_565),
        ] {
            let text = added(None, 0..elements);
            assert_eq!((text.len(), count(&[&text])), (bytes, Ok(expected)), "{elements}");
        }
    }

    #[test]
    fn a_union_is_what_adding_all_elements_gives() {
        for (middle, end) in [(10, 20), (1000, 2000), (10, 9000), (9000, 9010)] {
            let [first, second, whole] =
                [0..middle, middle / 2..end, 0..end].map(|numbers| added(None, numbers));
            assert_eq!(merge(Some(&first), &[&second]).as_ref(), Ok(&whole));
            assert_eq!(count(&[&first, &second]), count(&[&whole]));
        }
    }

    #[test]
    fn damage_is_refused_or_counted_but_never_a_panic() {
        let mut random = Random::new(1);
        let mut refused = 0;
        for elements in [1, 300, 9000] {
            let valid = added(None, 0..elements);
            for _ in 0..200 {
                let mut text = valid.clone();
                let at = random.below(text.len());
                text[at] = random.below(256) as u8;
                text.resize(
                    if random.below(4) == 0 { random.below(2 * text.len()) } else { text.len() },
                    0x7f,
                );
                let is_added = add(Some(&text), &["a".into()]).is_ok();
                assert_eq!(merge(None, &[&text]).is_ok(), is_added);
                assert_eq!(count(&[&text, &text]).is_ok(), is_added);
                refused += usize::from(!is_added);
            }
        }
        assert!(refused > 100);
    }
}
