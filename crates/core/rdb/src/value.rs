//! Strings, lists, sets, sorted sets and hashes, in all their encodings since Redis 5.
//!
//! A value is a sequence of *parts*: single members, or strings in which several are packed. Only one part is in memory at a time.

use std::collections::BTreeMap;
use std::sync::Arc;

use rivermark_types::UnixMillis;

use crate::error::Error;
use crate::footer::{VALKEY_VERSION_MIN, split_footer};
use crate::listpack::Element;
use crate::packing::Packing;
use crate::reader::{Reader, SliceReader};

const INCOMPLETE: Error = Error::Malformed("the number of a value's elements");
const SCORE: Error = Error::Malformed("a score");

/// The names of the fields of each hash template in a file. Redis has them since 8.10.
pub(crate) type Templates = BTreeMap<u64, Arc<[Vec<u8>]>>;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    String,
    List,
    Set,
    SortedSet,
    Hash,
}

/// A string is one member.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub struct Member<'a> {
    pub name: &'a [u8],
    /// Only in a hash.
    pub value: &'a [u8],
    /// Only in a sorted set. It is never NaN.
    pub score: f64,
    /// When a field of a hash expires.
    pub deadline: Option<UnixMillis>,
}

/// The type of a value, and how it is written.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Format {
    pub kind: Kind,
    layout: Layout,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Layout {
    Single,
    /// A count, and that many members.
    Members(Suffix),
    /// A count, and that many fields, each after its deadline. That may be relative to an earliest one, which then comes first.
    FieldsWithDeadlines {
        has_earliest: bool,
    },
    /// One string with all members.
    Packed(Packing),
    /// One listpack with a deadline after each value.
    PackedWithDeadlines {
        has_earliest: bool,
    },
    /// A count, and that many ziplists.
    Quicklist,
    /// A count, and that many listpacks or single items.
    MixedQuicklist,
    /// The values of a template's fields. The template is named by its id, or comes first.
    Template {
        is_packed: bool,
        is_inline: bool,
    },
}

/// What follows the name of a member.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Suffix {
    None,
    TextScore,
    BinaryScore,
    Value,
    ValueAndDeadline,
}

impl Format {
    /// `None` for streams and all other types.
    pub(crate) fn of(type_byte: u8, version: u16) -> Option<Self> {
        let (kind, layout) = match type_byte {
            0 => (Kind::String, Layout::Single),
            1 => (Kind::List, Layout::Members(Suffix::None)),
            2 => (Kind::Set, Layout::Members(Suffix::None)),
            3 => (Kind::SortedSet, Layout::Members(Suffix::TextScore)),
            4 => (Kind::Hash, Layout::Members(Suffix::Value)),
            5 => (Kind::SortedSet, Layout::Members(Suffix::BinaryScore)),
            10 => (Kind::List, Layout::Packed(Packing::Ziplist)),
            11 => (Kind::Set, Layout::Packed(Packing::Intset)),
            12 => (Kind::SortedSet, Layout::Packed(Packing::Ziplist)),
            13 => (Kind::Hash, Layout::Packed(Packing::Ziplist)),
            14 => (Kind::List, Layout::Quicklist),
            16 => (Kind::Hash, Layout::Packed(Packing::Listpack)),
            17 => (Kind::SortedSet, Layout::Packed(Packing::Listpack)),
            18 => (Kind::List, Layout::MixedQuicklist),
            20 => (Kind::Set, Layout::Packed(Packing::Listpack)),
            22 if version >= VALKEY_VERSION_MIN => (Kind::Hash, Layout::Members(Suffix::ValueAndDeadline)),
            _ if version >= VALKEY_VERSION_MIN => return None,
            22 | 24 => (Kind::Hash, Layout::FieldsWithDeadlines { has_earliest: type_byte == 24 }),
            23 | 25 => (Kind::Hash, Layout::PackedWithDeadlines { has_earliest: type_byte == 25 }),
            29..=32 => {
                (Kind::Hash, Layout::Template { is_packed: type_byte <= 30, is_inline: type_byte % 2 == 1 })
            }
            _ => return None,
        };
        Some(Self { kind, layout })
    }
}

