//! Makes the client for a bucket of S3, or of a service with the same protocol.

use std::sync::Arc;

use object_store::StaticCredentialProvider;
use object_store::aws::{AmazonS3Builder, AmazonS3ConfigKey as Key, AwsCredential};

use super::cloud::{Connected, check_credentials, client_settings, is_set, retry};
use super::timeouts::Timeouts;
use crate::options::ObjectOptions;

/// Reads the environment, and applies the options over it.
pub(super) fn connect(bucket: &str, options: &ObjectOptions) -> Connected {
    let mut builder = AmazonS3Builder::from_env().with_bucket_name(bucket);
    if let Some(region) = &options.region {
        builder = builder.with_region(region);
    }
    if let Some(endpoint) = &options.endpoint {
        // `AWS_ENDPOINT_URL_S3` would otherwise take precedence.
        builder = builder.with_endpoint(endpoint).with_config(Key::S3Endpoint, endpoint);
    }
    if let Some((key_id, secret_key)) = &options.credentials {
        // As a whole, so that a session token from the environment is not added to them.
        let credential =
            AwsCredential { key_id: key_id.clone(), secret_key: secret_key.clone(), token: None };
        builder = builder.with_credentials(Arc::new(StaticCredentialProvider::new(credential)));
    }
    check_credentials(has_credentials(&builder), options, "AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY")?;
    let endpoint =
        builder.get_config_value(&Key::S3Endpoint).or_else(|| builder.get_config_value(&Key::Endpoint));
    for (key, value) in client_settings(endpoint, options)? {
        builder = builder.with_config(Key::Client(key), value);
    }
    Ok(Arc::new(builder.with_http_connector(Timeouts(options.patience)).with_retry(retry(options)).build()?))
}

fn has_credentials(builder: &AmazonS3Builder) -> bool {
    let has = |key: Key| is_set(builder.get_config_value(&key));
    has(Key::AccessKeyId)
        || has(Key::SecretAccessKey)
        || (has(Key::WebIdentityTokenFile) && has(Key::RoleArn))
        || has(Key::ContainerCredentialsRelativeUri)
        || (has(Key::ContainerCredentialsFullUri) && has(Key::ContainerAuthorizationTokenFile))
        || has(Key::SkipSignature)
        || has(Key::MetadataEndpoint)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_switch_that_is_off_is_no_credential() {
        let unsigned = |value| AmazonS3Builder::new().with_config(Key::SkipSignature, value);
        assert!(!has_credentials(&AmazonS3Builder::new()) && !has_credentials(&unsigned("0")));
        assert!(has_credentials(&unsigned("true")));
    }
}
