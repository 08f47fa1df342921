//! `Boundary`: detects that a folder of SlateDB has lost its newest objects.
//!
//! The folders `manifest/` and `compactions/` hold numbered objects, of which the newest is valid. The
//! *boundary* of such a folder is the highest id that the garbage collector may delete there. SlateDB stores
//! it as text in `gc/FOLDER.boundary`. An intact folder has an object above its boundary.
//!
//! If that object is lost, SlateDB reads the folder again and again, and no request fails. So the watchdog,
//! the layer between SlateDB and the object store, runs [`Boundary::check`] from time to time, and then fails
//! the gets in a damaged folder. Opens, compactions and verifications use the check to name the damage.
//!
//! Invariant: a check reads the boundary before it lists the folder, so a running collector does not look
//! like damage.

use futures_util::{TryStreamExt as _, future};
use object_store::ObjectStoreExt as _;
use object_store::path::Path;

use super::layout::damaged;
use crate::error::{self, BEHIND_BOUNDARY, Error, ErrorKind, Result};
use crate::location::Location;

/// Names one of the two folders that have a boundary.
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

    /// Whether `path` is a numbered object of this folder. Those have the name of the folder as their
    /// extension.
    pub(super) fn applies_to(self, path: &Path) -> bool {
        path.extension() == Some(self.folder)
    }

    /// Whether `path` is the object that stores this boundary.
    pub(super) fn is_at(self, path: &Path) -> bool {
        path.filename().and_then(|name| name.strip_suffix(".boundary")) == Some(self.folder)
    }

    /// The id in the contents of a boundary object; `None` if they are damaged.
    pub(super) fn parse(bytes: &[u8]) -> Option<u64> {
        str::from_utf8(bytes).ok()?.trim().parse().ok()
    }

    /// Waits for `work`. If it fails for another reason than an outage, and the check finds damage, this
    /// returns that damage in place of SlateDB's vaguer error.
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

    /// The damage that [`Self::check`] finds. It ignores an outage, because the caller's other requests
    /// report that.
    pub(super) async fn find_damage(self, location: &Location, cached: Option<u64>) -> Option<Error> {
        self.check(location, cached).await.err().filter(|error| error.kind() == ErrorKind::Damaged)
    }

    /// Fails unless the folder has an object above its boundary, or has no boundary yet. `cached` is the
    /// highest boundary that SlateDB has read. SlateDB keeps it, even if the object is removed or set back.
    pub(super) async fn check(self, location: &Location, cached: Option<u64>) -> Result<()> {
        let Self { folder, remedy } = self;
        let path = location.prefix.clone().join("gc").join(format!("{folder}.boundary"));
        let stored = Self::read(location, &path).await?;
        // `None` is less than every id.
        let Some(boundary) = stored.max(cached) else { return Ok(()) };

        let objects = location.objects.list(Some(&location.prefix.clone().join(folder)));
        let has_newer = objects.try_any(|object| future::ready(id_of(&object.location) > Some(boundary)));
        if has_newer.await.map_err(|error| read_error(location, &error))? {
            return Ok(());
        }
        let remedy = if cached > stored { "it has changed since, so open the store again" } else { remedy };
        Err(damaged(format!("the newest objects in {folder}/ {BEHIND_BOUNDARY} {path}; {remedy}")))
    }

    /// The id in the boundary object at `path`; `None` if there is no such object.
    async fn read(location: &Location, path: &Path) -> Result<Option<u64>> {
        let unreadable = || {
            damaged(format!(
                "the object {path} is damaged; no data is lost: stop all programs that use the store, and \
                 move it away"
            ))
        };
        let download = async { location.objects.get(path).await?.bytes().await };
        match download.await {
            Ok(bytes) => Self::parse(&bytes).map(Some).ok_or_else(unreadable),
            Err(object_store::Error::NotFound { .. }) => Ok(None),
            Err(error) => {
                // An encrypted object that fails its authentication is damaged too.
                let error = read_error(location, &error);
                Err(if error.kind() == ErrorKind::Damaged { unreadable() } else { error })
            }
        }
    }
}

fn read_error(location: &Location, error: &object_store::Error) -> Error {
    error::of_request(format!("cannot read {}", location.name), error)
}

/// The number in the name of an object.
pub(super) fn id_of(path: &Path) -> Option<u64> {
    let (number, _extension) = path.filename()?.split_once('.')?;
    number.parse().ok()
}
