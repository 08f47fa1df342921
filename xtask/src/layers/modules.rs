//! Reads the modules of a crate, and the paths that their code names.
//!
//! Invariant: the result has the shipped code of all platforms and features, and nothing else. The reader
//! follows `mod` declarations from `lib.rs`. It skips comments, literals and code that only tests compile.

use std::collections::BTreeMap;

use crate::tidy::Tree;

/// The longest chain of imports that a lookup follows. The limit ends cycles, as in `use bytes;`.
const IMPORTS_MAX: usize = 8;

/// The modules of a crate, by their path from its root.
#[derive(Debug, Default)]
pub(super) struct Modules<'a>(BTreeMap<Vec<&'a str>, Module<'a>>);

/// One module, without its children.
#[derive(Debug, Default)]
pub(super) struct Module<'a> {
    pub(super) file: &'a str,
    /// All paths in its imports and its code, in the order of the text.
    pub(super) references: Vec<Reference<'a>>,
    /// The path behind each imported name. A glob import has the name `*`.
    imports: BTreeMap<&'a str, Vec<&'a str>>,
}

/// A path as the code spells it.
#[derive(Debug)]
pub(super) struct Reference<'a> {
    pub(super) line: usize,
    pub(super) path: Vec<&'a str>,
}

impl<'a> Modules<'a> {
    /// Reads the crate whose `lib.rs` is in the directory `source`.
    pub(super) fn read(tree: &'a Tree, source: &str) -> Self {
        let mut modules = Self::default();
        modules.read_file(tree, &format!("{source}/lib.rs"), &[], source);
        modules
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = (&[&'a str], &Module<'a>)> {
        self.0.iter().map(|(path, module)| (path.as_slice(), module))
    }

    pub(super) fn contains(&self, path: &[&str]) -> bool {
        self.0.contains_key(path)
    }

    /// Whether the module at `path` is a folder: some module inside it has another file.
    pub(super) fn has_files_below(&self, path: &[&'a str]) -> bool {
        let file = self.0.get(path).map(|module| module.file);
        self.iter().any(|(other, module)| other.starts_with(path) && Some(module.file) != file)
    }

    /// The child of `folder` that `path` leads to from the module `from`. The lookup follows the imports of
    /// `from`, and the re-exports of `folder` and its ancestors.
    pub(super) fn child_named_by(
        &self,
        folder: &[&'a str],
        from: &[&'a str],
        path: &[&'a str],
    ) -> Option<&'a str> {
        let (mut at, mut path) = (from.to_vec(), path.to_vec());
        for _ in 0..IMPORTS_MAX {
            let mut rest = path.as_slice();
            while let [name, tail @ ..] = rest {
                match *name {
                    "crate" => at.clear(),
                    "self" => {}
                    "super" => at.truncate(at.len().saturating_sub(1)),
                    name if self.contains(&[at.as_slice(), &[name]].concat()) => at.push(name),
                    _ => break,
                }
                rest = tail;
            }
            let imports = &self.0.get(&at)?.imports;
            let import = match rest {
                [name, tail @ ..] if folder.starts_with(&at) => match imports.get(name) {
                    Some(import) => Some((import, tail)),
                    None => imports.get("*").map(|glob| (glob, rest)),
                },
                [name, tail @ ..] if at == from => imports.get(name).map(|import| (import, tail)),
                _ => None,
            };
            match import {
                Some((import, tail)) => path = [import.as_slice(), tail].concat(),
                None => return at.strip_prefix(folder)?.first().copied(),
            }
        }
        None
    }

    /// Reads the module `path` from `file`, if that exists. The files of its children are in `directory`.
    fn read_file(&mut self, tree: &'a Tree, file: &str, path: &[&'a str], directory: &str) {
        if let Some(file) = tree.file(file)
            && let Some(source) = &file.source
        {
            let tokens = tokens(source.code());
            let mut reader = Reader { tree, file: &file.path, text: &file.text, tokens, at: 0 };
            reader.module(self, path, directory);
        }
    }
}

/// A word, `::` or a punctuation mark.
#[derive(Debug)]
struct Token<'a> {
    text: &'a str,
    offset: usize,
    line: usize,
}

fn tokens(code: &str) -> Vec<Token<'_>> {
    let mut tokens = Vec::new();
    let (mut offset, mut line) = (0, 1);
    while let Some(first) = code[offset..].chars().next() {
        let rest = &code[offset..];
        let length = match rest.find(|c| !is_word(c)).unwrap_or(rest.len()) {
            0 if rest.starts_with("::") => 2,
            0 => first.len_utf8(),
            word => word,
        };
        if !first.is_whitespace() {
            tokens.push(Token { text: &rest[..length], offset, line });
        }
        line += usize::from(first == '\n');
        offset += length;
    }
    tokens
}

fn is_word(c: char) -> bool {
    c.is_alphanumeric() || c == '_'
}

/// A position in the tokens of one file.
struct Reader<'a> {
    tree: &'a Tree,
    file: &'a str,
    /// The text of the file, with its literals.
    text: &'a str,
    tokens: Vec<Token<'a>>,
    at: usize,
}

impl<'a> Reader<'a> {
    /// A token ahead; empty at the end of the file.
    fn peek(&self, ahead: usize) -> &'a str {
        self.tokens.get(self.at + ahead).map_or("", |token| token.text)
    }