type Visit<'v> = &'v mut dyn FnMut(Member<'_>) -> Result<(), Error>;

/// A position within a value.
pub(crate) struct Parts {
    format: Format,
    left: u64,
    /// What is added to the deadlines of fields.
    deadline_base: u64,
    /// The names of a template's fields.
    names: Arc<[Vec<u8>]>,
}

impl Parts {
    /// Reads what precedes the first part.
    pub fn begin<'a>(
        reader: &mut impl Reader<'a>,
        format: Format,
        templates: &Templates,
    ) -> Result<Self, Error> {
        let mut parts = Self { format, left: 1, deadline_base: 0, names: Arc::default() };
        if let Layout::FieldsWithDeadlines { has_earliest: true }
        | Layout::PackedWithDeadlines { has_earliest: true } = format.layout
        {
            parts.deadline_base = u64::from_le_bytes(reader.array()?).saturating_sub(1);
        }
        match format.layout {
            Layout::Members(_)
            | Layout::FieldsWithDeadlines { .. }
            | Layout::Quicklist
            | Layout::MixedQuicklist => {
                parts.left = reader.count(1)? as u64;
            }
            Layout::Template { is_packed, is_inline } => {
                if is_inline {
                    parts.names = inline_template(reader)?;
                } else if !is_packed {
                    parts.names = template(templates, reader.length()?)?;
                }
                if !is_packed {
                    parts.left = parts.names.len() as u64;
                }
            }
            Layout::Single | Layout::Packed(_) | Layout::PackedWithDeadlines { .. } => {}
        }
        Ok(parts)
    }

    /// Passes the members of the next part to `visit`. Returns false after the last part.
    pub fn read<'a>(
        &mut self,
        reader: &mut impl Reader<'a>,
        templates: &Templates,
        visit: Visit<'_>,
    ) -> Result<bool, Error> {
        let Some(left) = self.left.checked_sub(1) else { return Ok(false) };
        self.left = left;
        let kind = self.format.kind;
        match self.format.layout {
            Layout::Single => read_member(reader, Suffix::None, None, visit)?,
            Layout::Members(suffix) => read_member(reader, suffix, None, visit)?,
            Layout::FieldsWithDeadlines { .. } => {
                let ms = Some(reader.length()?).filter(|ms| *ms > 0);
                let deadline = ms.map(|ms| UnixMillis::new(ms.saturating_add(self.deadline_base)));
                read_member(reader, Suffix::Value, deadline, visit)?;
            }
            Layout::Packed(packing) => unpack(kind, false, packing.elements(&reader.string()?)?, visit)?,
            Layout::PackedWithDeadlines { .. } => {
                unpack(kind, true, Packing::Listpack.elements(&reader.string()?)?, visit)?
            }
            Layout::Quicklist => unpack(kind, false, Packing::Ziplist.elements(&reader.string()?)?, visit)?,
            Layout::MixedQuicklist => match reader.length()? {
                1 => read_member(reader, Suffix::None, None, visit)?,
                2 => unpack(kind, false, Packing::Listpack.elements(&reader.string()?)?, visit)?,
                _ => return Err(Error::Malformed("the kind of a list's node")),
            },
            Layout::Template { is_packed: false, .. } => {
                let name = &self.names[self.names.len() - 1 - left as usize];
                visit(Member { name, value: &reader.string()?, ..Member::default() })?;
            }
            Layout::Template { is_packed: true, is_inline } => {
                let packed = reader.string()?;
                let mut elements = Packing::Listpack.elements(&packed)?;
                let id = number(elements.next())?;
                let names = if is_inline { Arc::clone(&self.names) } else { template(templates, id)? };
                for name in &*names {
                    elements
                        .next()
                        .ok_or(INCOMPLETE)??
                        .with_bytes(|value| visit(Member { name, value, ..Member::default() }))?;
                }
                if elements.next().is_some() {
                    return Err(INCOMPLETE);
                }
            }
        }
        Ok(true)
    }
}

/// A payload of DUMP that holds one of these types.
pub struct ValuePayload<'a> {
    pub format: Format,
    bytes: &'a [u8],
}

impl<'a> ValuePayload<'a> {
    /// `None` unless the footer is valid and the type is one of these.
    pub fn of(payload: &'a [u8]) -> Option<Self> {
        let (value, version) = split_footer(payload).ok()?;
        let (type_byte, bytes) = value.split_first()?;
        Some(Self { format: Format::of(*type_byte, version)?, bytes })
    }

