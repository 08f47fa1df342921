//! Opens a store by its address, and holds the options for each backend.

use std::ffi::OsStr;

use pentad_keyspace::{Address, Result};

use crate::database::Database;

/// Opens the store at `address` with the default [`Options`]. Blocks until it is open. Creates a missing
/// directory or bucket store.
///
/// # Errors
///
/// As [`Options::open`].
pub fn open(address: impl AsRef<OsStr>) -> Result<Database> {
    Options::new().open(address)
}

/// The settings for each backend. Only the settings for the backend of the address take effect.
///
/// By default a cluster's certificates and token come from `PENTAD_CERTS` and `PENTAD_TOKEN`, and a bucket's endpoint
/// and credentials from the usual variables of its service.
#[derive(Clone, Debug, Default)]
#[must_use = "options do nothing until a store is opened with them"]
pub struct Options {
    #[cfg(feature = "directory")]
    directory: crate::LocalOptions,
    #[cfg(feature = "cluster")]
    cluster: Option<crate::ClientBuilder>,
    #[cfg(feature = "object")]
    bucket: crate::ObjectOptions,
}

impl Options {
    /// The default settings.
    pub fn new() -> Self {
        Self::default()
    }

    /// The settings for a directory.
    #[cfg(feature = "directory")]
    pub fn directory(mut self, options: crate::LocalOptions) -> Self {
        self.directory = options;
        self
    }

    /// The settings for a cluster.
    #[cfg(feature = "cluster")]
    pub fn cluster(mut self, builder: crate::ClientBuilder) -> Self {
        self.cluster = Some(builder);
        self
    }

    /// The settings for a bucket.
    #[cfg(feature = "object")]
    pub fn bucket(mut self, options: crate::ObjectOptions) -> Self {
        self.bucket = options;
        self
    }

    /// Opens the store at `address`. Blocks until it is open.
    ///
    /// # Errors
    ///
    /// The errors of the backend. [`ErrorKind::InvalidInput`](crate::ErrorKind) for a malformed address,
    /// which includes `a:7420,b:7420` without `pentad://`, unless that directory exists.
    /// [`ErrorKind::Unsupported`](crate::ErrorKind) if the feature for the address is off.
    pub fn open(&self, address: impl AsRef<OsStr>) -> Result<Database> {
        match Address::resolve(address)? {
            #[cfg(feature = "directory")]
            Address::Directory(path) => {
                let backend = self.directory.open(path).map_err(pentad_local_backend::keyspace_error)?;
                Ok(Database::new(backend.keyspace()))
            }
            #[cfg(feature = "cluster")]
            Address::Cluster(nodes) => {
                let by_default = || crate::Client::builder().security(crate::Security::from_env());
                Ok(Database::new(
                    self.cluster.clone().unwrap_or_else(by_default).connect_blocking(nodes)?.keyspace(),
                ))
            }
            #[cfg(feature = "object")]
            Address::Bucket(url) => Ok(Database::new(self.bucket.open(url)?.keyspace())),
            #[cfg(not(all(feature = "directory", feature = "cluster", feature = "object")))]
            address => Err(not_built_in(&address)),
        }
    }
}

#[cfg(any(test, not(all(feature = "directory", feature = "cluster", feature = "object"))))]
fn not_built_in(address: &Address) -> crate::Error {
    let needs = |place, feature| {
        let text =
            format!("this program cannot open {place}; build it with the feature `{feature}` of pentad-any");
        crate::Error::new(crate::ErrorKind::Unsupported, text)
    };
    // The rest of a URL may hold a secret, so only its scheme is shown.
    let scheme = match address {
        Address::Directory(_) => return needs("a directory", "directory"),
        Address::Cluster(_) => return needs("a cluster", "cluster"),
        Address::Bucket(url) => url.split(':').next().unwrap_or_default().to_ascii_lowercase(),
    };
    match &*scheme {
        "s3" => needs("a bucket", "s3"),
        "gs" => needs("a bucket", "gcs"),
        "az" => needs("a bucket", "azure"),
        "file" | "memory" => needs("a bucket", "object"),
        _ => {
            let text = format!(
                "{scheme}:// is not a supported scheme; use a path, pentad://, s3://, gs:// or az://"
            );
            crate::Error::new(crate::ErrorKind::InvalidInput, text)
        }
    }
}

#[cfg(test)]
mod tests {
    #[test]
    fn a_missing_place_names_its_feature() {
        let error = super::not_built_in(&super::Address::Bucket("s3://bucket/prefix".to_owned()));
        assert!(error.to_string().contains("the feature `s3`"), "{error}");
    }
}
