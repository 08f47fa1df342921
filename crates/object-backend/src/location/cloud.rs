//! The steps that connecting to S3, Google Cloud Storage and Azure have in common. None of them sends a
//! request.
//!
//! `Location` calls [`locate`] with the `connect` function of the service. `locate` splits the URL into the
//! bucket and the prefix, and calls `connect`. That function builds its client with the other helpers here:
//! [`check_credentials`], [`client_settings`] and [`retry`].
//!
//! `options.patience` is the time after which the store gives up on a failing request.

use std::sync::Arc;
use std::time::Duration;

use object_store::path::Path;
use object_store::{ClientConfigKey, ObjectStore, RetryConfig};
use url::Url;

use super::conflicts::RetryConflicts;
use super::{Location, check_no_secret, invalid};
use crate::error::Result;
use crate::options::ObjectOptions;

/// The longest wait for a connection. A shorter patience lowers it.
const CONNECT_MAX: Duration = Duration::from_secs(5);

/// The client of a bucket, or the reason why the settings are invalid.
pub(super) type Connected = Result<Arc<dyn ObjectStore>, Box<dyn std::error::Error>>;

/// The location that the URL of a bucket names. `text` is that URL as the user wrote it, and `connect` builds
/// the client for the name of a bucket.
pub(super) fn locate(
    text: &str,
    url: &Url,
    options: &ObjectOptions,
    connect: fn(&str, &ObjectOptions) -> Connected,
) -> Result<Location> {
    let is_bucket_name =
        |name: &&str| name.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-._".contains(&byte));
    let has_port = url.port().is_some();
    let Some(bucket) = url.host_str().filter(|name| is_bucket_name(name) && !has_port) else {
        return Err(invalid(&format!("{text:?} names no bucket; use {}://BUCKET/PREFIX", url.scheme())));
    };
    let prefix = Path::from_url_path(url.path()).map_err(|error| invalid(&format!("{text:?}: {error}")))?;

    // TLS needs a cryptography provider for the whole process.
    #[expect(deprecated, reason = "the replacement needs `aws-lc-rs`, which takes minutes to build")]
    let provider = rustls::crypto::ring::default_provider();
    // This fails if the program has installed a provider already, and that provider is then used.
    let _chosen_before = provider.install_default();

    let objects = connect(bucket, options).map_err(|why| invalid(&format!("cannot open {text}: {why}")))?;
    let objects = Arc::new(RetryConflicts { objects, patience: options.patience });
    Ok(Location { objects, prefix, name: text.into(), directory: None, encrypted: None })
}

/// The two settings of the HTTP client that Pentad decides: whether plain HTTP is allowed, and the timeout of
/// a connection. Only an `http://` endpoint allows plain HTTP. Other settings, such as a proxy, stay as the
/// environment has them.
pub(super) fn client_settings(
    endpoint: Option<String>,
    options: &ObjectOptions,
) -> Result<[(ClientConfigKey, String); 2]> {
    let mut is_plain_http = false;
    if let Some(endpoint) = endpoint {
        // `Url::parse` is lenient: it accepts missing slashes, and drops or escapes white space.
        let is_well_formed = endpoint.contains("://") && endpoint.bytes().all(|byte| byte.is_ascii_graphic());
        let url = match Url::parse(&endpoint) {
            Ok(url) if is_well_formed && matches!(url.scheme(), "http" | "https") => url,
            _ => return Err(invalid("the endpoint is not a URL; use https://HOST:PORT")),
        };
        check_no_secret(&url)?;
        is_plain_http = url.scheme() == "http";
    }
    let connect_timeout = options.patience.min(CONNECT_MAX);
    Ok([
        (ClientConfigKey::AllowHttp, is_plain_http.to_string()),
        (ClientConfigKey::ConnectTimeout, format!("{}ms", connect_timeout.as_millis())),
    ])
}

pub(super) fn retry(options: &ObjectOptions) -> RetryConfig {
    // The number of retries is so high that in practice the timeout ends them.
    RetryConfig { retry_timeout: options.patience, max_retries: 1_000, ..RetryConfig::default() }
}

/// Whether a setting has a value that does not turn it off.
pub(super) fn is_set(value: Option<String>) -> bool {
    let Some(value) = value else { return false };
    let is_off = matches!(value.to_lowercase().as_str(), "" | "0" | "false" | "off" | "no" | "n");
    !is_off
}

/// Refuses to continue without credentials, because `object_store` would then ask the metadata service of the
/// machine. Only the option `machine_credentials` allows that.
///
/// `are_set` says whether the caller has found credentials in the environment. `variables` names the
/// environment variables that the error suggests.
pub(super) fn check_credentials(are_set: bool, options: &ObjectOptions, variables: &str) -> Result<()> {
    if are_set || options.credentials.is_some() || options.machine_credentials {
        return Ok(());
    }
    Err(invalid(&format!(
        "there are no credentials; set {variables}. To use the credentials of a cloud machine, set \
         PENTAD_MACHINE_CREDENTIALS=1 for the command, or in a program the option `machine_credentials`"
    )))
}
