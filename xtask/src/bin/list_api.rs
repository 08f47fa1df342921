//! Lists the public items in the given files of rustdoc's JSON, for `cargo xtask compat`.
//!
//! `public-api` renders the declarations. This program follows re-exports into our other crates, and adds the
//! members that programs must name. It is a separate program, so that the other tasks do not wait for its build.
#![forbid(unsafe_code)]

use std::collections::{BTreeMap, HashMap};
use std::error::Error;

use public_api::PublicItem;
use public_api::tokens::Token;
use rustdoc_types::{Attribute, Crate, Id, Item, ItemEnum, StructKind, VariantKind};

/// Programs on stable Rust cannot name these traits.
const UNSTABLE_TRAITS: [&str; 4] = ["Freeze", "StructuralPartialEq", "TrivialClone", "UnsafeUnpin"];
/// Items that have moved, and the crate that has released them and still re-exports them.
const MOVED: [(&str, &str, &str); 2] = [
    ("pentad_server", "Protocol", "pentad_cluster_backend"),
    ("pentad_server", "BucketRole", "pentad_cluster_backend"),
];

/// The client has released the items of the protocol, and re-exports them.
fn released_crate(name: &str) -> &str {
    if name == "pentad_protocol" { "pentad_client" } else { name }
}

struct Library {
    json: Crate,
    declarations: HashMap<Id, String>,
}

/// The libraries by their names.
struct Libraries(BTreeMap<String, Library>);

type Located<'l> = (&'l Library, &'l Item);

fn main() -> Result<(), Box<dyn Error>> {
    let mut libraries = Libraries(BTreeMap::new());
    for file in std::env::args().skip(1) {
        let json: Crate = serde_json::from_slice(&std::fs::read(&file)?)
            .map_err(|error| format!("{file}: {error}; does `public-api` match this version of Rust?"))?;
        let name = json.index[&json.root].name.clone().ok_or("a crate has no name")?;
        let api = public_api::Builder::from_rustdoc_json(file).omit_blanket_impls(true).build()?;
        // A provided method also appears under each implementation that inherits it.
        let is_own = |item: &&PublicItem| match item.parent_id().map(|id| &json.index[&id].inner) {
            Some(ItemEnum::Impl(parent)) => parent.items.contains(&item.id()),
            _ => true,
        };
        let declarations = api
            .items()
            .filter(is_own)
            .map(|item| (item.id(), declaration(item, released_crate(&name))))
            .collect();
        libraries.0.insert(name, Library { json, declarations });
    }
    for (name, library) in &libraries.0 {
        libraries.list(name, (library, &library.json.index[&library.json.root]));
    }
    Ok(())
}

/// The declaration without modules, because an item may move. Types of other crates keep the name of their crate.
fn declaration(item: &PublicItem, own_crate: &str) -> String {
    let (mut text, mut tokens, mut is_crate) = (String::new(), item.tokens().peekable(), true);
    while let Some(token) = tokens.next() {
        let word = released_crate(token.text());
        let is_module =
            matches!(token, Token::Identifier(_)) && tokens.next_if(|next| next.text() == "::").is_some();
        if !is_module {
            text += word;
        } else if is_crate && ![own_crate, "core", "alloc"].contains(&word) {
            text += &format!("{word}::");
        } else if is_crate && word != own_crate && tokens.peek().is_some_and(|next| next.text() == "io") {
            // `core` and `alloc` define these types, but programs know them from `std::io`.
            text += "std::";
        }
        is_crate = !is_module;
    }
    for (home, name, released) in MOVED {
        let old = if released == own_crate { name.to_owned() } else { format!("{released}::{name}") };
        text = text.replace(&format!("{home}::{name}"), &old);
    }
    text.trim_start_matches("#[non_exhaustive] ").trim_start_matches("pub ").to_owned()
}

/// Rewrites `f<'k, B: Trait>(&self, B)` as `f<'k>(&self, impl Trait)`. `use<..>` needs the name, and callers infer it.
fn with_impl_argument(signature: &str) -> Option<String> {
    let (start, rest) = signature.split_once("<'k, B: ")?;
    let (bound, rest) = rest.split_once(">(")?;
    Some(format!("{start}<'k>({}", rest.replacen(", B)", &format!(", impl {bound})"), 1)))
}

/// Hidden items are for our own crates.
fn is_promised(item: &Item) -> bool {
    !item.attrs.contains(&Attribute::Other("#[doc(hidden)]".to_owned()))
}

fn name_of(item: &Item) -> &str {
    item.name.as_deref().unwrap_or_default()
}

impl Libraries {
    /// The definition of an item, unless it is in a third-party crate.
    fn resolve<'l>(&'l self, library: &'l Library, id: Id) -> Option<Located<'l>> {
        library.json.index.get(&id).map(|item| (library, item)).or_else(|| {
            let wanted = library.json.paths.get(&id)?;
            let home = self.0.get(&wanted.path[0])?;
            let mut paths = home.json.paths.iter().filter(|(_, item)| item.crate_id == 0);
            let (id, _) = paths.find(|(_, item)| item.path == wanted.path && item.kind == wanted.kind)?;
            Some((home, home.json.index.get(id)?))
        })
    }

