//! Settings that may change while the node runs.

use std::fmt;
use std::sync::atomic::{AtomicBool, AtomicI64, AtomicU64, AtomicUsize, Ordering};

use clap::builder::PossibleValue;
use parking_lot::RwLock;
use serde::{Serialize, Serializer};

use super::kinds::Secret;
use super::node_setting::{InvalidValue, NodeSetting, SettingType};
use crate::output_limits::OutputLimits;

/// A value that CONFIG SET may change while others read it. A clone keeps the current value.
pub struct Live<T: LiveValue>(T::Cell);

/// A type that [`Live`] can hold. Reading a number or a boolean is one atomic load.
pub trait LiveValue: Clone {
    type Cell: From<Self>;

    fn load(cell: &Self::Cell) -> Self;
    fn store(cell: &Self::Cell, value: Self);
}

macro_rules! atomic {
    ($($type:ty: $cell:ty),+) => {$(
        impl LiveValue for $type {
            type Cell = $cell;

            fn load(cell: &$cell) -> Self {
                cell.load(Ordering::Relaxed)
            }

            fn store(cell: &$cell, value: Self) {
                cell.store(value, Ordering::Relaxed);
            }
        }
    )+};
}
atomic!(bool: AtomicBool, i64: AtomicI64, u64: AtomicU64, usize: AtomicUsize);

macro_rules! locked {
    ($($type:ty),+) => {$(
        impl LiveValue for $type {
            type Cell = RwLock<Self>;

            fn load(cell: &RwLock<Self>) -> Self {
                cell.read().clone()
            }

            fn store(cell: &RwLock<Self>, value: Self) {
                *cell.write() = value;
            }
        }
    )+};
}
locked!(OutputLimits, Secret);

impl<T: LiveValue> Live<T> {
    pub fn new(value: T) -> Self {
        Self(value.into())
    }

    pub fn get(&self) -> T {
        T::load(&self.0)
    }

    pub fn set(&self, value: T) {
        T::store(&self.0, value);
    }
}

impl<T: LiveValue> Clone for Live<T> {
    fn clone(&self) -> Self {
        Self::new(self.get())
    }
}

impl<T: LiveValue + PartialEq> PartialEq for Live<T> {
    fn eq(&self, other: &Self) -> bool {
        self.get() == other.get()
    }
}

impl<T: LiveValue + fmt::Debug> fmt::Debug for Live<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.get().fmt(f)
    }
}

impl<T: LiveValue + Serialize> Serialize for Live<T> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        self.get().serialize(serializer)
    }
}

impl<T: LiveValue + SettingType> SettingType for Live<T> {
    const IS_LIVE: bool = true;
    const IS_SECRET: bool = T::IS_SECRET;

    fn read(&mut self, text: &str, setting: &NodeSetting) -> Result<(), InvalidValue> {
        let mut value = self.get();
        value.read(text, setting)?;
        self.set(value);
        Ok(())
    }

    fn adopt(&self, new: &Self) {
        self.set(new.get());
    }

    fn words() -> Vec<PossibleValue> {
        T::words()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_clone_keeps_the_current_value() {
        let live = Live::new(1_u64);
        let before = live.clone();
        live.set(2);
        assert_eq!((live.get(), before.get()), (2, 1));
        assert_ne!(live, before);
    }
}
