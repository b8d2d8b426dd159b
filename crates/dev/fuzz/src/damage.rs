//! Mutates valid encodings.

use proptest::collection::vec;
use proptest::prelude::*;
use proptest::sample::{Index, select};

#[derive(Clone, Debug)]
enum Mutation {
    Set(Index, u8),
    FlipBit(Index, u8),
    Insert(Index, Vec<u8>),
    /// A number, in a form that encodings use, in place of some other byte.
    Number(Index, Vec<u8>),
    Remove(Index, Index),
    Repeat(Index, Index),
    Truncate(Index),
}

/// Boundary values of integer types, as LEB128 and as eight, four and two bytes in either byte order.
fn numbers() -> impl Strategy<Value = Vec<u8>> {
    let boundaries = [
        0,
        1,
        0x7f,
        0x80,
        0xff,
        0xffff,
        1 << 20,
        0x7fff_ffff,
        0xffff_ffff,
        1 << 40,
        i64::MAX as u64,
        u64::MAX,
    ];
    (select(boundaries.to_vec()), 0..7).prop_map(|(number, form)| match form {
        0 | 1 => leb128(number),
        2 => number.to_le_bytes().to_vec(),
        3 => number.to_be_bytes().to_vec(),
        4 => (number as u32).to_le_bytes().to_vec(),
        5 => (number as u16).to_le_bytes().to_vec(),
        _ => (number as i64).to_string().into_bytes(),
    })
}

fn leb128(mut number: u64) -> Vec<u8> {
    let mut bytes = Vec::new();
    while number >= 0x80 {
        bytes.push(number as u8 | 0x80);
        number >>= 7;
    }
    bytes.push(number as u8);
    bytes
}

fn mutation() -> impl Strategy<Value = Mutation> {
    let at = any::<Index>;
    prop_oneof![
        // Tags and lengths are small numbers.
        3 => (at(), prop_oneof![0..80u8, any::<u8>()]).prop_map(|(at, byte)| Mutation::Set(at, byte)),
        1 => (at(), 0..8u8).prop_map(|(at, bit)| Mutation::FlipBit(at, bit)),
        1 => (at(), vec(0..80u8, 1..4)).prop_map(|(at, bytes)| Mutation::Insert(at, bytes)),
        2 => (at(), numbers()).prop_map(|(at, bytes)| Mutation::Number(at, bytes)),
        1 => (at(), at()).prop_map(|(from, to)| Mutation::Remove(from, to)),
        1 => (at(), at()).prop_map(|(from, to)| Mutation::Repeat(from, to)),
        1 => at().prop_map(Mutation::Truncate),
    ]
}

impl Mutation {
    fn apply(&self, bytes: &mut Vec<u8>) {
        if bytes.is_empty() {
            return;
        }
        let place = |at: &Index| at.index(bytes.len());
        let range = |from: &Index, to: &Index| place(from).min(place(to))..place(from).max(place(to));
        match self {
            Self::Set(at, byte) => {
                let at = place(at);
                bytes[at] = *byte;
            }
            Self::FlipBit(at, bit) => {
                let at = place(at);
                bytes[at] ^= 1 << bit;
            }
            Self::Insert(at, more) => {
                let at = place(at);
                bytes.splice(at..at, more.iter().copied());
            }
            Self::Number(at, number) => {
                let at = place(at);
                bytes.splice(at..=at, number.iter().copied());
            }
            Self::Remove(from, to) => drop(bytes.drain(range(from, to))),
            Self::Repeat(from, to) => {
                let range = range(from, to);
                let part = bytes[range.clone()].to_vec();
                bytes.splice(range.end..range.end, part);
            }
            Self::Truncate(at) => bytes.truncate(place(at)),
        }
    }
}

/// Valid encodings: some unchanged, some spliced with another one, most mutated in a few places.
pub fn damage(valid: impl Strategy<Value = Vec<u8>> + 'static) -> impl Strategy<Value = Vec<u8>> {
    let valid = valid.boxed();
    let spliced =
        (valid.clone(), valid.clone(), any::<Index>(), any::<Index>()).prop_map(|(a, b, end, start)| {
            let end = end.index(a.len() + 1);
            let start = start.index(b.len() + 1);
            [&a[..end], &b[start..]].concat()
        });
    (prop_oneof![4 => valid, 1 => spliced], vec(mutation(), 0..5)).prop_map(|(mut bytes, mutations)| {
        for mutation in &mutations {
            mutation.apply(&mut bytes);
        }
        bytes
    })
}

#[cfg(test)]
mod tests {
    use std::panic::catch_unwind;

    use super::*;

    /// Reads a count and then that many bytes, and trusts the count.
    fn unchecked_decoder(bytes: &[u8]) {
        let Some((count, rest)) = bytes.split_first() else { return };
        assert!(rest.len() >= usize::from(*count), "the count is too large");
    }

    #[test]
    fn failing_inputs_are_found_and_saved() {
        let directory = std::env::temp_dir().join(format!("rivermark-fuzz-{}", std::process::id()));
        let corpus = directory.to_str().expect("a name in UTF-8");
        let valid = || vec(any::<u8>(), 0..20).prop_map(|bytes| [vec![bytes.len() as u8], bytes].concat());
        let decode = |decode: fn(&[u8])| catch_unwind(|| crate::decoder(corpus, valid(), decode)).is_ok();
        assert!(decode(|bytes| drop(bytes.to_vec())));
        assert!(!directory.exists());
        assert!(!decode(unchecked_decoder));
        let kept: Vec<_> = std::fs::read_dir(&directory).expect("a saved input").collect();
        assert_eq!(kept.len(), 1);
        let greedy = |_: &[u8]| drop(std::hint::black_box(vec![0u8; 64 << 20]));
        assert!(!decode(greedy), "out of proportion");
        std::fs::remove_dir_all(&directory).expect("the directory exists");
    }
}
