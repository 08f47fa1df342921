//! The common steps of connecting to S3, Google Cloud Storage and Azure. None of them sends a request.

use std::sync::Arc;
use std::time::Duration;

use object_store::path::Path;
use object_store::{ClientConfigKey, ObjectStore, RetryConfig};
use url::Url;

use super::conflicts::RetryConflicts;
use super::{Location, check_no_secret, invalid};
use crate::error::Result;
use crate::options::ObjectOptions;

const CONNECT_MAX: Duration = Duration::from_secs(5);

/// The client of a bucket, or the reason why the settings are invalid.
pub(super) type Connected = Result<Arc<dyn ObjectStore>, Box<dyn std::error::Error>>;

/// The location that the URL of a bucket names.
pub(super) fn locate(
    text: &str,
    url: &Url,
    options: &ObjectOptions,
    connect: fn(&str, &ObjectOptions) -> Connected,
) -> Result<Location> {
    let is_name =
        |name: &&str| name.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-._".contains(&byte));
    let has_port = url.port().is_some();
    let Some(bucket) = url.host_str().filter(|name| is_name(name) && !has_port) else {
        return Err(invalid(&format!("{text:?} names no bucket; use {}://BUCKET/PREFIX", url.scheme())));
    };
    let prefix = Path::from_url_path(url.path()).map_err(|error| invalid(&format!("{text:?}: {error}")))?;
    #[expect(deprecated, reason = "the replacement needs `aws-lc-rs`, which takes minutes to build")]
    let provider = rustls::crypto::ring::default_provider();
    // Fails if the program has chosen a provider already. That one is used then.
    let _chosen_before = provider.install_default();
    let objects = connect(bucket, options).map_err(|why| invalid(&format!("cannot open {text}: {why}")))?;
    let objects = Arc::new(RetryConflicts { objects, patience: options.patience });
    Ok(Location { objects, prefix, name: text.into(), directory: None, encrypted: None })
}

/// The settings of the HTTP client. Others, such as a proxy, stay as the environment has them.
pub(super) fn client_settings(
    endpoint: Option<String>,
    options: &ObjectOptions,
) -> Result<[(ClientConfigKey, String); 2]> {
    let mut is_plain = false;
    if let Some(endpoint) = endpoint {
        let is_well_formed = endpoint.contains("://") && endpoint.bytes().all(|byte| byte.is_ascii_graphic());
        let url = match Url::parse(&endpoint) {
            Ok(url) if is_well_formed && matches!(url.scheme(), "http" | "https") => url,
            _ => return Err(invalid("the endpoint is not a URL; use https://HOST:PORT")),
        };
        check_no_secret(&url)?;
        is_plain = url.scheme() == "http";
    }
    let time = |time: Duration| format!("{}ms", time.as_millis());
    Ok([
        (ClientConfigKey::AllowHttp, is_plain.to_string()),
        (ClientConfigKey::ConnectTimeout, time(options.patience.min(CONNECT_MAX))),
    ])
}

pub(super) fn retry(options: &ObjectOptions) -> RetryConfig {
    // The timeout ends the retries, not their number.
    RetryConfig { retry_timeout: options.patience, max_retries: 1_000, ..RetryConfig::default() }
}

/// Whether a setting has a value that does not turn it off.
pub(super) fn is_set(value: Option<String>) -> bool {
    value.is_some_and(|value| !["", "0", "false", "off", "no", "n"].contains(&&*value.to_lowercase()))
}

/// Refuses to continue without credentials, because `object_store` would ask the metadata service.
pub(super) fn check_credentials(are_set: bool, options: &ObjectOptions, variables: &str) -> Result<()> {
    if are_set || options.credentials.is_some() || options.machine_credentials {
        return Ok(());
    }
    Err(invalid(&format!(
        "there are no credentials; set {variables}. To use the credentials of a cloud machine, set \
         PENTAD_MACHINE_CREDENTIALS=1 for the command, or in a program the option `machine_credentials`"
    )))
}
