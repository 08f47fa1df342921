//! Expiry: the count of live keys, their deadlines, and the log of recent expiries.

mod live_keys;
mod log;
mod multiset;

pub(crate) use live_keys::{Accounts, AccountsImage, Deadline, Ledgers};
pub(crate) use log::{Expiry, Forgotten};
pub(crate) use multiset::Multiset;
