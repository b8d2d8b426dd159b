//! Whether a user's key pattern matches every name that a default policy concerns.

use rivermark_types::glob::glob_matches;

/// The names that a pattern matches, or more. `None` stands for any run of bytes.
pub(crate) struct NameSet(Vec<Option<u8>>);

impl NameSet {
    pub fn matching(mut pattern: &[u8]) -> Self {
        let mut parts = Vec::new();
        loop {
            let part;
            (part, pattern) = match pattern {
                [] => return Self(parts),
                [b'[', ..] => (None, &[][..]),
                [b'*' | b'?', rest @ ..] => (None, rest),
                [b'\\', byte, rest @ ..] | [byte, rest @ ..] => (Some(*byte), rest),
            };
            parts.push(part);
        }
    }

    /// The dead-letter streams of these streams. The first `*` of the template stands for a stream's name.
    pub fn dead_letters(&self, template: &[u8]) -> Self {
        let mut parts: Vec<_> = template.iter().copied().map(Some).collect();
        if let Some(star) = template.iter().position(|byte| *byte == b'*') {
            parts.splice(star..=star, self.0.iter().copied());
        }
        Self(parts)
    }

    /// The result may deny what is true, but never the reverse.
    pub fn is_within(&self, pattern: &[u8]) -> bool {
        let prefix: Vec<u8> = self.0.iter().map_while(|part| *part).collect();
        if prefix.len() == self.0.len() {
            return glob_matches(pattern, &prefix);
        }
        // Without `?` and sets, only a `*` matches a byte that the pattern lacks, and it would match any other run as well.
        !pattern.iter().any(|byte| b"?[".contains(byte))
            && (0..=u8::MAX).find(|byte| !pattern.contains(byte)).is_some_and(|other| {
                glob_matches(pattern, &self.0.iter().map(|part| part.unwrap_or(other)).collect::<Vec<_>>())
            })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn words(alphabet: &[u8]) -> Vec<Vec<u8>> {
        (0..3).fold(vec![Vec::new()], |shorter, _| {
            let longer = shorter
                .iter()
                .flat_map(|word| alphabet.iter().map(move |byte| [word, &[*byte][..]].concat()));
            longer.chain([Vec::new()]).collect()
        })
    }

    #[test]
    fn no_name_of_a_set_escapes_a_pattern_that_it_is_within() {
        let patterns = words(b"a*?[]^\\\0");
        let names = words(b"ab*\\\0");
        for inner in &patterns {
            let set = NameSet::matching(inner);
            for outer in patterns.iter().filter(|outer| set.is_within(outer)) {
                let escaped =
                    names.iter().find(|name| glob_matches(inner, name) && !glob_matches(outer, name));
                assert_eq!(escaped, None, "{inner:?} within {outer:?}");
            }
        }
    }
}