    /// The items of a module, with the names that they have there.
    fn exports<'l>(&'l self, (library, module): Located<'l>) -> Vec<(&'l str, Located<'l>)> {
        let ItemEnum::Module(inner) = &module.inner else { return Vec::new() };
        let (mut named, mut globbed) = (Vec::new(), Vec::new());
        for item in inner.items.iter().map(|id| &library.json.index[id]).filter(|item| is_promised(item)) {
            if let ItemEnum::Use(import) = &item.inner {
                match import.id.and_then(|id| self.resolve(library, id)) {
                    Some(target) if import.is_glob => globbed.extend(self.exports(target)),
                    target => named.push((&*import.name, target.unwrap_or((library, item)))),
                }
            } else {
                named.push((name_of(item), (library, item)));
            }
        }
        // With `use super::*`, a module contains itself.
        globbed.retain(|(name, (_, item))| *item != module && named.iter().all(|(own, _)| own != name));
        [named, globbed].concat()
    }

    /// Prints the facts about an item and its members, as those of `path`.
    fn list(&self, path: &str, (library, item): Located) {
        if !is_promised(item) {
            return;
        }
        let items = |ids: &[Id]| Vec::from_iter(ids.iter().filter_map(|id| library.json.index.get(id)));
        let list = |ids: &[Id]| items(ids).into_iter().for_each(|member| self.list(path, (library, member)));
        let own_name = path.rsplit("::").next().unwrap_or(path);
        let fact = |text: &str| println!("{path} | {text}");
        let all_members = |label: &str, ids: &[Id]| {
            if !item.attrs.contains(&Attribute::NonExhaustive) {
                let mut names = Vec::from_iter(items(ids).into_iter().map(name_of));
                names.sort_unstable();
                fact(&format!("{label} {{{}}}", names.join(", ")));
            }
        };
        // Only blanket implementations have no declaration.
        let Some(mut text) = library.declarations.get(&item.id).cloned() else { return };
        // `path` already names the owner of a member.
        if !matches!(item.inner, ItemEnum::Impl(_)) {
            text = text.replacen(&format!("{own_name}::{}", name_of(item)), name_of(item), 1);
        }
        match &item.inner {
            ItemEnum::Module(_) => {
                text = "mod".to_owned();
                for (name, export) in self.exports((library, item)) {
                    self.list(&format!("{path}::{name}"), export);
                }
            }
            ItemEnum::Struct(inner) => {
                match &inner.kind {
                    StructKind::Plain { fields, has_stripped_fields } => {
                        if !has_stripped_fields {
                            all_members("exhaustive", fields);
                        }
                        list(fields);
                    }
                    StructKind::Tuple(fields) if fields.contains(&None) => text = text.replace("(_)", ""),
                    StructKind::Tuple(_) | StructKind::Unit => all_members("exhaustive", &[]),
                }
                list(&inner.impls);
            }
            ItemEnum::Enum(inner) => {
                all_members("exhaustive", &inner.variants);
                list(&inner.variants);
                list(&inner.impls);
            }
            ItemEnum::Variant(inner) => {
                if let VariantKind::Struct { fields, .. } = &inner.kind {
                    all_members(name_of(item), fields);
                    list(fields);
                } else if item.attrs.contains(&Attribute::NonExhaustive) {
                    text += " ..";
                }
            }
            ItemEnum::Trait(inner) => {
                for member in items(&inner.items) {
                    if let ItemEnum::Function(rustdoc_types::Function { has_body: false, .. })
                    | ItemEnum::AssocType { type_: None, .. }
                    | ItemEnum::AssocConst { value: None, .. } = member.inner
                    {
                        fact(&format!("requires {}", name_of(member)));
                    }
                }
                if inner.is_dyn_compatible {
                    fact("dyn");
                }
                list(&inner.items);
                list(&inner.implementations);
            }
            ItemEnum::Impl(inner) => {
                let implemented = inner.trait_.as_ref();
                let is_internal = implemented.is_some_and(|it| {
                    UNSTABLE_TRAITS.contains(&&*it.path)
                        || self.resolve(library, it.id).is_some_and(|(_, it)| !is_promised(it))
                });
                if inner.is_negative || is_internal {
                    return;
                }
                // The trait declares the methods.
                let is_own = |it: &&Item| implemented.is_none() || !matches!(it.inner, ItemEnum::Function(_));
                items(&inner.items).into_iter().filter(is_own).for_each(|it| self.list(path, (library, it)));
                if implemented.is_none() && inner.generics.params.is_empty() {
                    return;
                }
                text = text.trim_end_matches(&format!(" for {own_name}")).replace("unsafe ", "");
            }
            // A function may become `const`.
            ItemEnum::Function(inner) if inner.header.is_const => fact(text.trim_start_matches("const ")),
            // An `impl Trait` may capture less than its default, which is everything.
            ItemEnum::Function(_) if let Some((signature, _)) = text.split_once(" + use<") => {
                fact(&with_impl_argument(signature).unwrap_or_else(|| signature.to_owned()));
            }
            _ => {}
        }
        fact(&text);
    }
}
