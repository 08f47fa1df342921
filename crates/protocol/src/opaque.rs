//! [`Opaque`], which shortens the builds of the client and the servers.

use std::fmt;
use std::ops::Deref;

/// A value behind a trait object.
///
/// The compiler proves `Send` and `Sync` field by field, again for each method of `async_trait` that holds a client
/// or a server. It stops at a trait object. Each access costs an indirect call, so wrap large types that a request
/// uses rarely.
pub struct Opaque<T>(Box<dyn Deref<Target = T> + Send + Sync>);

impl<T: Send + Sync + 'static> Opaque<T> {
    /// Proves the two traits once.
    pub fn new(value: T) -> Self {
        Self(Box::new(Box::new(value)))
    }
}

impl<T> Deref for Opaque<T> {
    type Target = T;

    fn deref(&self) -> &T {
        &self.0
    }
}

impl<T: fmt::Debug> fmt::Debug for Opaque<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        T::fmt(self, f)
    }
}

impl<T: Default + Send + Sync + 'static> Default for Opaque<T> {
    fn default() -> Self {
        Self::new(T::default())
    }
}
