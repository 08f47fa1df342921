//! Stores and backups on object storage: in a directory of objects, and in a real server.

mod backups;
#[cfg(feature = "s3")]
mod bucket;
#[cfg(all(feature = "s3", target_os = "linux"))]
mod drill;
mod encryption;
mod maintenance;
#[cfg(feature = "s3")]
mod served;
#[cfg(feature = "s3")]
#[path = "../../../object-backend/tests/integration/server.rs"]
mod server;
mod shell;
mod stores;
