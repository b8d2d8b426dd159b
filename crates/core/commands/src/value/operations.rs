//! The table of the operations on one value. A new command is a row here and a function in the crate `stream`.
//!
//! A row has these cells. Each crate generates code from those that concern it, and resolves their names in its own scope.
//!
//! | cell | example | read by |
//! |---|---|---|
//! | the tag in the log, which is never reused, and the arguments | `2 => Set(index: i64, item: Bytes)` | this crate |
//! | the function, which gets the value and a reference to each argument | `Self::set` | `stream/src/value/` |
//! | the first cluster version, the need of memory, and the cost | `stores(VALUES, Named(1))` | this crate |
//! | the grammar: `positional`, or in brackets the parser of a command with options | `positional` | `protocol` |
//! | what COMMAND, the ACL and the reference know | `"lset", { row(LIST, 4, GROWS, UPDATES).doc(…) }` | `protocol` |
//!
//! The log has typed operations instead of a command's words, so that a change of grammar cannot make replicas differ.

/// Passes the rows of one enum to a macro, as in `operations!(ListWrite => dispatch!(write, list))`.
#[macro_export]
macro_rules! operations {
    (StringWrite => $reader:ident!$given:tt) => { $reader! { $given StringWrite:
        0 => Set(arguments: SetString), set, arguments.properties(),
            [strings::set], "set", { row(STRING, -3, GROWS, &["RW", "access", "update", "variable_flags"])
                .doc("1.0.0", CONSTANT, "Sets a string, optionally with a condition and a time to live.") };
        1 => Take, take, frees(VALUES, Named(1)).returning(1),
            positional, "getdel", { row(STRING, 2, FAST_WRITE, TAKES)
                .doc("6.2.0", CONSTANT, "Returns a string and deletes it.") };
        2 => DeleteIf(comparison: Comparison), delete_if, frees(comparison.version(), Named(1)),
            [strings::delete_if], "delex", { row(STRING, -2, FAST_WRITE, &["RW", "delete", "variable_flags"])
                .doc("8.4.0", CONSTANT, "Deletes a key, optionally only if its string equals another.") };
        3 => Increment(by: i64), increment, stores(VALUES, Named(1)),
            positional, "incrby", { row(STRING, 3, FAST_GROWS, INCREMENTS)
                .doc("1.0.0", CONSTANT, "Adds a number to an integer.") };
        4 => IncrementFloat(by: Bytes), increment_float, stores(WHOLE_TYPES, Named(1)),
            positional, "incrbyfloat", { row(STRING, 3, FAST_GROWS, INCREMENTS)
                .doc("2.6.0", CONSTANT, "Adds a decimal number to another.") };
        5 => GetAndExpire(expiry: SetExpiry), get_and_expire, frees(WHOLE_TYPES, Named(1)).returning(1),
            [strings::get_and_expire], "getex", { row(STRING, -2, FAST_WRITE, INCREMENTS)
                .doc("6.2.0", CONSTANT, "Returns a string and changes its time to live.") };
        6 => Append(text: Bytes), append, stores(WHOLE_TYPES, Edited(0)),
            positional, "append", { row(STRING, 3, FAST_GROWS, INSERTS)
                .doc("2.0.0", BYTES, "Appends to a string.") };
        7 => SetRange(offset: u64, text: Bytes), set_range, stores(WHOLE_TYPES, Edited(*offset)),
            [strings::set_range], "setrange", { row(STRING, 4, GROWS, UPDATES)
                .doc("2.2.0", BYTES, "Overwrites a part of a string.") };
        8 => SetBit(offset: u32, bit: bool), set_bit, stores(WHOLE_TYPES, Edited(u64::from(offset / 8))),
            [bits::set], "setbit", { row(BITMAP, 4, GROWS, INCREMENTS)
                .doc("2.2.0", CONSTANT, "Sets a bit and returns the previous one.") };
        9 => BitFields(fields: Vec<BitField>), set_bit_fields, stores(WHOLE_TYPES, Edited(BitField::length_for(fields))),
            [bits::fields], "bitfield", { row(BITMAP, -2, GROWS, &["RW", "access", "update", "variable_flags"])
                .doc("3.2.0", FIELDS, "Reads, sets and increments integers within a string.") };
        10 => AddDistinct(elements: Vec<Bytes>), add_distinct, stores(REDIS_8_VALUES, Named(elements.len())),
            positional, "pfadd", { row(HYPERLOGLOG, -2, FAST_GROWS, INSERTS)
                .doc("2.8.9", FIELDS, "Adds elements to a HyperLogLog.") };
        11 => IncrementWithin(arguments: Box<BoundedIncrement>), bounded_increment::apply, stores(REDIS_8_VALUES, Named(1)),
            [increx::parse], "increx", { row(STRING, -2, FAST_GROWS, INCREMENTS)
                .doc("8.8.0", CONSTANT, "Adds to a number within bounds, and changes its time to live.") };
    } };
    (StringRead => $reader:ident!$given:tt) => { $reader! { $given StringRead:
        0 => Length, length, reads(WHOLE_TYPES, Fixed, Named(0)),
            positional, "strlen", { row(STRING, 2, FAST_READ, COUNTS)
                .doc("2.2.0", CONSTANT, "Returns the length of a string.") };
        1 => Range(range: IndexRange), get_range, reads(WHOLE_TYPES, Variable, Within(*range)),
            positional, "getrange", { row(STRING, 4, READ, READS)
                .doc("2.4.0", BYTES, "Returns a part of a string.") };
        2 => Bit(offset: u32), get_bit, reads(WHOLE_TYPES, Fixed, Named(0)),
            [bits::get], "getbit", { row(BITMAP, 3, FAST_READ, READS)
                .doc("2.2.0", CONSTANT, "Returns a bit.") };
        3 => BitCount(range: IndexRange, is_in_bits: bool), count_bits, reads(WHOLE_TYPES, Variable, All),
            [bits::count], "bitcount", { row(BITMAP, -2, READ, READS)
                .doc("2.6.0", BYTES, "Counts the bits that are set.") };
        4 => BitFields(fields: Vec<BitField>), get_bit_fields, reads(WHOLE_TYPES, Variable, Named(size_of_val(&fields[..]))),
            [bits::fields], "bitfield_ro", { row(BITMAP, -2, FAST_READ, READS)
                .doc("6.0.0", FIELDS, "Reads integers within a string.") };
        5 => BitPosition(search: BitSearch), find_bit, reads(REDIS_8_VALUES, Variable, All),
            [bits::position], "bitpos", { row(BITMAP, -3, READ, READS)
                .doc("2.8.7", BYTES, "Finds the first bit that is set, or that is clear.") };
        6 => Digest, get_digest, reads(REDIS_8_VALUES, Variable, All),
            positional, "digest", { row(STRING, 2, FAST_READ, READS)
                .doc("8.4.0", BYTES, "Returns the XXH3 hash of a string.") };
    } };
    (HashWrite => $reader:ident!$given:tt) => { $reader! { $given HashWrite:
        0 => Set(pairs: Vec<(Bytes, Bytes)>, replies_ok: bool), set, stores(VALUES, Named(pairs.len())),
            [hashes::set], "hset", { row(HASH, -4, FAST_GROWS, UPDATES)
                .doc("2.0.0", EACH, "Sets fields and returns how many are new.") };
        1 => Delete(fields: Vec<Bytes>), delete, frees(VALUES, Named(fields.len())),
            positional, "hdel", { row(HASH, -3, FAST_WRITE, DELETES)
                .doc("2.0.0", EACH, "Deletes fields.") };
        2 => Increment(field: Bytes, by: i64), increment, stores(VALUES, Named(1)),
            positional, "hincrby", { row(HASH, 4, FAST_GROWS, INCREMENTS)
                .doc("2.0.0", LOOKUP, "Adds a number to the integer in a field.") };
        3 => IncrementFloat(field: Bytes, by: Bytes), increment_float, stores(WHOLE_TYPES, Named(1)),
            [hashes::increment_by_float], "hincrbyfloat", { row(HASH, 4, FAST_GROWS, INCREMENTS)
                .doc("2.6.0", LOOKUP, "Adds a decimal number to that in a field.") };
        4 => SetIfMissing(field: Bytes, value: Bytes), set_if_missing, stores(WHOLE_TYPES, Named(1)),
            positional, "hsetnx", { row(HASH, 4, FAST_GROWS, INSERTS)
                .doc("2.0.0", LOOKUP, "Sets a field unless it exists.") };
        5 => Expire(deadline: Deadline, condition: ExpireCondition, fields: Vec<Bytes>), expire,
            sets_deadlines(may_add_deadline(deadline, condition), fields),
            [field_expiry::expire], "hexpire", { row(HASH, -6, FAST_WRITE, UPDATES)
                .doc("7.4.0", EACH, "Lets fields expire after some seconds.") };
        6 => Persist(fields: Vec<Bytes>), persist, frees(FIELD_DEADLINES, Named(fields.len())),
            [field_expiry::persist], "hpersist", { row(HASH, -5, FAST_WRITE, UPDATES)
                .doc("7.4.0", EACH, "Removes the time to live of fields.") };
        7 => Take(fields: Vec<Bytes>), take, frees(REDIS_8_VALUES, Named(fields.len())).returning(fields.len() as u64),
            [field_expiry::take], "hgetdel", { row(HASH, -5, FAST_WRITE, TAKES)
                .doc("8.0.0", EACH, "Returns the values of fields and deletes the fields.") };
        8 => GetAndExpire(expiry: SetExpiry, fields: Vec<Bytes>), get_and_expire,
            sets_deadlines(matches!(expiry, SetExpiry::At(_)), fields).returning(fields.len() as u64),
            [field_expiry::get_and_expire], "hgetex", { row(HASH, -5, FAST_WRITE, INCREMENTS)
                .doc("8.0.0", EACH, "Returns the values of fields and changes their time to live.") };
        9 => SetAndExpire(condition: Existing, expiry: SetExpiry, pairs: Vec<(Bytes, Bytes)>), set_and_expire,
            stores(FIELD_DEADLINES, Named(pairs.len())),
            [field_expiry::set_and_expire], "hsetex", { row(HASH, -6, FAST_GROWS, UPDATES)
                .doc("8.0.0", EACH, "Sets fields, optionally with a condition and a time to live.") };
    } };
    (HashRead => $reader:ident!$given:tt) => { $reader! { $given HashRead:
        0 => Get(field: Bytes), get, reads(VALUES, Bounded, Named(1)),
            positional, "hget", { row(HASH, 3, FAST_READ, READS)
                .doc("2.0.0", LOOKUP, "Returns the value of a field.") };
        1 => GetMany(fields: Vec<Bytes>), get_many, reads_each(VALUES, fields),
            positional, "hmget", { row(HASH, -3, FAST_READ, READS)
                .doc("2.0.0", EACH, "Returns the values of several fields.") };
        2 => GetAll, get_all, reads(VALUES, Variable, All),
            positional, "hgetall", { row(HASH, 2, READ, READS).tips(ANY_ORDER)
                .doc("2.0.0", LINEAR, "Returns all fields and their values.") };
        3 => Exists(field: Bytes), exists, reads(VALUES, Fixed, Named(0)),
            positional, "hexists", { row(HASH, 3, FAST_READ, COUNTS)
                .doc("2.0.0", LOOKUP, "Returns whether a field exists.") };
        4 => Scan(page: MemberScan, with_values: bool), scan, reads(VALUES, Variable, Page(page)),
            [hashes::scan], "hscan", { row(HASH, -3, READ, READS).tips(NONDETERMINISTIC)
                .doc("2.8.0", RANGE, "Iterates over fields and their values.") };
        5 => Fields, all_fields, reads(WHOLE_TYPES, Variable, All),
            positional, "hkeys", { row(HASH, 2, READ, READS).tips(ANY_ORDER)
                .doc("2.0.0", LINEAR, "Returns all fields.") };
        6 => Values, all_values, reads(WHOLE_TYPES, Variable, All),
            positional, "hvals", { row(HASH, 2, READ, READS).tips(ANY_ORDER)
                .doc("2.0.0", LINEAR, "Returns the values of all fields.") };
        7 => ValueLength(field: Bytes), value_length, reads(WHOLE_TYPES, Fixed, Named(0)),
            positional, "hstrlen", { row(HASH, 3, FAST_READ, COUNTS)
                .doc("3.2.0", LOOKUP, "Returns the length of a field's value.") };
        8 => TimeToLive(is_relative: bool, is_in_seconds: bool, fields: Vec<Bytes>), time_to_live, reads_each(FIELD_DEADLINES, fields),
            [field_expiry::time_to_live], "httl", { row(HASH, -5, FAST_READ, READS).tips(NONDETERMINISTIC)
                .doc("7.4.0", EACH, "Returns the time to live of fields in seconds.") };
    } };
    (SetWrite => $reader:ident!$given:tt) => { $reader! { $given SetWrite:
        0 => Add(members: Vec<Bytes>), add, stores(VALUES, Named(members.len())),
            positional, "sadd", { row(SET, -3, FAST_GROWS, INSERTS)
                .doc("1.0.0", EACH, "Adds members.") };
        1 => Remove(members: Vec<Bytes>), remove, frees(VALUES, Named(members.len())),
            positional, "srem", { row(SET, -3, FAST_WRITE, DELETES)
                .doc("1.0.0", EACH, "Removes members.") };
        // The router chooses the seed, so all replicas remove the same members.
        2 => Pop(count: Option<u64>, seed: u64), pop, pops(WHOLE_TYPES, *count),
            [sets::pop], "spop", { row(SET, -2, FAST_WRITE, TAKES).tips(NONDETERMINISTIC)
                .doc("1.0.0", EACH, "Removes and returns random members.") };
    } };
    (SetRead => $reader:ident!$given:tt) => { $reader! { $given SetRead:
        0 => Members, all_members, reads(VALUES, Variable, All),
            positional, "smembers", { row(SET, 2, READ, READS).tips(ANY_ORDER)
                .doc("1.0.0", LINEAR, "Returns all members.") };
        1 => IsMember(member: Bytes), is_member, reads(VALUES, Fixed, Named(0)),
            positional, "sismember", { row(SET, 3, FAST_READ, COUNTS)
                .doc("1.0.0", LOOKUP, "Returns whether a member exists.") };
        2 => Scan(page: MemberScan), scan, reads(VALUES, Variable, Page(page)),
            positional, "sscan", { row(SET, -3, READ, READS).tips(NONDETERMINISTIC)
                .doc("2.8.0", RANGE, "Iterates over the members.") };
        3 => AreMembers(members: Vec<Bytes>), are_members, reads_each(WHOLE_TYPES, members),
            positional, "smismember", { row(SET, -3, FAST_READ, READS)
                .doc("6.2.0", EACH, "Returns whether each member exists.") };
    } };
    (SortedSetWrite => $reader:ident!$given:tt) => { $reader! { $given SortedSetWrite:
        0 => Add(options: ZAddOptions, members: Vec<(Score, Bytes)>), Self::add, stores(VALUES, Named(members.len())),
            [sorted_sets::add], "zadd", { row(SORTED_SET, -4, FAST_GROWS, UPDATES)
                .doc("1.2.0", EACH, "Adds members or changes their scores.") };
        1 => Remove(members: Vec<Bytes>), Self::remove_members, frees(VALUES, Named(members.len())),
            positional, "zrem", { row(SORTED_SET, -3, FAST_WRITE, DELETES)
                .doc("1.2.0", EACH, "Removes members.") };
        2 => RemoveRange(range: ScoreRange), Self::remove_scores, frees(VALUES, Scored(*range)),
            positional, "zremrangebyscore", { row(SORTED_SET, 4, WRITE, DELETES)
                .doc("1.2.0", EACH, "Removes the members in a range of scores.") };
        3 => PopMin(count: Option<u64>), Self::pop_min, pops(VALUES, *count),
            positional, "zpopmin", { row(SORTED_SET, -2, FAST_WRITE, TAKES)
                .doc("5.0.0", EACH, "Removes and returns the members with the lowest scores.") };
        4 => PopMax(count: Option<u64>), Self::pop_max, pops(WHOLE_TYPES, *count),
            positional, "zpopmax", { row(SORTED_SET, -2, FAST_WRITE, TAKES)
                .doc("5.0.0", EACH, "Removes and returns the members with the highest scores.") };
        5 => RemoveSelection(selection: Selection), Self::remove_selection, frees(WHOLE_TYPES, Selected(selection)),
            [sorted_sets::remove_ranks], "zremrangebyrank", { row(SORTED_SET, 4, WRITE, DELETES)
                .doc("2.0.0", EACH, "Removes the members in a range of ranks.") };
    } };
    (SortedSetRead => $reader:ident!$given:tt) => { $reader! { $given SortedSetRead:
        0 => Score(member: Bytes), Self::get_score, reads(VALUES, Fixed, Named(0)),
            positional, "zscore", { row(SORTED_SET, 3, FAST_READ, READS)
                .doc("1.2.0", LOOKUP, "Returns the score of a member.") };
        1 => Count(range: ScoreRange), Self::count_scores, reads(VALUES, Fixed, Named(0)),
            positional, "zcount", { row(SORTED_SET, 4, FAST_READ, READS)
                .doc("2.0.0", LOOKUP, "Counts the members in a range of scores.") };
        2 => Range(selection: Selection, direction: Direction, with_scores: bool), Self::get_range,
            reads(selection.version(), Variable, Selected(selection)),
            [sorted_sets::range], "zrange", { row(SORTED_SET, -4, READ, READS)
                .doc("1.2.0", RANGE, "Returns the members in a range of ranks, scores or names.") };
        3 => Scores(members: Vec<Bytes>), Self::get_scores, reads_each(WHOLE_TYPES, members),
            positional, "zmscore", { row(SORTED_SET, -3, FAST_READ, READS)
                .doc("6.2.0", EACH, "Returns the scores of several members.") };
        4 => CountNames(range: NameRange), Self::count_names, reads(WHOLE_TYPES, Fixed, Named(0)),
            positional, "zlexcount", { row(SORTED_SET, 4, FAST_READ, READS)
                .doc("2.8.9", LOOKUP, "Counts the members in a range of names.") };
        5 => Rank(member: Bytes, direction: Direction, with_score: bool), Self::rank, reads(WHOLE_TYPES, Fixed, Named(0)),
            [sorted_sets::rank], "zrank", { row(SORTED_SET, -3, FAST_READ, READS)
                .doc("2.0.0", LOOKUP, "Returns a member's rank from the lowest score.") };
        6 => Scan(page: MemberScan), Self::scan, reads(WHOLE_TYPES, Variable, Page(page)),
            positional, "zscan", { row(SORTED_SET, -3, READ, READS).tips(NONDETERMINISTIC)
                .doc("2.8.0", RANGE, "Iterates over the members and their scores.") };
    } };
    (ListWrite => $reader:ident!$given:tt) => { $reader! { $given ListWrite:
        0 => PushFront(items: Vec<Bytes>), Self::prepend, stores(VALUES, Named(items.len())),
            positional, "lpush", { row(LIST, -3, FAST_GROWS, INSERTS)
                .doc("1.0.0", EACH, "Adds items at the front.") };
        1 => PushBack(items: Vec<Bytes>), Self::append, stores(VALUES, Named(items.len())),
            positional, "rpush", { row(LIST, -3, FAST_GROWS, INSERTS)
                .doc("1.0.0", EACH, "Adds items at the end.") };
        2 => Set(index: i64, item: Bytes), Self::set, stores(VALUES, Named(1)),
            positional, "lset", { row(LIST, 4, GROWS, UPDATES)
                .doc("1.0.0", LOOKUP, "Replaces the item at an index.") };
        3 => Remove(count: i64, item: Bytes), Self::remove_equal, frees(VALUES, All),
            positional, "lrem", { row(LIST, 4, WRITE, DELETES)
                .doc("1.0.0", LINEAR, "Removes items that equal a given one.") };
        4 => Trim(range: IndexRange), Self::trim, frees(VALUES, Outside(*range)),
            positional, "ltrim", { row(LIST, 4, WRITE, DELETES)
                .doc("1.0.0", EACH, "Removes the items outside a range of indexes.") };
        5 => PushIfExists(end: End, items: Vec<Bytes>), Self::push_if_exists, stores(WHOLE_TYPES, Named(items.len())),
            [lists::push_if_exists], "lpushx", { row(LIST, -3, FAST_GROWS, INSERTS)
                .doc("2.2.0", EACH, "Adds items at the front of a list that exists.") };
        6 => Pop(end: End, count: Option<u64>), Self::pop, pops(WHOLE_TYPES, *count),
            [lists::pop], "lpop", { row(LIST, -2, FAST_WRITE, TAKES)
                .doc("1.0.0", EACH, "Removes and returns the first items.") };
        7 => Insert(side: End, pivot: Bytes, item: Bytes), Self::insert_beside, stores(WHOLE_TYPES, All),
            [lists::insert], "linsert", { row(LIST, 5, GROWS, INSERTS)
                .doc("2.2.0", LINEAR, "Adds an item beside another.") };
    } };
    (ListRead => $reader:ident!$given:tt) => { $reader! { $given ListRead:
        0 => Index(index: i64), Self::get, reads(VALUES, Bounded, Within(IndexRange { start: *index, stop: *index })),
            positional, "lindex", { row(LIST, 3, READ, READS)
                .doc("1.0.0", LOOKUP, "Returns the item at an index.") };
        1 => Range(range: IndexRange), Self::get_range, reads(VALUES, Variable, Within(*range)),
            positional, "lrange", { row(LIST, 4, READ, READS)
                .doc("1.0.0", RANGE, "Returns the items in a range of indexes.") };
        2 => Find(search: FindItem), Self::find, reads(WHOLE_TYPES, Variable, UpTo(search.compared_max)),
            [lists::find], "lpos", { row(LIST, -3, READ, READS)
                .doc("6.0.6", LINEAR, "Returns the indexes of an item.") };
    } };
}

