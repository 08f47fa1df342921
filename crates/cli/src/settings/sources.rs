//! Combines all sources into one command line, which clap checks as if it had been typed, and remembers the
//! source of each setting.

use std::ffi::{OsStr, OsString};
use std::fmt;
use std::path::{Path, PathBuf};

use clap::error::{ContextKind, ContextValue};
use clap::parser::ValueSource;
use clap::{ArgMatches, CommandFactory as _};

use super::known::{Schema, Setting};
use super::{environment, file, secrets};
use crate::args::Arguments;
use crate::error::{Failure, Result};

/// The source of a setting that was not typed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Origin {
    /// An environment variable.
    Environment(String),
    /// A line of a file.
    File(PathBuf, usize),
}

impl fmt::Display for Origin {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Environment(variable) => f.write_str(variable),
            Self::File(path, line) => write!(f, "{}, line {line}", path.display()),
        }
    }
}

/// The settings that are not on the command line.
#[derive(Debug, Default)]
pub(crate) struct Sources {
    settings: Vec<SettingValue>,
}

/// The value that the file or the environment gives to a setting.
#[derive(Debug)]
struct SettingValue {
    name: String,
    /// `None` for a switch that is off.
    value: Option<OsString>,
    origin: Origin,
}

impl Sources {
    /// Reads the file and the environment. The environment overrides the file.
    pub(crate) fn read(
        file: Option<&Path>,
        variables: &[(OsString, OsString)],
        schema: &Schema,
    ) -> Result<Self> {
        let found = environment::settings(variables, schema)?;
        let mut settings: Vec<_> = found
            .into_iter()
            .map(|found| SettingValue {
                name: found.name,
                value: found.value,
                origin: Origin::Environment(found.variable),
            })
            .collect();
        if let Some(path) = file {
            for given in file::read(path, schema)? {
                if !settings.iter().any(|setting| setting.name == given.name) {
                    let origin = Origin::File(path.to_owned(), given.line);
                    settings.push(SettingValue {
                        name: given.name,
                        value: given.value.map(OsString::from),
                        origin,
                    });
                }
            }
        }
        // A variable in the operator's shell must not move a node away from the directory in its file.
        if !settings.iter().any(|setting| setting.name == "store")
            && let Some(store) = environment::default_store(variables)?
        {
            let origin = Origin::Environment(environment::STORE.to_owned());
            settings.push(SettingValue { name: "store".to_owned(), value: Some(store.clone()), origin });
        }
        Ok(Self { settings })
    }

    /// The value of a setting, and its source.
    pub(crate) fn get(&self, setting: &Setting) -> Option<(Option<&OsStr>, &Origin)> {
        let found = self.settings.iter().find(|given| given.name == setting.name)?;
        Some((found.value.as_deref(), &found.origin))
    }

    /// Appends these settings to `line`, except those in `typed`.
    ///
    /// # Errors
    ///
    /// [`Failure::Usage`] if `serve` refuses one of them. The message names its source.
    pub(crate) fn complete(
        &self,
        mut line: Vec<OsString>,
        typed: Option<&ArgMatches>,
        schema: &Schema,
    ) -> Result<Vec<OsString>> {
        for SettingValue { name, value, origin } in &self.settings {
            let Ok(setting) = schema.find(name) else { continue };
            let is_typed =
                typed.is_some_and(|typed| typed.value_source(&setting.id) == Some(ValueSource::CommandLine));
            if is_typed {
                continue;
            }
            let Some(value) = value else { continue };
            secrets::check_value(&format!("{origin}: `{name}`"), value)?;
            let mut option = OsString::from(format!("--{name}"));
            if !setting.is_switch {
                option.push("=");
                option.push(value);
            }
            line.push(option);
        }
        match Arguments::command().try_get_matches_from(&line) {
            Err(error) if error.use_stderr() => self.explain(&error).map_or(Ok(line), Err),
            _ => Ok(line),
        }
    }

    /// A message with the source of the setting that clap refuses; `None` if it was typed, because clap's own
    /// message suffices then.
    fn explain(&self, error: &clap::Error) -> Option<Failure> {
        let Some(ContextValue::String(option)) = error.get(ContextKind::InvalidArg) else { return None };
        let name = option.trim_start_matches("--").split([' ', '=']).next()?;
        let origin = &self.settings.iter().find(|setting| setting.name == name)?.origin;
        let text = error.to_string();
        let text = text.lines().take_while(|line| !line.is_empty()).collect::<Vec<_>>().join(" ");
        Some(Failure::Usage(format!("{origin}: {}", text.trim_start_matches("error: "))))
    }
}

/// Adds the settings of file and environment to the command line, if its verb is `serve`.
///
/// # Errors
///
/// [`Failure::Usage`] if `serve` refuses one of these settings. Clap reports errors in the typed part later.
pub(crate) fn command_line(line: Vec<OsString>, variables: &[(OsString, OsString)]) -> Result<Vec<OsString>> {
    secrets::check_line(&line)?;
    // The typed part may be incomplete without the file, so its errors are ignored here.
    let Ok(typed) = Arguments::command().ignore_errors(true).try_get_matches_from(&line) else {
        return Ok(line);
    };
    let Some(typed) = typed.subcommand_matches("serve") else { return Ok(line) };
    let file = typed.get_one::<PathBuf>("config").cloned();
    let file = file.or_else(|| environment::config(variables).map(PathBuf::from));
    let schema = Schema::new();
    Sources::read(file.as_deref(), variables, &schema)?.complete(line, Some(typed), &schema)
}

#[cfg(test)]
#[path = "sources_tests.rs"]
mod tests;
