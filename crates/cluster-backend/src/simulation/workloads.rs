//! The loads of the clients. Each checks that the answers keep one promise.

pub(super) mod bursts;
pub(super) mod expiry;
pub(super) mod lists;
pub(super) mod registers;
pub(super) mod watches;
