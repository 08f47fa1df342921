//! `Boundary`: checks an object in `gc/`, which has the highest id that the garbage collector may delete in a folder.
//!
//! If the folder has no higher id, SlateDB reads it again and again. All its requests succeed, so the watchdog sees nothing.
//!
//! Invariant: a check reads the boundary before it lists the folder, so a running collector is no damage.

use std::time::Duration;

use futures_util::{TryStreamExt as _, future};
use object_store::{ObjectMeta, ObjectStoreExt as _};

use super::layout::damaged;
use crate::error::{Error, ErrorKind, Result};
use crate::location::Location;

/// Work that ends sooner costs no request for a check. Each later check waits twice as long.
const FIRST_CHECK: Duration = Duration::from_secs(2);

#[derive(Clone, Copy)]
pub(super) struct Boundary {
    folder: &'static str,
    /// For a folder that has lost its newest objects.
    remedy: &'static str,
}

impl Boundary {
    pub(super) const MANIFESTS: Self =
        Self { folder: "manifest", remedy: "put them back, or restore a backup" };
    pub(super) const COMPACTIONS: Self = Self {
        folder: "compactions",
        remedy: "no data is lost: stop the writer, and move that boundary away",
    };

    /// Waits for `work`, unless a damaged boundary holds it up. If the boundary makes it fail, the error says so.
    pub(super) async fn guard<T>(
        self,
        location: &Location,
        work: impl Future<Output = Result<T>>,
    ) -> Result<T> {
        // The work reports an outage itself.
        let find_damage = || async move {
            self.check(location).await.err().filter(|error| error.kind() == ErrorKind::Damaged)
        };
        let stalled = async {
            let mut pause = FIRST_CHECK;
            loop {
                tokio::time::sleep(pause).await;
                pause *= 2;
                if let Some(damage) = find_damage().await {
                    return damage;
                }
            }
        };
        let error = tokio::select! {
            biased;
            result = work => match result {
                Err(error) if error.kind() != ErrorKind::Unavailable => error,
                result => return result,
            },
            damage = stalled => return Err(damage),
        };
        Err(find_damage().await.unwrap_or(error))
    }

    /// Fails unless the folder has an object above its boundary, or has no boundary yet.
    pub(super) async fn check(self, location: &Location) -> Result<()> {
        let Self { folder, remedy } = self;
        let failed = |error| Error::object(format!("cannot read {}", location.name), &error);
        let path = location.prefix.clone().join("gc").join(format!("{folder}.boundary"));
        let boundary = match async { location.objects.get(&path).await?.bytes().await }.await {
            Ok(bytes) => str::from_utf8(&bytes).ok().and_then(|text| text.trim().parse::<u64>().ok()),
            Err(object_store::Error::NotFound { .. }) => return Ok(()),
            Err(error) => match failed(error) {
                error if error.kind() == ErrorKind::Damaged => None,
                error => return Err(error),
            },
        };
        let Some(boundary) = boundary else {
            return Err(damaged(format!(
                "the object {path} is damaged; no data is lost: stop all programs that use the store, and move it away"
            )));
        };
        let listed = location.objects.list(Some(&location.prefix.clone().join(folder)));
        if listed.try_any(|object| future::ready(id_of(&object) > Some(boundary))).await.map_err(failed)? {
            return Ok(());
        }
        Err(damaged(format!("the newest objects in {folder}/ are missing, according to {path}; {remedy}")))
    }
}

fn id_of(object: &ObjectMeta) -> Option<u64> {
    object.location.filename()?.split_once('.')?.0.parse().ok()
}
