//! Reads the settings of `serve` from environment variables.
//!
//! The variable of a setting is `PENTAD_SERVE_` and the option's name in capitals:
//! `PENTAD_SERVE_SNAPSHOT_BYTES=5` stands for `--snapshot-bytes 5`. The variable of a switch must be `true`
//! or `1`, or else `false`, `0` or empty.
//!
//! The functions get the environment as pairs of name and value, so that tests can pass their own.

use std::ffi::OsString;

use super::known::Schema;
use crate::error::{Failure, Result};

const PREFIX: &str = "PENTAD_SERVE_";
/// Names the file with settings, and is not a setting itself.
const CONFIG: &str = "PENTAD_SERVE_CONFIG";
/// Names the store of any verb, unless an option or a setting does.
pub(super) const STORE: &str = "PENTAD_STORE";

/// An environment variable that gives a setting its value.
#[derive(Clone, Debug)]
pub(super) struct Variable {
    /// For example `PENTAD_SERVE_SNAPSHOT_BYTES`.
    pub(super) variable_name: String,
    /// For example `snapshot-bytes`.
    pub(super) setting_name: String,
    /// The value for the command line. It is empty for a switch that is on, and `None` for one that is off.
    pub(super) value: Option<OsString>,
}

/// The settings among `variables`.
///
/// # Errors
///
/// [`Failure::Usage`] for a variable that has the prefix but names no setting, so that typing errors are
/// noticed. Also for a switch that is neither true nor false.
pub(super) fn settings(variables: &[(OsString, OsString)], schema: &Schema) -> Result<Vec<Variable>> {
    let mut found = Vec::new();
    for (variable_name, value) in variables {
        let Some(variable_name) = variable_name.to_str() else { continue };
        let Some(suffix) = variable_name.strip_prefix(PREFIX) else { continue };
        if variable_name == CONFIG {
            continue;
        }
        let setting_name = suffix.to_ascii_lowercase().replace('_', "-");
        let refused = |why: String| Failure::Usage(format!("{variable_name}: {why}"));
        let setting = schema.find(&setting_name).map_err(refused)?;
        let value = if setting.is_switch {
            match value.to_str() {
                Some("true" | "1") => Some(OsString::new()),
                Some("false" | "0" | "") => None,
                _ => return Err(refused(format!("`{setting_name}` must be true or false"))),
            }
        } else {
            Some(value.clone())
        };
        found.push(Variable { variable_name: variable_name.to_owned(), setting_name, value });
    }
    Ok(found)
}

/// The settings file that the environment names.
pub(super) fn config(variables: &[(OsString, OsString)]) -> Option<&OsString> {
    variables.iter().find(|(name, _)| name == CONFIG).map(|(_, value)| value)
}

/// The store that `PENTAD_STORE` names. An empty variable names none. A token or a private key in the
/// variable is refused, so that it does not become the name of a directory.
pub(crate) fn default_store(variables: &[(OsString, OsString)]) -> Result<Option<&OsString>> {
    let Some((_, store)) = variables.iter().find(|(name, value)| name == STORE && !value.is_empty()) else {
        return Ok(None);
    };
    super::secrets::check_value(STORE, store)?;
    Ok(Some(store))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The settings of an environment with one variable, as pairs of name and value.
    fn found(name: &str, value: &str) -> Result<Vec<(String, Option<OsString>)>> {
        let environment = [(name.into(), value.into())];
        let variables = settings(&environment, &Schema::new())?;
        Ok(variables.into_iter().map(|variable| (variable.setting_name, variable.value)).collect())
    }

    #[test]
    fn variables_are_settings_in_capitals() {
        assert_eq!(
            found("PENTAD_SERVE_LOG_ENTRIES_KEPT", "5").unwrap(),
            [("log-entries-kept".into(), Some("5".into()))]
        );
        assert_eq!(found("PENTAD_SERVE_INSECURE", "true").unwrap(), [("insecure".into(), Some("".into()))]);
        assert_eq!(found("PENTAD_SERVE_INSECURE", "false").unwrap(), [("insecure".into(), None)]);
        assert!(found("PENTAD_LOG", "debug").unwrap().is_empty(), "it is no setting");

        let refused = found("PENTAD_SERVE_LISEN", "a").unwrap_err().to_string();
        assert_eq!(refused, "PENTAD_SERVE_LISEN: there is no setting `lisen`; did you mean `listen`?");
        assert!(found("PENTAD_SERVE_INSECURE", "maybe").is_err());
    }
}
