//! Makes the client for a container of Azure Blob Storage.

use std::sync::Arc;

use object_store::StaticCredentialProvider;
use object_store::azure::{AzureAccessKey, AzureConfigKey as Key, AzureCredential, MicrosoftAzureBuilder};

use super::cloud::{Connected, check_credentials, client_settings, is_set, retry};
use super::http::Connector;
use crate::options::ObjectOptions;

/// Reads the environment, and applies the options over it.
pub(super) fn connect(bucket: &str, options: &ObjectOptions) -> Connected {
    let mut builder = MicrosoftAzureBuilder::from_env().with_container_name(bucket);
    if let Some(endpoint) = &options.endpoint {
        builder = builder.with_endpoint(endpoint.clone()).with_use_emulator(false);
    }
    if let Some((account, key)) = &options.credentials {
        // As a provider, so that a token from the environment does not take precedence.
        let key = StaticCredentialProvider::new(AzureCredential::AccessKey(AzureAccessKey::try_new(key)?));
        builder = builder.with_account(account).with_credentials(Arc::new(key));
    }
    check_credentials(
        has_credentials(&builder),
        options,
        "AZURE_STORAGE_ACCOUNT_NAME and AZURE_STORAGE_ACCOUNT_KEY",
    )?;
    let endpoint = builder.get_config_value(&Key::Endpoint);
    for (key, value) in client_settings(endpoint, options)? {
        builder = builder.with_config(Key::Client(key), value);
    }
    let connector = Connector { patience: options.patience, roots: Vec::new() };
    Ok(Arc::new(builder.with_http_connector(connector).with_retry(retry(options)).build()?))
}

fn has_credentials(builder: &MicrosoftAzureBuilder) -> bool {
    let has = |key: Key| is_set(builder.get_config_value(&key));
    let has_application = has(Key::ClientId) && has(Key::AuthorityId);
    has(Key::AccessKey)
        || has(Key::Token)
        || has(Key::SasKey)
        || (has_application && (has(Key::ClientSecret) || has(Key::FederatedTokenFile)))
        || has(Key::UseAzureCli)
        || has(Key::UseEmulator)
        || has(Key::MsiEndpoint)
        || has(Key::SkipSignature)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_switch_that_is_off_is_no_credential() {
        let unsigned = |value| MicrosoftAzureBuilder::new().with_config(Key::SkipSignature, value);
        assert!(!has_credentials(&MicrosoftAzureBuilder::new()) && !has_credentials(&unsigned("0")));
        assert!(has_credentials(&unsigned("true")));
    }
}
