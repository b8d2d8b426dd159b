//! Time as data. Clocks are read only at the edge of the process; everything below gets the time passed in.

/// Milliseconds since the Unix epoch.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct UnixMillis(u64);

impl UnixMillis {
    pub const fn new(ms: u64) -> Self {
        Self(ms)
    }

    pub const fn get(self) -> u64 {
        self.0
    }

    /// Milliseconds from `earlier` to `self`; zero if `earlier` is later.
    pub const fn since_ms(self, earlier: Self) -> u64 {
        self.0.saturating_sub(earlier.0)
    }

    /// The time `ms` earlier, saturating.
    pub const fn minus_ms(self, ms: u64) -> Self {
        Self(self.0.saturating_sub(ms))
    }

    /// The time `ms` later, saturating.
    pub const fn plus_ms(self, ms: u64) -> Self {
        Self(self.0.saturating_add(ms))
    }
}

/// A shard's time. It goes back only when an operator resets it, which begins a new epoch, so stamps themselves never go back.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Stamp {
    /// How often the shard's time has been reset.
    pub epoch: u32,
    pub at: UnixMillis,
}

impl From<UnixMillis> for Stamp {
    fn from(at: UnixMillis) -> Self {
        Self { epoch: 0, at }
    }
}

/// A source of wall-clock time: the operating system's in production, a seeded one in simulation.
pub trait Clock: Send + Sync + 'static {
    /// The current time. It may go back, so callers whose stamps must never do so keep the greatest one seen.
    fn now(&self) -> UnixMillis;
}
