//! Lists the verbs and flags of a built command, from its help. The settings are the flags of `serve`.

use crate::error::Result;
use crate::run::Task;

/// The listing of `verbs` and of all verbs below.
pub(super) fn list(program: &str, verbs: &[&str]) -> Result<String> {
    let help = Task::program(program, &[verbs, &["--help"]].concat()).answer()?;
    let (mut facts, mut below) = (vec![[&["pentad"], verbs].concat().join(" ")], String::new());
    let (mut heading, mut subject, mut arguments) = ("", String::new(), 0);
    for line in help.lines() {
        let text = line.trim_start();
        let words = Vec::from_iter(text.split("  ").next().unwrap_or(text).split([' ', ',']));
        let flags = words.iter().filter(|word| word.starts_with('-'));
        match (line.len() - text.len(), heading) {
            (0, _) if line.starts_with("Usage:") => {
                facts.extend(flags.map(|flag| format!("requires {flag}")))
            }
            (0, _) if !line.is_empty() => heading = line,
            (2, "Verbs:" | "Commands:") if words[0] != "help" => {
                below += &list(program, &[verbs, &words[..1]].concat())?;
            }
            (2, "Arguments:") => {
                arguments += 1;
                subject = format!("argument {arguments}");
                facts.push(subject.clone());
                facts.extend(text.starts_with('<').then(|| format!("requires {subject}")));
                facts.extend(words[0].ends_with("...").then(|| format!("{subject} repeats")));
            }
            (2 | 6, _) if text.starts_with('-') && heading.ends_with(':') => {
                let value = if words.iter().any(|word| word.starts_with('<')) { " VALUE" } else { "" };
                for flag in flags {
                    subject = flag.to_string();
                    facts.push(format!("{flag}{value}"));
                }
            }
            (10, _) if words[0] == "-" => facts.push(format!("{subject} {}", words[1].trim_end_matches(':'))),
            _ => {}
        }
        let note = |label| Some(text.split_once(label)?.1.split_once(']')?.0);
        let values = note("[possible values: ").into_iter().flat_map(|values| values.split(", "));
        facts.extend(values.map(|value| format!("{subject} {value}")));
        // A default of several words is a description.
        let default = note("[default: ").filter(|default| !default.contains(' '));
        facts.extend(default.map(|default| format!("{subject} defaults to {default}")));
        let names = text.split(|c: char| !c.is_ascii_uppercase() && c != '_');
        below.extend(
            names.filter(|name| name.starts_with("PENTAD_")).map(|name| format!("pentad | {name}\n")),
        );
    }
    Ok(facts.join(" | ") + "\n" + &below)
}
