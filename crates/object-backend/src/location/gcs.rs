//! Makes the client for a bucket of Google Cloud Storage.

use std::sync::Arc;

use object_store::gcp::{GoogleCloudStorageBuilder, GoogleConfigKey as Key};

use super::cloud::{Connected, check_credentials, client_settings, is_set, retry};
use super::http::Connector;
use crate::options::ObjectOptions;

/// Reads the environment, and applies the options over it.
pub(super) fn connect(bucket: &str, options: &ObjectOptions) -> Connected {
    let mut builder = GoogleCloudStorageBuilder::from_env().with_bucket_name(bucket);
    if let Some(endpoint) = &options.endpoint {
        builder = builder.with_config(Key::BaseUrl, endpoint);
    }
    if let Some((_, token)) = &options.credentials {
        builder = builder.with_bearer_token(token);
    }
    check_credentials(has_credentials(&builder) || has_login(), options, "GOOGLE_APPLICATION_CREDENTIALS")?;
    let endpoint = builder.get_config_value(&Key::BaseUrl);
    for (key, value) in client_settings(endpoint, options)? {
        builder = builder.with_config(Key::Client(key), value);
    }
    let connector = Connector { patience: options.patience, roots: Vec::new() };
    Ok(Arc::new(builder.with_http_connector(connector).with_retry(retry(options)).build()?))
}

fn has_credentials(builder: &GoogleCloudStorageBuilder) -> bool {
    let has = |key: Key| is_set(builder.get_config_value(&key));
    has(Key::ServiceAccount)
        || has(Key::ServiceAccountKey)
        || has(Key::ApplicationCredentials)
        || has(Key::BearerToken)
        || has(Key::SkipSignature)
}

/// Whether `gcloud auth application-default login` has left its file, which `object_store` reads.
fn has_login() -> bool {
    let (home, folder) = if cfg!(windows) { ("APPDATA", "") } else { ("HOME", ".config/") };
    let file = format!("{folder}gcloud/application_default_credentials.json");
    std::env::var_os(home).is_some_and(|home| std::path::Path::new(&home).join(file).exists())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_switch_that_is_off_is_no_credential() {
        let unsigned = |value| GoogleCloudStorageBuilder::new().with_config(Key::SkipSignature, value);
        assert!(!has_credentials(&GoogleCloudStorageBuilder::new()) && !has_credentials(&unsigned("0")));
        assert!(has_credentials(&unsigned("true")));
    }
}
