//! Makes the client for a bucket of S3, or of a service with the same protocol. `Location` calls [`connect`]
//! for an `s3://` URL. Nothing here sends a request.
//!
//! The settings come from the `AWS_*` variables of the environment, and the caller's options override them.
//! The client must have credentials, or the permission to ask the metadata service of the machine for them.

use std::path::Path;
use std::sync::Arc;
use std::{env, fs};

use object_store::aws::{AmazonS3Builder, AmazonS3ConfigKey as Key, AwsCredential};
use object_store::{Certificate, StaticCredentialProvider};

use super::cloud::{Connected, check_credentials, client_settings, is_set, retry};
use super::http::Connector;
use crate::options::ObjectOptions;
use crate::warning::warning;

/// The hint for users who expect their AWS profile to be read.
const NO_PROFILES: &str = "Pentad reads neither AWS_PROFILE nor ~/.aws; \
                           `aws configure export-credentials --format env` prints the variables of a \
                           profile";

pub(super) fn connect(bucket: &str, options: &ObjectOptions) -> Connected {
    let mut builder = configured_builder(bucket, options);

    check_credentials(has_credentials(&builder), options, "AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY")
        .map_err(|error| format!("{error}. {NO_PROFILES}"))?;
    if options.credentials.is_none() && is_set(env::var("AWS_PROFILE").ok()) {
        warning!("{NO_PROFILES}");
    }

    let endpoint =
        builder.get_config_value(&Key::S3Endpoint).or_else(|| builder.get_config_value(&Key::Endpoint));
    let uses_plain_http = endpoint.as_ref().is_some_and(|endpoint| endpoint.starts_with("http:"));
    let roots = match env::var_os("AWS_CA_BUNDLE") {
        Some(path) if !path.is_empty() && !uses_plain_http => read_bundle(path.as_ref())?,
        _ => Vec::new(),
    };
    for (key, value) in client_settings(endpoint, options)? {
        builder = builder.with_config(Key::Client(key), value);
    }
    let connector = Connector { patience: options.patience, roots };
    Ok(Arc::new(builder.with_http_connector(connector).with_retry(retry(options)).build()?))
}

/// Reads the environment, and applies the region, the endpoint and the credentials of `options` over it.
fn configured_builder(bucket: &str, options: &ObjectOptions) -> AmazonS3Builder {
    let mut builder = AmazonS3Builder::from_env().with_bucket_name(bucket);
    if let Some(region) = &options.region {
        builder = builder.with_region(region);
    }
    if let Some(endpoint) = &options.endpoint {
        // `AWS_ENDPOINT_URL_S3` would otherwise take precedence.
        builder = builder.with_endpoint(endpoint).with_config(Key::S3Endpoint, endpoint);
    }
    if let Some((key_id, secret_key)) = &options.credentials {
        // A provider replaces all credentials, so no session token from the environment joins this key.
        let credential =
            AwsCredential { key_id: key_id.clone(), secret_key: secret_key.clone(), token: None };
        builder = builder.with_credentials(Arc::new(StaticCredentialProvider::new(credential)));
    }
    builder
}

/// Reads the certificate authorities in the PEM file that `AWS_CA_BUNDLE` names.
fn read_bundle(path: &Path) -> Result<Vec<Certificate>, String> {
    let failed = |why: &dyn std::fmt::Display| format!("cannot use AWS_CA_BUNDLE={}: {why}", path.display());
    let text = fs::read(path).map_err(|error| failed(&error))?;
    let roots = Certificate::from_pem_bundle(&text).map_err(|error| failed(&error))?;
    if roots.is_empty() { Err(failed(&"the file has no PEM certificate")) } else { Ok(roots) }
}

/// Whether the settings name a source of credentials, or say that requests need none.
fn has_credentials(builder: &AmazonS3Builder) -> bool {
    let has = |key: Key| is_set(builder.get_config_value(&key));
    let has_access_key = has(Key::AccessKeyId) || has(Key::SecretAccessKey);
    let has_web_identity = has(Key::WebIdentityTokenFile) && has(Key::RoleArn);
    let has_container_credentials = has(Key::ContainerCredentialsRelativeUri)
        || (has(Key::ContainerCredentialsFullUri) && has(Key::ContainerAuthorizationTokenFile));
    has_access_key
        || has_web_identity
        || has_container_credentials
        || has(Key::SkipSignature)
        || has(Key::MetadataEndpoint)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_bundle_without_certificates_is_refused() {
        let empty = tempfile::NamedTempFile::new().unwrap();
        for path in [empty.path(), &empty.path().join("missing")] {
            assert!(read_bundle(path).unwrap_err().contains("AWS_CA_BUNDLE"));
        }
    }

    #[test]
    fn a_switch_that_is_off_is_no_credential() {
        let unsigned = |value| AmazonS3Builder::new().with_config(Key::SkipSignature, value);
        assert!(!has_credentials(&AmazonS3Builder::new()));
        assert!(!has_credentials(&unsigned("0")));
        assert!(has_credentials(&unsigned("true")));
    }
}
