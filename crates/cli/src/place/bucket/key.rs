//! `key`: creates and changes encryption keys.

use pentad_any::{BackupOptions, EncryptionKey, Options};
use serde_json::json;

use super::maintenance::print;
use super::open::options;
use crate::args::{Global, KeyArgs, KeyVerb};
use crate::error::{Failure, Result};
use crate::terminal::output::warn;

pub(crate) fn run_key(global: &Global, arguments: &KeyArgs) -> Result<()> {
    match &arguments.verb {
        KeyVerb::New { file } => {
            EncryptionKey::create_file(file)?;
            let file = file.display().to_string();
            warn(&format!(
                "if you lose {file}, you lose all data that it encrypts; keep a copy on another machine"
            ));
            print(global, &json!({ "file": file }), &format!("wrote a new key to {file}"))
        }
        KeyVerb::Change { address, new_key_file } => {
            let missing = || Failure::Usage("name the present key with --encryption-key-file".to_owned());
            let old = global.encryption_key()?.ok_or_else(missing)?;
            let shown = address.display().to_string();
            Options::new()
                .bucket(options(&shown, Some(old))?)
                .change_encryption_key(address, new_key_file.read()?)?;
            let line = format!("{shown} has the new key; running programs need it at their next start");
            print(global, &json!({ "changed": shown }), &line)
        }
    }
}

pub(crate) fn with_key(options: Options, key: &EncryptionKey) -> Options {
    options.encryption_key(key.clone())
}

pub(crate) fn with_store_key(options: BackupOptions, key: &EncryptionKey) -> BackupOptions {
    options.store_key(Some(key.clone()))
}