    /// # Errors
    /// The value is malformed, decompresses to more than allowed, or `visit` fails.
    pub fn read(&self, decompressed_max: usize, visit: Visit<'_>) -> Result<(), Error> {
        let mut reader = SliceReader::new(self.bytes, decompressed_max);
        let templates = Templates::new();
        let mut parts = Parts::begin(&mut reader, self.format, &templates)?;
        while parts.read(&mut reader, &templates, visit)? {}
        reader.finish()
    }
}

fn read_member<'a>(
    reader: &mut impl Reader<'a>,
    suffix: Suffix,
    deadline: Option<UnixMillis>,
    visit: Visit<'_>,
) -> Result<(), Error> {
    let name = reader.string()?;
    let member = Member { name: &name, deadline, ..Member::default() };
    match suffix {
        Suffix::None => visit(member),
        Suffix::Value => visit(Member { value: &reader.string()?, ..member }),
        Suffix::ValueAndDeadline => {
            visit(Member { value: &reader.string()?, deadline: reader.time()?, ..member })
        }
        Suffix::BinaryScore => {
            let score = Some(f64::from_le_bytes(reader.array()?)).filter(|score| !score.is_nan());
            visit(Member { score: score.ok_or(SCORE)?, ..member })
        }
        Suffix::TextScore => {
            let score = match reader.array()? {
                [253] => return Err(SCORE),
                [254] => f64::INFINITY,
                [255] => f64::NEG_INFINITY,
                [length] => score(&reader.take(length.into())?)?,
            };
            visit(Member { score, ..member })
        }
    }
}

fn unpack<'a>(
    kind: Kind,
    has_deadlines: bool,
    mut elements: impl Iterator<Item = Result<Element<'a>, Error>>,
    visit: Visit<'_>,
) -> Result<(), Error> {
    while let Some(name) = elements.next() {
        let mut member = Member::default();
        let mut value = Element::Text(&[]);
        match kind {
            Kind::Hash => value = elements.next().ok_or(INCOMPLETE)??,
            Kind::SortedSet => member.score = elements.next().ok_or(INCOMPLETE)??.with_bytes(score)?,
            Kind::String | Kind::List | Kind::Set => {}
        }
        if has_deadlines {
            member.deadline = Some(number(elements.next())?).filter(|ms| *ms > 0).map(UnixMillis::new);
        }
        name?.with_bytes(|name| value.with_bytes(|value| visit(Member { name, value, ..member })))?;
    }
    Ok(())
}

fn number(element: Option<Result<Element<'_>, Error>>) -> Result<u64, Error> {
    match element.ok_or(INCOMPLETE)?? {
        Element::Number(number @ 0..) => Ok(number.cast_unsigned()),
        _ => Err(Error::Malformed("an element that must be an integer")),
    }
}

fn score(text: &[u8]) -> Result<f64, Error> {
    let score = str::from_utf8(text).ok().and_then(|text| text.parse::<f64>().ok());
    score.filter(|score| !score.is_nan()).ok_or(SCORE)
}

fn template(templates: &Templates, id: u64) -> Result<Arc<[Vec<u8>]>, Error> {
    templates.get(&id).cloned().ok_or(Error::Malformed("a hash template's id"))
}

/// A count, and that many names.
pub(crate) fn read_names<'a>(reader: &mut impl Reader<'a>) -> Result<Arc<[Vec<u8>]>, Error> {
    (0..reader.count(1)?).map(|_| Ok(reader.string()?.into_owned())).collect()
}

fn inline_template<'a>(reader: &mut impl Reader<'a>) -> Result<Arc<[Vec<u8>]>, Error> {
    match reader.length()? {
        0 => {
            let packed = reader.string()?;
            // Redis packs only small templates, and each name takes far more memory here than it does there.
            if packed.len() > 1 << 20 {
                return Err(Error::TooLarge);
            }
            Packing::Listpack.elements(&packed)?.map(|name| Ok(name?.with_bytes(<[u8]>::to_vec))).collect()
        }
        1 => read_names(reader),
        _ => Err(Error::Malformed("the format of a hash template")),
    }
}
