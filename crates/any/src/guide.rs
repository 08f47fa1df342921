//! Runs the examples of the manual as doc tests. Each page has its own module, so a failure names the page.

#[doc = include_str!("../../../docs/guide/bucket.md")]
mod bucket {}

#[doc = include_str!("../../../docs/guide/coming-from.md")]
mod coming_from {}

#[doc = include_str!("../../../docs/guide/embedded.md")]
mod embedded {}

#[doc = include_str!("../../../docs/guide/growing.md")]
mod growing {}

#[doc = include_str!("../../../docs/guide/library.md")]
mod library {}

#[doc = include_str!("../../../docs/guide/processes.md")]
mod processes {}

#[doc = include_str!("../../../docs/guide/service.md")]
mod service {}

#[doc = include_str!("../../../docs/guide/feeds.md")]
mod feeds {}

#[doc = include_str!("../../../docs/guide/tables.md")]
mod tables {}

#[doc = include_str!("../../../docs/guide/transactions.md")]
mod transactions {}

#[doc = include_str!("../../../docs/operations/size.md")]
mod size {}

#[doc = include_str!("../../../docs/operations/store.md")]
mod store {}

#[doc = include_str!("../../../docs/reference/settings.md")]
mod settings {}

#[doc = include_str!("../../../docs/operations/backups.md")]
mod backups {}

#[cfg(feature = "object")]
#[doc = include_str!("../../../docs/operations/encryption.md")]
mod encryption {}
