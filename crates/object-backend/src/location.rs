//! `Location`: where a store or an archive keeps its objects. It is an object store and a prefix in it.
//!
//! Every open begins here. A location is built in two steps:
//!
//! 1. The scheme of the URL selects the object store: memory, a local directory, or the client of a cloud
//!    service. A caller can also bring its own object store.
//! 2. If the options have an encryption key, an encrypting layer goes on top. [`Location::unlock`] must then
//!    run before the first read or write.
//!
//! Invariants: names in messages contain no secret. Only servers that the URL, the options or the environment
//! name are contacted. The metadata service of the machine is contacted only if an option asks for it.

#[cfg(feature = "azure")]
mod azure;
#[cfg(feature = "cloud")]
mod cloud;
mod conflicts;
mod directory;
#[cfg(feature = "gcs")]
mod gcs;
#[cfg(feature = "cloud")]
mod http;
mod multipart;
#[cfg(feature = "s3")]
mod s3;

use std::sync::Arc;

use futures_util::stream::BoxStream;
use futures_util::{StreamExt as _, TryStreamExt as _};
use object_store::memory::InMemory;
use object_store::path::Path;
use object_store::{ObjectMeta, ObjectStore};
use url::Url;

use self::conflicts::RetryConflicts;
use self::directory::{DirectoryObjects, private_folders};
use crate::encryption::EncryptedObjects;
use crate::error::{Error, ErrorKind, Result};
use crate::options::{IfMissing, ObjectOptions};
use crate::warning::warning;

/// Each scheme of a cloud service, and the Cargo feature that it needs.
const FEATURES: [(&str, &str); 3] = [("s3", "s3"), ("gs", "gcs"), ("az", "azure")];

/// The advice in an error about a URL.
const URL_FORMS: &str =
    "use s3://BUCKET/PREFIX, gs://BUCKET/PREFIX, az://CONTAINER/PREFIX or file:///DIRECTORY";

#[derive(Clone, Debug)]
pub(crate) struct Location {
    /// The object store with all its layers.
    pub(crate) objects: Arc<dyn ObjectStore>,
    pub(crate) prefix: Path,
    /// The name of the store in messages.
    pub(crate) name: Arc<str>,
    /// The lowest layer of `objects`, if they are files in a local directory.
    pub(crate) directory: Option<Arc<DirectoryObjects>>,
    /// The layer of `objects` that encrypts, if the options have a key.
    pub(crate) encrypted: Option<Arc<EncryptedObjects>>,
}

impl Location {
    /// The location below `prefix` in the caller's own object store.
    pub(crate) fn on(objects: Arc<dyn ObjectStore>, prefix: &str, options: &ObjectOptions) -> Result<Self> {
        let name = format!("{prefix:?} of {objects}").into();
        let prefix = Path::parse(prefix)
            .map_err(|error| invalid(&format!("{prefix:?} is not a valid prefix: {error}")))?;
        let objects = Arc::new(RetryConflicts { objects, patience: options.patience });
        Ok(Self { objects, prefix, name, directory: None, encrypted: None }.with_key_of(options))
    }

    /// The location that a URL names. `if_missing` applies to a local directory.
    pub(crate) fn of_url(text: &str, options: &ObjectOptions, if_missing: IfMissing) -> Result<Self> {
        Ok(Self::without_key(text, options, if_missing)?.with_key_of(options))
    }

    /// The location of an archive. Messages name a directory by its path, as they do for plain backups.
    pub(crate) fn of_archive(text: &str, options: &ObjectOptions) -> Result<Self> {
        let mut location = Self::without_key(text, options, options.if_missing)?;
        if let Some(directory) = &location.directory {
            location.name = directory.root().display().to_string().into();
        }
        Ok(location.with_key_of(options))
    }

    /// The location that the URL `text` names, without the encrypting layer.
    #[cfg_attr(not(feature = "cloud"), expect(unused_variables, reason = "only a cloud service has options"))]
    fn without_key(text: &str, options: &ObjectOptions, if_missing: IfMissing) -> Result<Self> {
        // Do not show the text before it is known to contain no secret.
        let url = Url::parse(text)
            .map_err(|error| invalid(&format!("the location is not a URL ({error}); {URL_FORMS}")))?;
        check_no_secret(&url)?;
        Ok(match url.scheme() {
            "memory" => Self {
                objects: Arc::new(InMemory::new()),
                prefix: Path::default(),
                name: text.into(),
                directory: None,
                encrypted: None,
            },
            "file" => Self::of_directory(text, &url, if_missing)?,
            #[cfg(feature = "s3")]
            "s3" => cloud::locate(text, &url, options, s3::connect)?,
            #[cfg(feature = "gcs")]
            "gs" => cloud::locate(text, &url, options, gcs::connect)?,
            #[cfg(feature = "azure")]
            "az" => cloud::locate(text, &url, options, azure::connect)?,
            scheme => {
                let why = match FEATURES.iter().find(|(cloud_scheme, _)| *cloud_scheme == scheme) {
                    Some((_, feature)) => format!("this program was built without the feature `{feature}`"),
                    None => format!("{scheme}: is not a supported scheme; {URL_FORMS}"),
                };
                return Err(invalid(&format!("cannot open {text}: {why}")));
            }
        })
    }

