//! The marker: the object that distinguishes a store of Pentad from other databases of SlateDB.
//!
//! It has one line of text, which ends with the format. Every open begins here: a reader calls [`read`], and
//! a writer calls [`claim`]. A writer calls [`raise`] before it writes rows of a newer format.
//!
//! Invariant: a location with other objects is refused before anything is written there.

use futures_util::TryStreamExt as _;
use object_store::{ObjectStoreExt as _, PutMode};

use super::layout::{FIRST_FORMAT, FORMAT};
use crate::encryption::refuse_encrypted;
use crate::error::{self, Error, ErrorKind, Result};
use crate::location::Location;
use crate::options::IfMissing;

/// The name of the marker below the store's prefix.
const MARKER: &str = "pentad-store";

/// Checks the encryption key and the marker, and returns the format.
pub(super) async fn read(location: &Location) -> Result<u8> {
    location.unlock(IfMissing::Fail).await?;
    match find(location).await {
        // If a missing or wrong encryption key explains the failure, the error says so.
        Err(error) => Err(refuse_encrypted(location, error).await),
        format => format,
    }
}

/// The format in the marker. Without a marker, the error tells an empty location from one with foreign
/// objects.
async fn find(location: &Location) -> Result<u8> {
    let name = &location.name;
    if let Some(format) = get(location).await? {
        return Ok(format);
    }
    let first_object = location.list().try_next().await.map_err(|error| open_error(name, &error))?;
    let Some(foreign_path) = first_object.map(|object| object.location) else {
        return Err(Error::new(ErrorKind::StoreNotFound, format!("there is no store at {name}")));
    };
    // Another process may have created the store meanwhile.
    get(location).await?.ok_or_else(|| {
        let text = format!(
            "{name} contains objects that are not part of a Pentad store, such as {foreign_path}; nothing \
             was changed"
        );
        Error::new(ErrorKind::NotAStore, text)
    })
}

/// Checks the marker for a writer, or creates it in an empty location. Returns the format. Refuses a service
/// that ignores conditional puts.
pub(super) async fn claim(location: &Location, if_missing: IfMissing) -> Result<u8> {
    location.unlock(if_missing).await?;
    let format = match read(location).await {
        Err(error) if if_missing == IfMissing::Create && error.kind() == ErrorKind::StoreNotFound => {
            let is_created = create(location, FORMAT).await?;
            // If another creator was faster, it may be an older program with an older format.
            if is_created { FORMAT } else { read(location).await? }
        }
        format => format?,
    };
    // The marker exists by now, so a service that honours conditional puts refuses to create it again.
    let is_created_twice = create(location, format).await?;
    if is_created_twice {
        let text = format!(
            "cannot write to {}: the service ignores conditional puts (If-None-Match), so two writers \
             would lose each other's commits; use another service",
            location.name
        );
        return Err(Error::new(ErrorKind::InvalidInput, text));
    }
    Ok(format)
}

/// The format in the marker; `None` if there is no marker.
async fn get(location: &Location) -> Result<Option<u8>> {
    let Location { objects, prefix, name, .. } = location;
    let download = async { objects.get(&prefix.clone().join(MARKER)).await?.bytes().await };
    match download.await {
        Ok(text) => check_marker(name, &text).map(Some),
        Err(object_store::Error::NotFound { .. }) => Ok(None),
        Err(error) => Err(open_error(name, &error)),
    }
}

/// Creates the marker. Returns false if it exists.
async fn create(location: &Location, format: u8) -> Result<bool> {
    let Location { objects, prefix, name, .. } = location;
    let path = prefix.clone().join(MARKER);
    match objects.put_opts(&path, marker_text(format).into(), PutMode::Create.into()).await {
        Ok(_) => Ok(true),
        Err(object_store::Error::AlreadyExists { .. }) => Ok(false),
        Err(error) => Err(open_error(name, &error)),
    }
}

fn open_error(name: &str, error: &object_store::Error) -> Error {
    error::of_request(format!("cannot open {name}"), error)
}

/// Writes the marker with `format`, so that programs refuse the store unless they know that format.
pub(super) async fn raise(location: &Location, format: u8) -> Result<()> {
    // The format never falls. Another writer may have taken over, and may have raised it further.
    if get(location).await?.is_some_and(|stored_format| stored_format >= format) {
        return Ok(());
    }
    let Location { objects, prefix, name, .. } = location;
    let put = objects.put(&prefix.clone().join(MARKER), marker_text(format).into()).await;
    put.map(drop)
        .map_err(|error| error::of_request(format!("cannot upgrade {name} to format {format}"), &error))
}

/// Removes the marker, so that the location no longer opens as a store.
pub(super) async fn remove(location: &Location) -> Result<()> {
    let Location { objects, prefix, name, .. } = location;
    let deleted = objects.delete(&prefix.clone().join(MARKER)).await;
    deleted.map_err(|error| error::of_request(format!("cannot withdraw the store at {name}"), &error))
}

fn marker_text(format: u8) -> String {
    format!("Pentad store on object storage, format {format}\n")
}

/// The format in the marker's `text`, if this version can read it. `name` is the store's name for the error.
fn check_marker(name: &str, text: &[u8]) -> Result<u8> {
    let last_word = str::from_utf8(text).ok().and_then(|text| text.trim_end().rsplit(' ').next());
    match last_word.and_then(|word| word.parse::<u8>().ok()) {
        Some(format @ FIRST_FORMAT..=FORMAT) => Ok(format),
        found => {
            let found = found.map_or("an unknown format".to_owned(), |format| format!("format {format}"));
            let text = format!(
                "{name} has {found}, and this version reads formats up to {FORMAT}; nothing was changed"
            );
            Err(Error::new(ErrorKind::NotAStore, text))
        }
    }
}

#[cfg(test)]
mod tests {
    use super::check_marker;
    use crate::error::ErrorKind;

    #[test]
    fn a_marker_of_another_format_is_refused_by_its_number() {
        assert!(check_marker("s", b"Pentad store on object storage, format 1\n").is_ok());
        let later = check_marker("s", b"Pentad store on object storage, format 4\n").unwrap_err();
        assert_eq!(later.kind(), ErrorKind::NotAStore);
        assert!(later.to_string().contains("format 4"), "{later}");
        assert!(check_marker("s", b"\xff").is_err());
    }
}
