//! The list of settings: the long options of `serve`, and the directory of the store.

use std::ffi::OsString;

use clap::{Arg, ArgAction, CommandFactory as _};

use crate::args::Arguments;

/// Global options that do not apply to a node, and options that are not settings.
const OTHERS: [&str; 8] =
    ["endpoints", "token-file", "namespace", "raw", "json", "config", "help", "version"];

/// All settings: the directory first, then in the order of `serve --help`.
#[derive(Debug)]
pub(crate) struct Schema {
    settings: Vec<Setting>,
}

/// One setting of `serve`.
#[derive(Clone, Debug)]
pub(crate) struct Setting {
    /// The id of the argument in clap.
    pub(crate) id: String,
    /// The long name of the option, which is also the key of the setting.
    pub(crate) name: String,
    /// Whether the option is a switch without a value.
    pub(crate) is_switch: bool,
    /// Whether the option takes several values, separated by commas.
    pub(crate) is_list: bool,
    pub(crate) defaults: Vec<OsString>,
}

impl Schema {
    pub(crate) fn new() -> Self {
        let mut command = Arguments::command();
        command.build();
        let serve = command.find_subcommand("serve").expect("it is a verb");
        let mut settings: Vec<Setting> = serve.get_arguments().filter_map(setting).collect();
        // The directory first, because no node starts without it.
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
        let likeness = |setting: &&Setting| strsim::jaro_winkler(name, &setting.name);
        let nearest = self.iter().max_by(|one, other| likeness(one).total_cmp(&likeness(other)));
        let nearest = nearest.filter(|nearest| likeness(nearest) > 0.8);
        let meant = nearest.map_or_else(
            || "; `pentad serve --help` lists them".to_owned(),
            |nearest| format!("; did you mean `{}`?", nearest.name),
        );
        Err(format!("there is no setting `{name}`{meant}"))
    }
}

impl Setting {
    /// Whether the value must not be printed. The name of a file with a secret may be.
    pub(crate) fn is_secret(&self) -> bool {
        let mut words = self.name.split('-');
        words.any(|word| matches!(word, "token" | "password" | "secret")) && !self.name.ends_with("-file")
    }
}

fn setting(arg: &Arg) -> Option<Setting> {
    let name = arg.get_long()?;
    if arg.is_hide_set() || OTHERS.contains(&name) {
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
        for name in ["endpoints", "token-file", "raw", "json", "config", "wait-for-store", "help"] {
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
