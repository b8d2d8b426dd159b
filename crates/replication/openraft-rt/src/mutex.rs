//! A mutex that may be held across an await.

use std::ops::DerefMut;

pub trait Mutex<T: Send + 'static>: Send + Sync + 'static {
    type Guard<'a>: DerefMut<Target = T> + Send;

    fn new(value: T) -> Self;
    fn lock(&self) -> impl Future<Output = Self::Guard<'_>> + Send;
}

impl<T: Send + 'static> Mutex<T> for tokio::sync::Mutex<T> {
    type Guard<'a> = tokio::sync::MutexGuard<'a, T>;

    fn new(value: T) -> Self {
        Self::new(value)
    }

    fn lock(&self) -> impl Future<Output = Self::Guard<'_>> + Send {
        Self::lock(self)
    }
}
