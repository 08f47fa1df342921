//! `Listing`: the facts about items that users rely on. A line is `item | fact | fact`.
//!
//! A released fact must stay, and new facts are allowed. `requires NAME` is the reverse: it is a duty of the user,
//! so a released item may lose it and must not gain it.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use crate::finding::Finding;

const SEPARATOR: &str = " | ";
const REQUIRES: &str = "requires ";
const RESTORE: &str = "restore it, or edit the record and give the changelog the upgrade step";

/// The facts of each item.
#[derive(Debug)]
pub(super) struct Listing<'t>(BTreeMap<&'t str, BTreeSet<&'t str>>);

impl<'t> Listing<'t> {
    /// Reads lines in any order. An item may have several.
    pub(super) fn parse(text: &'t str) -> Self {
        let mut items = BTreeMap::<_, BTreeSet<_>>::new();
        for line in text.lines() {
            let mut parts = line.split(SEPARATOR);
            items.entry(parts.next().unwrap_or(line)).or_default().extend(parts.map(without_private_fields));
        }
        Self(items)
    }

    /// The promises of this listing, which is stored in `file`, that `current` breaks.
    pub(super) fn breaks(&self, file: &str, current: &Self) -> Vec<Finding> {
        let mut found = Vec::new();
        let mut add = |line, problem, remedy| found.push(Finding::new("compat", file, line, problem, remedy));
        for (line, (item, released)) in (1..).zip(&self.0) {
            let Some(facts) = current.0.get(item) else {
                add(line, format!("`{item}` is gone"), RESTORE);
                continue;
            };
            for fact in released.difference(facts).filter(|fact| !fact.starts_with(REQUIRES)) {
                add(line, format!("`{item}` no longer has `{fact}`"), RESTORE);
            }
            for fact in facts.difference(released).filter(|fact| fact.starts_with(REQUIRES)) {
                add(line, format!("`{item}` now {fact}"), "give it a default");
            }
        }
        found
    }

    /// The exhaustive types, each as its name and its members, with one of its paths.
    pub(super) fn exhaustive_types(&self) -> BTreeMap<(&'t str, &'t str), &'t str> {
        let types = self.0.iter().filter_map(|(path, facts)| {
            let members = facts.iter().find_map(|fact| fact.strip_prefix("exhaustive "))?;
            Some(((path.rsplit("::").next()?, members), *path))
        });
        types.collect()
    }
}

/// A program can neither build nor match `struct A(_, _)`, so that is the same promise as `struct A`.
fn without_private_fields(fact: &str) -> &str {
    let tuple = fact.strip_suffix(')').and_then(|fact| fact.split_once('('));
    match tuple {
        Some((declaration, fields))
            if declaration.starts_with("struct ") && fields.split(", ").all(|it| it == "_") =>
        {
            declaration
        }
        _ => fact,
    }
}

impl fmt::Display for Listing<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.iter().try_for_each(|(item, facts)| {
            writeln!(f, "{}", facts.iter().fold(item.to_string(), |line, fact| line + SEPARATOR + fact))
        })
    }
}

#[cfg(test)]
mod tests {
    use super::Listing;

    #[test]
    fn only_the_private_fields_of_a_tuple_struct_may_change() {
        let current = Listing::parse("A | struct A");
        let released = ["A | struct A(_, _)", "A | struct A(_, pub u8)", "A | struct A()"];
        assert_eq!(released.map(|it| Listing::parse(it).breaks("file", &current).len()), [0, 1, 1]);
    }

    #[test]
    fn facts_may_be_added_and_duties_dropped() {
        let released = Listing::parse("A | fn a()\nA | requires a");
        for (current, expected) in [
            ("A | fn a() | fn c()\nB | requires b", None),
            ("", Some("`A` is gone")),
            ("A | fn a(u8) | requires a", Some("`A` no longer has `fn a()`")),
            ("A | fn a() | requires b", Some("`A` now requires b")),
        ] {
            let found = released.breaks("file", &Listing::parse(current));
            assert_eq!(Vec::from_iter(found.iter().map(|finding| &*finding.problem)), expected.as_slice());
        }
    }
}