/// Defines the enum, its encoding and its properties.
macro_rules! define {
    (($properties:ident) $enum:ident: $(
        $tag:literal => $variant:ident $(($($field:ident: $type:ty),+))?, $function:path, $cell:expr, $grammar:tt, $name:literal, $spec:tt;
    )+) => {
        /// The variants are rows of [`operations`](crate::operations).
        #[derive(Clone, Debug, PartialEq, Eq)]
        pub enum $enum {
            $($variant $(($($type),+))?,)+
        }

        impl $enum {
            #[allow(unused_variables, reason = "the pattern binds all arguments")]
            fn properties(&self) -> $properties<'_> {
                match self {
                    $(Self::$variant $(($($field),+))? => $cell,)+
                }
            }
        }

        $crate::codec::wire_enum! { $enum { $($tag => $variant $(($($field),+))?,)+ } }
    };
}

pub(crate) use define;

/// Calls the function of an operation's row.
#[macro_export]
macro_rules! dispatch {
    (($operation:expr, $value:expr) $enum:ident: $(
        $tag:literal => $variant:ident $(($($field:ident: $type:ty),+))?, $function:path, $cell:expr, $grammar:tt, $name:literal, $spec:tt;
    )+) => {
        match $operation {
            $($enum::$variant $(($($field),+))? => $function($value $($(, $field)+)?),)+
        }
    };
}
