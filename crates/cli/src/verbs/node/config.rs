//! `config`: checks or shows the settings of `serve` without starting a node.

use std::ffi::{OsStr, OsString};
use std::path::Path;

use clap::Parser as _;
use serde_json::json;

use super::serve;
use crate::args::{Arguments, ConfigArgs, ConfigVerb, Global, Verb};
use crate::error::Result;
use crate::output::Output;
use crate::settings::{Schema, Setting, Sources};

/// Checks or shows the settings.
pub(crate) fn run(global: &Global, arguments: &ConfigArgs) -> Result<()> {
    match &arguments.verb {
        ConfigVerb::Check { file } => {
            settings(Some(file))?;
            let mut output = Output::new();
            output.line(&format!("{} is valid", file.display()))?;
            output.finish()
        }
        ConfigVerb::Show { file } => show(global, file.as_deref()),
    }
}

/// The settings of file and environment. Fails if a node would refuse them.
fn settings(file: Option<&Path>) -> Result<(Schema, Sources)> {
    let schema = Schema::new();
    let variables: Vec<_> = std::env::vars_os().collect();
    let sources = Sources::read(file, &variables, &schema)?;
    let line = sources.complete(["pentad", "serve"].map(OsString::from).to_vec(), None, &schema)?;
    let arguments = Arguments::parse_from(line);
    if let Verb::Serve(serve) = &arguments.verb {
        serve::check(&arguments.global, serve)?;
    }
    Ok((schema, sources))
}

fn show(global: &Global, file: Option<&Path>) -> Result<()> {
    let (schema, sources) = settings(file)?;
    let mut output = Output::new();
    for setting in schema.iter() {
        let (value, from) = match sources.get(setting) {
            Some((value, origin)) => (Some(shown(setting, value)), origin.to_string()),
            None if setting.is_switch => (Some("false".to_owned()), "default".to_owned()),
            None => (setting.defaults.first().map(|value| shown(setting, Some(value))), "default".to_owned()),
        };
        let value = if setting.is_secret() && from != "default" { None } else { value };
        if global.json {
            let value = value.and_then(|value| serde_json::from_str::<serde_json::Value>(&value).ok());
            output.json(&json!({ "key": setting.name, "value": value, "from": from }))?;
            continue;
        }
        output.line(&match value {
            Some(value) => format!("{:<44} # {from}", format!("{} = {value}", setting.name)),
            None if from == "default" => format!("# {} is not set", setting.name),
            None => format!("# {} is secret; {from}", setting.name),
        })?;
    }
    output.finish()
}

/// Formats a value so that it is valid in TOML and in JSON.
fn shown(setting: &Setting, value: Option<&OsStr>) -> String {
    let Some(value) = value else { return "false".to_owned() };
    let text = value.to_string_lossy();
    match setting {
        Setting { is_switch: true, .. } => "true".to_owned(),
        Setting { is_list: true, .. } => json!(text.split(',').collect::<Vec<_>>()).to_string(),
        _ if text.parse::<u64>().is_ok_and(|number| number.to_string() == text) => text.into_owned(),
        _ => json!(text).to_string(),
    }
}
