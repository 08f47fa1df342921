//! The methods for the network server of a store.

use super::store::Store;
use crate::error::Result;

#[doc(hidden)]
impl Store {
    /// Keeps other servers out until the result is dropped. Fails if the store has a server, or if its leader
    /// overrides an option. A read-only handle needs no lock.
    ///
    /// From here on the store verifies every read. A server runs for long, and its clients cannot notice that a
    /// value has gone bad since its first read.
    pub fn lock_for_server(&self) -> Result<Box<dyn Send>> {
        let lock = if self.is_read_only() { Box::new(()) } else { self.handle.lock_for_server()? };
        self.handle.verify_every_read();
        Ok(lock)
    }

    /// Fails while another writer leads the store, and overrides an option of this handle.
    pub fn check_options(&self) -> Result<()> {
        self.handle.check_options()
    }
}
