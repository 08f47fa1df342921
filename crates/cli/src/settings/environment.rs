//! Settings from environment variables: `PENTAD_SERVE_` and the name in capitals, such as
//! `PENTAD_SERVE_SNAPSHOT_BYTES`.

use std::ffi::OsString;

use super::known::Schema;
use crate::error::{Failure, Result};

/// The prefix of the variables.
const PREFIX: &str = "PENTAD_SERVE_";
/// Names the file with settings, and is not a setting itself.
const CONFIG: &str = "PENTAD_SERVE_CONFIG";
/// Names the store of any verb, unless an option or a setting does.
pub(super) const STORE: &str = "PENTAD_STORE";

/// A variable with its setting.
#[derive(Clone, Debug)]
pub(super) struct Variable {
    pub(super) variable: String,
    pub(super) name: String,
    /// The value for the command line; `None` for a switch that is off.
    pub(super) value: Option<OsString>,
}

/// The settings among `variables`.
///
/// # Errors
///
/// [`Failure::Usage`] for a variable that has the prefix but names no setting, so that typing errors are
/// noticed.
pub(super) fn settings(variables: &[(OsString, OsString)], schema: &Schema) -> Result<Vec<Variable>> {
    let mut found = Vec::new();
    for (variable, value) in variables {
        let Some(variable) = variable.to_str().filter(|name| name.starts_with(PREFIX) && *name != CONFIG)
        else {
            continue;
        };
        let name = variable[PREFIX.len()..].to_ascii_lowercase().replace('_', "-");
        let refused = |why: String| Failure::Usage(format!("{variable}: {why}"));
        let setting = schema.find(&name).map_err(refused)?;
        let value = match (setting.is_switch, value.to_str()) {
            (false, _) => Some(value.clone()),
            (true, Some("true" | "1")) => Some(OsString::new()),
            (true, Some("false" | "0" | "")) => None,
            (true, _) => return Err(refused(format!("`{name}` must be true or false"))),
        };
        found.push(Variable { variable: variable.to_owned(), name, value });
    }
    Ok(found)
}

/// The settings file that the environment names.
pub(super) fn config(variables: &[(OsString, OsString)]) -> Option<&OsString> {
    variables.iter().find(|(name, _)| name == CONFIG).map(|(_, value)| value)
}

/// The store that `PENTAD_STORE` names. An empty variable names none.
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

    fn found(name: &str, value: &str) -> Result<Vec<(String, Option<OsString>)>> {
        let variables = [(name.into(), value.into())];
        let found = settings(&variables, &Schema::new())?;
        Ok(found.into_iter().map(|found| (found.name, found.value)).collect())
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
