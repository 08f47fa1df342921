//! The system's means for processes that use one store: locks as flags, shared memory, sockets, and
//! notifications of changes. `docs/internals/processes.md` has the protocol.

pub(super) mod changes;
pub(super) mod directory;
pub(super) mod peer;
pub(super) mod socket;
pub(super) mod words;
