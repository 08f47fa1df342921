//! Combines the sources of the settings into one command line.
//!
//! The command passes its arguments through [`command_line`] before it parses them. For `serve`:
//!
//! 1. [`Sources::read`] collects the settings of the environment and of the settings file, and remembers
//!    where each came from.
//! 2. [`Sources::complete`] appends them to the line as `--name=value`, unless the user has typed that
//!    option.
//! 3. Clap checks the whole line. If it refuses one of these settings, the error names the variable or the
//!    line of the file.
//!
//! So the command line overrides the environment, and the environment overrides the file. Only
//! `PENTAD_STORE` ranks below the file.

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
    /// The environment variable with this name.
    Environment(String),
    /// The file with this path, and the line in it.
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

/// The settings of the environment and of the file.
#[derive(Debug, Default)]
pub(crate) struct Sources {
    settings: Vec<SettingValue>,
}

/// The value that the file or the environment gives to a setting.
#[derive(Debug)]
struct SettingValue {
    name: String,
    /// `None` for a switch, an option without a value, that is off.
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
        let mut sources = Self::default();
        for variable in environment::settings(variables, schema)? {
            let origin = Origin::Environment(variable.variable_name);
            sources.settings.push(SettingValue {
                name: variable.setting_name,
                value: variable.value,
                origin,
            });
        }
        if let Some(path) = file {
            for file::FileSetting { name, value, line } in file::read(path, schema)? {
                if sources.find(&name).is_none() {
                    let origin = Origin::File(path.to_owned(), line);
                    sources.settings.push(SettingValue { name, value: value.map(OsString::from), origin });
                }
            }
        }
        // `PENTAD_STORE` comes last: a variable in the operator's shell must not move a node away from the
        // directory in its file.
        if sources.find("store").is_none()
            && let Some(store) = environment::default_store(variables)?
        {
            let origin = Origin::Environment(environment::STORE.to_owned());
            sources.settings.push(SettingValue {
                name: "store".to_owned(),
                value: Some(store.clone()),
                origin,
            });
        }
        Ok(sources)
    }

    fn find(&self, name: &str) -> Option<&SettingValue> {
        self.settings.iter().find(|setting| setting.name == name)
    }

    /// The value of a setting, and its source; `None` if no source has the setting. The value itself is
    /// `None` for a switch that is off.
    pub(crate) fn get(&self, setting: &Setting) -> Option<(Option<&OsStr>, &Origin)> {
        let found = self.find(&setting.name)?;
        Some((found.value.as_deref(), &found.origin))
    }

    /// Appends these settings to `line`, except the options that the user has `typed`.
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
            // A token or a private key in the wrong setting could end up in a path or a message.
            secrets::check_value(&format!("{origin}: `{name}`"), value)?;
            let mut option = OsString::from(format!("--{name}"));
            if !setting.is_switch {
                option.push("=");
                option.push(value);
            }
            line.push(option);
        }
        // Clap returns `--help` as an error too. `use_stderr` is true only for a real error.
        if let Err(error) = Arguments::command().try_get_matches_from(&line)
            && error.use_stderr()
            && let Some(failure) = self.failure_with_origin(&error)
        {
            return Err(failure);
        }
        Ok(line)
    }

    /// Clap's error, with the source of the setting that it refuses. `None` if the error names none of these
    /// settings; clap's own message suffices then.
    fn failure_with_origin(&self, error: &clap::Error) -> Option<Failure> {
        // Clap names the option together with its placeholder, as in `--name <VALUE>`.
        let Some(ContextValue::String(option)) = error.get(ContextKind::InvalidArg) else { return None };
        let name = option.trim_start_matches("--").split([' ', '=']).next()?;
        let origin = &self.find(name)?.origin;
        // Only the first paragraph describes the error. The others give advice for the command line.
        let message = error.to_string();
        let paragraph = message.lines().take_while(|line| !line.is_empty()).collect::<Vec<_>>().join(" ");
        Some(Failure::Usage(format!("{origin}: {}", paragraph.trim_start_matches("error: "))))
    }
}

/// Adds the settings of file and environment to the command line, if its verb is `serve`.
///
/// # Errors
///
/// [`Failure::Usage`] if `serve` refuses one of these settings, and for any verb if a token or a private key
/// stands in the wrong argument. Clap reports other errors in the typed part later.
pub(crate) fn command_line(line: Vec<OsString>, variables: &[(OsString, OsString)]) -> Result<Vec<OsString>> {
    secrets::check_line(&line)?;
    // The typed part may be incomplete without the file, so its errors are ignored here.
    let Ok(matches) = Arguments::command().ignore_errors(true).try_get_matches_from(&line) else {
        return Ok(line);
    };
    let Some(typed) = matches.subcommand_matches("serve") else { return Ok(line) };
    let file = typed.get_one::<PathBuf>("config").cloned();
    let file = file.or_else(|| environment::config(variables).map(PathBuf::from));
    let schema = Schema::new();
    Sources::read(file.as_deref(), variables, &schema)?.complete(line, Some(typed), &schema)
}

#[cfg(test)]
#[path = "sources_tests.rs"]
mod tests;