    /// Adds the encrypting layer, if `options` have a key.
    fn with_key_of(self, options: &ObjectOptions) -> Self {
        let Some(key) = options.key() else { return self };
        let encrypted = Arc::new(EncryptedObjects::new(self.clone(), options.endpoint.as_deref(), key));
        Self { objects: encrypted.clone(), encrypted: Some(encrypted), ..self }
    }

    /// Lets the encrypting layer find the key of its data, unless it has done so before. A plain location
    /// needs no unlock. With `IfMissing::Create`, an empty location gets a new key, and a lost key object is
    /// put back with a warning.
    pub(crate) async fn unlock(&self, if_missing: IfMissing) -> Result<()> {
        let Some(encrypted) = &self.encrypted else { return Ok(()) };
        if encrypted.is_unlocked() {
            return Ok(());
        }
        if let Some(loss) = encrypted.unlock(if_missing).await? {
            warning!("{loss}");
        }
        Ok(())
    }

    /// The path of an object without the prefix of the location. A path outside of the prefix stays whole.
    pub(crate) fn name_of(&self, path: &Path) -> String {
        path.prefix_match(&self.prefix).map_or_else(|| path.clone(), Path::from_iter).into()
    }

    /// Lists all objects. It omits the empty object that the web console of a service creates for the folder
    /// itself.
    pub(crate) fn list(&self) -> BoxStream<'_, object_store::Result<ObjectMeta>> {
        let listed = self.objects.list(Some(&self.prefix));
        listed
            .try_filter(|object| std::future::ready(object.size > 0 || object.location != self.prefix))
            .boxed()
    }

    /// The location of a `file:` URL. `if_missing` applies to a local directory.
    fn of_directory(text: &str, url: &Url, if_missing: IfMissing) -> Result<Self> {
        let directory = url.to_file_path().map_err(|()| {
            invalid(&format!("{text:?} is not a local directory; use file:/// and an absolute path"))
        })?;
        let failed = |doing: &str, error: &dyn std::fmt::Display| {
            Error::new(ErrorKind::Unavailable, format!("cannot {doing} {}: {error}", directory.display()))
        };
        if if_missing == IfMissing::Create && directory.is_file() {
            return Err(invalid(&format!("cannot use {} as a directory: it is a file", directory.display())));
        }
        if if_missing == IfMissing::Create {
            private_folders().recursive(true).create(&directory).map_err(|error| failed("make", &error))?;
        } else if !directory.is_dir() {
            return Err(Error::new(ErrorKind::StoreNotFound, format!("there is no store at {text}")));
        }
        let files = Arc::new(DirectoryObjects::open(&directory).map_err(|error| failed("open", &error))?);
        Ok(Self {
            objects: files.clone(),
            prefix: Path::default(),
            name: text.into(),
            directory: Some(files),
            encrypted: None,
        })
    }
}

/// Refuses a URL with a part that could hold a secret, because messages show the URL.
fn check_no_secret(url: &Url) -> Result<()> {
    let has_credentials = !url.username().is_empty() || url.password().is_some();
    let has_parameters = url.query().is_some() || url.fragment().is_some();
    if !has_credentials && !has_parameters {
        return Ok(());
    }
    Err(invalid(
        "a URL takes no credentials, no ? and no #; give credentials as options or in the environment",
    ))
}

fn invalid(text: &str) -> Error {
    Error::new(ErrorKind::InvalidInput, text)
}

#[cfg(test)]
mod tests {
    use super::Location;
    use crate::error::ErrorKind;
    use crate::options::{IfMissing, ObjectOptions};

    fn refused(url: &str) -> String {
        let error = Location::of_url(url, &ObjectOptions::new(), IfMissing::Fail).unwrap_err();
        std::assert_matches!(error.kind(), ErrorKind::InvalidInput | ErrorKind::StoreNotFound, "{error:?}");
        error.to_string()
    }

    #[test]
    fn an_invalid_url_is_refused_with_the_valid_forms() {
        for url in ["", "orders", "/srv/orders", "ftp://host/orders"] {
            assert!(refused(url).contains("s3://BUCKET/PREFIX"), "{}", refused(url));
        }
        assert!(refused("file://host/orders").contains("file:///"));
        assert!(
            refused("file:///no/such/directory").contains("there is no store at file:///no/such/directory")
        );
    }

    #[test]
    fn credentials_in_a_url_are_refused_and_not_repeated() {
        for url in ["s3://id:secret@bucket/orders", "az://container/orders?sig=secret"] {
            let text = refused(url);
            assert!(!text.contains("secret") && text.contains("options"), "{text}");
        }
        // The slash in the secret makes this URL unparsable. That error must not show the secret either.
        assert!(!refused("s3://id:secret/x@bucket/orders").contains("secret"));
    }
}
