//! The methods for the network server of a store.

use super::store::Store;
use crate::error::Result;

#[doc(hidden)]
impl Store {
    /// Keeps other servers out until the result is dropped. Fails if the store has a server, or if its leader
    /// overrides an option. A read-only handle needs no lock.
    pub fn lock_for_server(&self) -> Result<Box<dyn Send>> {
        if self.is_read_only() { Ok(Box::new(())) } else { self.handle.lock_for_server() }
    }

    /// Fails while another writer leads the store, and overrides an option of this handle.
    pub fn check_options(&self) -> Result<()> {
        self.handle.check_options()
    }
}
