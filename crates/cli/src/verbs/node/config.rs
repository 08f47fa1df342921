//! `config`: checks or shows the settings of `serve` without starting a node.
//!
//! To check the settings, the verb turns them into a command line of `serve`, and runs the checks of `serve`
//! on that line. `config show` then prints every setting with its value and the origin of that value.

use std::ffi::{OsStr, OsString};
use std::path::Path;

use clap::Parser as _;
use serde_json::json;

use super::serve;
use crate::args::settings::{Schema, Setting, Sources};
use crate::args::{Arguments, ConfigArgs, ConfigVerb, Global, Verb};
use crate::error::Result;
use crate::terminal::output::Output;

pub(crate) fn run(global: &Global, arguments: &ConfigArgs) -> Result<()> {
    match &arguments.verb {
        ConfigVerb::Check { file } => {
            read_and_check(Some(file))?;
            let mut output = Output::new();
            output.line(&format!("{} is valid", file.display()))?;
            output.finish()
        }
        ConfigVerb::Show { file } => show(global, file.as_deref()),
    }
}

/// Reads the `file` and the environment. Fails if a node would refuse their settings.
///
/// The returned `Schema` lists all settings, and `Sources` has the values that were given.
fn read_and_check(file: Option<&Path>) -> Result<(Schema, Sources)> {
    let schema = Schema::new();
    let variables: Vec<_> = std::env::vars_os().collect();
    let sources = Sources::read(file, &variables, &schema)?;
    let bare_line = ["pentad", "serve"].map(OsString::from).to_vec();
    let typed_options = None;
    let command_line = sources.complete(bare_line, typed_options, &schema)?;
    let arguments = Arguments::parse_from(command_line);
    if let Verb::Serve(serve_arguments) = &arguments.verb {
        serve::check(&arguments.global, serve_arguments)?;
    }
    Ok((schema, sources))
}

/// Prints all settings, as lines of TOML or as JSON objects.
fn show(global: &Global, file: Option<&Path>) -> Result<()> {
    let (schema, sources) = read_and_check(file)?;
    let mut output = Output::new();
    for setting in schema.iter() {
        let given = sources.get(setting);
        let origin = given.map_or_else(|| "default".to_owned(), |(_, origin)| origin.to_string());
        let shown_value = match given {
            Some(_) if setting.is_secret() => None,
            Some((value, _)) => Some(format_value(setting, value)),
            None => format_default(setting),
        };
        let name = &setting.name;
        if global.json {
            let value = shown_value.and_then(|text| serde_json::from_str::<serde_json::Value>(&text).ok());
            output.json(&json!({ "key": name, "value": value, "from": origin }))?;
            continue;
        }
        output.line(&match shown_value {
            Some(value) => format!("{:<44} # {origin}", format!("{name} = {value}")),
            None if given.is_none() => format!("# {name} is not set"),
            None => format!("# {name} is secret; {origin}"),
        })?;
    }
    output.finish()
}

/// Formats the default of a setting, if it has one. A switch is off by default.
fn format_default(setting: &Setting) -> Option<String> {
    if setting.is_switch {
        return Some("false".to_owned());
    }
    let default = setting.defaults.first()?;
    Some(format_value(setting, Some(default.as_os_str())))
}

/// Formats a value so that it is valid in TOML and in JSON. A switch that was turned off has no `value`.
fn format_value(setting: &Setting, value: Option<&OsStr>) -> String {
    let Some(value) = value else { return "false".to_owned() };
    if setting.is_switch {
        return "true".to_owned();
    }
    let text = value.to_string_lossy();
    if setting.is_list {
        return json!(text.split(',').collect::<Vec<_>>()).to_string();
    }
    // Only a number in its plain form goes without quotes, because `007` is not valid in either language.
    let is_plain_number = text.parse::<u64>().is_ok_and(|number| number.to_string() == text);
    if is_plain_number { text.into_owned() } else { json!(text).to_string() }
}