    /// Reads a module and its children, up to its closing brace or the end of the file.
    fn module(&mut self, modules: &mut Modules<'a>, path: &[&'a str], directory: &str) {
        // Alternatives under `cfg` declare one module twice.
        let mut module = modules.0.remove(path).unwrap_or(Module { file: self.file, ..Module::default() });
        let mut explicit_file = None;
        let mut depth = 0_usize;
        while self.at < self.tokens.len() {
            match [self.peek(0), self.peek(1), self.peek(2)] {
                ["#", "[", "cfg"] if self.requires_test() => {
                    self.skip_item();
                    explicit_file = None;
                }
                ["#", "[", "path"] => {
                    explicit_file = self.text[self.tokens[self.at].offset..].split('"').nth(1);
                    self.at += 3;
                }
                ["mod", name, end @ (";" | "{")] => {
                    self.at += 3;
                    let (child, below) = ([path, &[name]].concat(), format!("{directory}/{name}"));
                    if end == "{" {
                        self.module(modules, &child, &below);
                    } else if let Some(file) = explicit_file.take() {
                        let file = format!("{}/{file}", parent(self.file));
                        modules.read_file(self.tree, &file, &child, parent(&file));
                    } else {
                        modules.read_file(self.tree, &format!("{below}.rs"), &child, &below);
                        modules.read_file(self.tree, &format!("{below}/mod.rs"), &child, &below);
                    }
                }
                ["use", next, _] if next != "<" => {
                    self.at += 1;
                    self.import(Vec::new(), &mut module);
                }
                [word, "::", _] if word.starts_with(is_word) => {
                    let line = self.tokens[self.at].line;
                    module.references.push(Reference { line, path: self.path() });
                }
                [token, ..] => {
                    self.at += 1;
                    match token {
                        "{" => depth += 1,
                        "}" if depth == 0 => break,
                        "}" => depth -= 1,
                        _ => {}
                    }
                }
            }
        }
        modules.0.insert(path.to_vec(), module);
    }

    /// Reads words that `::` separates.
    fn path(&mut self) -> Vec<&'a str> {
        let mut path = Vec::new();
        while self.peek(0).starts_with(is_word) {
            path.push(self.peek(0));
            self.at += 1;
            if self.peek(0) != "::" {
                break;
            }
            self.at += 1;
        }
        path
    }

    /// Reads one tree of a `use`, whose enclosing trees have spelled `path`.
    fn import(&mut self, mut path: Vec<&'a str>, module: &mut Module<'a>) {
        let Some(line) = self.tokens.get(self.at).map(|token| token.line) else { return };
        let length = path.len();
        path.extend(self.path());
        let name = match self.peek(0) {
            "{" => {
                while matches!(self.peek(0), "{" | ",") {
                    self.at += 1;
                    self.import(path.clone(), module);
                }
                self.at += 1;
                return;
            }
            "*" => {
                self.at += 1;
                Some("*")
            }
            "as" => {
                let alias = self.peek(1);
                self.at += 2;
                Some(alias)
            }
            _ => path[length..].last().and(path.iter().rfind(|name| **name != "self")).copied(),
        };
        if let Some(name) = name {
            module.references.push(Reference { line, path: path.clone() });
            module.imports.insert(name, path);
        }
    }

    /// Whether the `cfg` attribute here is `test`, or `all` with `test` as its first condition.
    fn requires_test(&self) -> bool {
        matches!([self.peek(4), self.peek(5), self.peek(6)], ["test", ..] | ["all", "(", "test"])
    }

    /// Skips the attributes here, and the item, statement, field or match arm that they belong to.
    fn skip_item(&mut self) {
        // The generics and bounds of an item may contain commas.
        let mut has_keyword = false;
        loop {
            match self.peek(0) {
                "" | ")" | "]" | "}" => return,
                ";" => break,
                "," if !has_keyword => break,
                "{" => return self.skip_brackets(),
                "(" | "[" => self.skip_brackets(),
                word => {
                    has_keyword |= ["fn", "impl", "struct", "enum", "trait", "type", "let"].contains(&word);
                    self.at += 1;
                }
            }
        }
        self.at += 1;
    }

    /// Skips from the opening bracket here past its partner.
    fn skip_brackets(&mut self) {
        self.at += 1;
        while !matches!(self.peek(0), "" | ")" | "]" | "}") {
            if matches!(self.peek(0), "(" | "[" | "{") {
                self.skip_brackets();
            } else {
                self.at += 1;
            }
        }
        self.at += 1;
    }
}

fn parent(file: &str) -> &str {
    file.rsplit_once('/').map_or("", |(directory, _)| directory)
}
