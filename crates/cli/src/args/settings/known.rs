//! The list of settings.
//!
//! [`Schema::new`] asks clap for the long options of `serve`, including global options such as `--store`. So
//! a new option becomes a setting without a change here. The readers of the file and of the environment look
//! up each name with [`Schema::find`].

use std::ffi::OsString;

use clap::{Arg, ArgAction, CommandFactory as _};

use crate::args::Arguments;

/// Global options that do not apply to a node, and options that are not settings.
const NOT_SETTINGS: [&str; 9] =
    ["endpoints", "token-file", "namespace", "raw", "escaped", "json", "config", "help", "version"];

/// An unknown name gets a suggestion only if a setting is more similar than this. The Jaro-Winkler similarity
/// goes from 0 to 1.
const SIMILARITY_MIN: f64 = 0.8;

/// All settings: `store` first, then the others in the order of `serve --help`.
#[derive(Debug)]
pub(crate) struct Schema {
    settings: Vec<Setting>,
}

/// One setting of `serve`.
#[derive(Clone, Debug)]
pub(crate) struct Setting {
    pub(crate) id: String,
    /// The long name of the option, which is also the key of the setting.
    pub(crate) name: String,
    /// Whether the option is a switch without a value.
    pub(crate) is_switch: bool,
    /// Whether the option takes several values, separated by commas.
    pub(crate) is_list: bool,
    /// The default value, or the elements of a default list.
    pub(crate) defaults: Vec<OsString>,
}

impl Schema {
    pub(crate) fn new() -> Self {
        let mut command = Arguments::command();
        // Building copies the global options into each verb.
        command.build();
        let serve = command.find_subcommand("serve").expect("it is a verb");
        let mut settings: Vec<Setting> = serve.get_arguments().filter_map(setting_of).collect();
        // `store` comes first, because no node starts without it. The others keep their order.
        settings.sort_by_key(|setting| setting.name != "store");
        Self { settings }
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = &Setting> {
        self.settings.iter()
    }

    /// The setting with this name. The error suggests a similar name.
    pub(crate) fn find(&self, name: &str) -> Result<&Setting, String> {
        if let Some(setting) = self.iter().find(|setting| setting.name == name) {
            return Ok(setting);
        }
        let hint = match self.most_similar(name) {
            Some(similar) => format!("did you mean `{}`?", similar.name),
            None => "`pentad serve --help` lists them".to_owned(),
        };
        Err(format!("there is no setting `{name}`; {hint}"))
    }

    /// The setting of which `name` is probably a misspelling.
    fn most_similar(&self, name: &str) -> Option<&Setting> {
        let similarity = |setting: &Setting| strsim::jaro_winkler(name, &setting.name);
        let best = self.iter().max_by(|left, right| similarity(left).total_cmp(&similarity(right)))?;
        (similarity(best) > SIMILARITY_MIN).then_some(best)
    }
}

impl Setting {
    /// Whether the value must not be printed. The path of a file with a secret is no secret itself.
    pub(crate) fn is_secret(&self) -> bool {
        let names_secret = self.name.split('-').any(|word| matches!(word, "token" | "password" | "secret"));
        names_secret && !self.name.ends_with("-file")
    }
}

/// The setting for an argument of `serve`; `None` if the argument is not a setting.
fn setting_of(arg: &Arg) -> Option<Setting> {
    let name = arg.get_long()?;
    if arg.is_hide_set() || NOT_SETTINGS.contains(&name) {
        return None;
    }
    Some(Setting {
        id: arg.get_id().to_string(),
        name: name.to_owned(),
        is_switch: matches!(arg.get_action(), ArgAction::SetTrue),
        is_list: arg.get_value_delimiter() == Some(','),
        defaults: arg.get_default_values().iter().map(|value| value.to_os_string()).collect(),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn settings_are_the_options_of_serve() {
        let schema = Schema::new();
        let find = |name| schema.find(name).unwrap();
        assert_eq!(find("listen").defaults, ["127.0.0.1:7420"]);
        assert!(find("insecure").is_switch && find("join").is_list && !find("store").is_switch);

        for name in ["endpoints", "token-file", "raw", "escaped", "json", "config", "wait-for-store", "help"]
        {
            assert!(schema.find(name).is_err(), "{name}");
        }
        assert!(schema.find("snapshot-byte").unwrap_err().ends_with("did you mean `snapshot-bytes`?"));
    }

    #[test]
    fn secrets_are_known_by_their_names() {
        let secret = |name: &str| {
            let id = String::new();
            let setting =
                Setting { id, name: name.to_owned(), is_switch: false, is_list: false, defaults: Vec::new() };
            setting.is_secret()
        };
        assert!(secret("join-token") && secret("password"));
        assert!(!secret("token-file") && !secret("tls-key") && !secret("listen"));
    }
}
