//! `Boundary`: checks an object in `gc/`, which has the highest id that the garbage collector may delete in a folder.
//!
//! If the folder has no higher id, SlateDB reads it again and again. All its requests succeed, so the watchdog
//! runs this check from time to time, and then fails the gets in that folder.
//!
//! Invariant: a check reads the boundary before it lists the folder, so a running collector is no damage.

use futures_util::{TryStreamExt as _, future};
use object_store::ObjectStoreExt as _;
use object_store::path::Path;

use super::layout::damaged;
use crate::error::{BEHIND_BOUNDARY, Error, ErrorKind, Result};
use crate::location::Location;

#[derive(Clone, Copy)]
pub(super) struct Boundary {
    folder: &'static str,
    /// The advice for an operator if the folder has lost its newest objects.
    remedy: &'static str,
}

impl Boundary {
    pub(super) const MANIFESTS: Self =
        Self { folder: "manifest", remedy: "put them back, or restore a backup" };
    pub(super) const COMPACTIONS: Self = Self {
        folder: "compactions",
        remedy: "no data is lost: stop the writer, and move that boundary away",
    };

    pub(super) const ALL: [Self; 2] = [Self::MANIFESTS, Self::COMPACTIONS];

    /// Whether the object is in its folder. These objects have the name of the folder as their extension.
    pub(super) fn applies_to(self, path: &Path) -> bool {
        path.extension() == Some(self.folder)
    }

    /// Whether the object is this boundary.
    pub(super) fn is_at(self, path: &Path) -> bool {
        path.filename().and_then(|name| name.strip_suffix(".boundary")) == Some(self.folder)
    }

    pub(super) fn parse(bytes: &[u8]) -> Option<u64> {
        str::from_utf8(bytes).ok()?.trim().parse().ok()
    }

    /// Waits for `work`. If a damaged boundary makes it fail, the error says so.
    pub(super) async fn explain<T>(
        self,
        location: &Location,
        work: impl Future<Output = Result<T>>,
    ) -> Result<T> {
        match work.await {
            Err(error) if error.kind() != ErrorKind::Unavailable => {
                Err(self.find_damage(location, None).await.unwrap_or(error))
            }
            result => result,
        }
    }

    /// The damage that [`Self::check`] finds. It ignores an outage, because the caller's other requests report that.
    pub(super) async fn find_damage(self, location: &Location, cached: Option<u64>) -> Option<Error> {
        self.check(location, cached).await.err().filter(|error| error.kind() == ErrorKind::Damaged)
    }

    /// Fails unless the folder has an object above its boundary, or has no boundary yet. `cached` is the highest
    /// boundary that SlateDB has read. SlateDB keeps it, even if the object is removed or set back.
    pub(super) async fn check(self, location: &Location, cached: Option<u64>) -> Result<()> {
        let Self { folder, remedy } = self;
        let failed = |error| Error::object(format!("cannot read {}", location.name), &error);
        let path = location.prefix.clone().join("gc").join(format!("{folder}.boundary"));
        let unreadable = || {
            damaged(format!(
                "the object {path} is damaged; no data is lost: stop all programs that use the store, and move it away"
            ))
        };
        let stored = match async { location.objects.get(&path).await?.bytes().await }.await {
            Ok(bytes) => Some(Self::parse(&bytes).ok_or_else(unreadable)?),
            Err(object_store::Error::NotFound { .. }) => None,
            Err(error) => {
                let error = failed(error);
                return Err(if error.kind() == ErrorKind::Damaged { unreadable() } else { error });
            }
        };
        let Some(boundary) = stored.max(cached) else { return Ok(()) };
        let listed = location.objects.list(Some(&location.prefix.clone().join(folder)));
        let has_newer = listed.try_any(|object| future::ready(id_of(&object.location) > Some(boundary)));
        if has_newer.await.map_err(failed)? {
            return Ok(());
        }
        let remedy = if cached > stored { "it has changed since, so open the store again" } else { remedy };
        Err(damaged(format!("the newest objects in {folder}/ {BEHIND_BOUNDARY} {path}; {remedy}")))
    }
}

/// The number in the name of an object.
pub(super) fn id_of(path: &Path) -> Option<u64> {
    path.filename()?.split_once('.')?.0.parse().ok()
}
