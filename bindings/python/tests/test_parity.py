"""Every call that `pentad-any` defines is in Python, or is an exception with a reason.

The test reads the sources of the crate, as rustfmt lays them out. It skips hidden items.
Of the re-exported types it reads `Batch`; the others are arguments, results and builders.
"""

import inspect
import re
from collections.abc import Iterator
from fnmatch import fnmatchcase
from pathlib import Path

import pentad.aio

SOURCES = Path(__file__).parents[3] / "crates" / "any" / "src"
BATCH = SOURCES.parents[1] / "keyspace" / "src" / "batch.rs"

EXCEPTIONS = {
    "Batch.copy Batch.push Batch.written_keys Batch.*_hashed": "they serve the backends and Rust's traits",
    "Batch.when Batch.when_range Batch.with_previous": "a batch of Python has no outcome; use ensure or a transaction",
    "Batch.put_content Batch.drop_namespace": "Python has them only as commits of their own",
    "Table* *.table *.table_named BatchTables.* PageRequest.*": "Rust's types define the bytes of a table's rows",
    "Store.migrate_table Store.rename_table MigrationTarget.*": "Python has no tables of Rust's types",
    "Database.* Store.traits Store.keyspace Store.new Watch.into_stream": "they convert to and from Rust's traits",
    "Cursor.* Range.cursor Transaction.read": "they serve Rust's borrows; Python seeks with a new range",
    "Options.index_memory_bytes Options.scrub Store.in_memory_with": "Python keeps their defaults",
    "Options.directory Options.cluster Options.bucket BackupOptions.target Backups.options": (
        "they take the builders of other crates; Python has keywords and environment variables"
    ),
}

# A call is a method of the same class, or else a member or a keyword of this object.
OWNERS = {
    "Options": "open",
    "BackupOptions": "Store.backup_continuously",
    "TransactionReader": "Transaction",
}

# The calls that have another name in Python. A leading dot stands for the owner.
SPELLINGS = {
    "crate.open Store.open Store.open_with Options.new Options.open": "open",
    "Store.in_memory": "in_memory",
    "Store.to_async Store.to_blocking": "aio.Store",
    "BackupOptions.hard_links": "Store.backup.hard_links",
    "Options.encryption_key": ".encryption_key_file",
    "Options.change_encryption_key": "change_encryption_key",
    "Options.retention": ".keep_commits",
    "Options.size_bound": ".size_max",
    "*.contains_key": ".__contains__",
    "*.entry_info": ".info",
    "*.iter": ".range",
    "*.put_expiring": ".put.ttl",
    "*.increment_expiring": ".increment.ttl",
    "Transaction.expires_at": ".deadline",
    "*.set_expiry": ".expire",
    "*.reader": ".get_file",
    "Store.stream StreamWriter.finish": "Store.put_file",
    "Transaction.put_content": ".put_file",
    "Batch.new": "Store.batch",
    "Batch.in_namespace": ".within",
    "Store.len Store.is_empty Batch.len Batch.is_empty": ".__len__",
    "Store.count Snapshot.count": "Range.__len__",
    "Store.page Snapshot.page": "Range.page",
    "Snapshot.estimate": "Range.estimate",
    "Store.open_namespace": ".namespace",
    "Store.open_existing_namespace": ".find_namespace",
    "Snapshot.namespace": ".find_namespace",
    "Range.rev": ".__reversed__",
    "Store.commit": "Batch.commit",
    "Store.take": ".pop",
    "Store.delete_range Batch.delete_range": ".__delitem__",
    "Store.try_transact": ".transact",
    "Store.begin_write_across": ".begin_write.others",
    "Transaction.durability": ".commit.durability",
    "Store.watch_with": ".watch.previous",
    "*.next_timeout": ".poll",
    "Feed.next_batch": ".__next__",
    "Store.backup_with BackupOptions.new": "Store.backup",
    "ContinuousBackup.status": ".lag",
    "Backups.at Backups.list": "backups",
    "Backups.verify": "verify_backups",
    "Backups.remove": "remove_backups",
    "Store.restore Store.restore_with Backups.restore RestorePoint.newest": "restore",
    "RestorePoint.sequence RestorePoint.time": "restore.at",
    "RestorePoint.in_backup": "restore.number",
}


def calls_in(source: str, hidden_types: set[str]) -> Iterator[str]:
    """The public functions of a file, as `Type.name`. An asynchronous type counts as its blocking twin."""
    owner = "crate"
    is_hidden = is_owner_hidden = is_trait = False
    without_long_attributes = re.sub(r"#\[\w+\(\n.*?\)]", "#", source, flags=re.DOTALL)
    for line in without_long_attributes.splitlines():
        text = line.strip()
        if text.startswith(("#", "//")):
            is_hidden |= text == "#[doc(hidden)]"
            continue
        if re.match(r"(impl|pub trait)\b", text):
            while re.search("<[^<>]*>", text):
                text = re.sub("<[^<>]*>", "", text)
            is_trait = text.startswith("pub trait")
            owner = text.removeprefix("pub ").split()[1].removeprefix("Async")
            # The macro `buffered` defines the writes of a transaction.
            if owner == "$type" and "macro_rules! buffered" in source:
                owner = "Transaction"
            is_owner_hidden = is_hidden or owner in hidden_types
        elif line in ("}", ");"):
            owner = "crate"
            is_owner_hidden = is_trait = False
        function = re.match(r"(pub )?(?:const |async )*fn (\w+)", text)
        if function and (function[1] or is_trait) and not is_hidden and not is_owner_hidden:
            yield f"{owner}.{function[2]}"
        is_hidden = False


def rust_calls() -> set[str]:
    sources = [path.read_text(encoding="utf-8") for path in SOURCES.rglob("*.rs")]
    hidden_types = set(re.findall(r"#\[doc\(hidden\)]\n(?:#.*\n)*pub (?:struct|enum) (\w+)", "".join(sources)))
    batch = {call for call in calls_in(BATCH.read_text(encoding="utf-8"), set()) if call.startswith("Batch.")}
    return batch | {call for source in sources for call in calls_in(source, hidden_types)}


def matches(call: str, patterns: str) -> bool:
    return any(fnmatchcase(call, pattern) for pattern in patterns.split())


def is_in_python(call: str) -> bool:
    owner, name = call.split(".")
    path = next((path for patterns, path in SPELLINGS.items() if matches(call, patterns)), f".{name}")
    if path.startswith("."):
        path = OWNERS.get(owner, owner) + path
    found: object = pentad
    for part in path.split("."):
        found = (
            inspect.signature(found).parameters.get(part) if inspect.isroutine(found) else getattr(found, part, None)
        )
    return found is not None


def missing(calls: set[str]) -> list[str]:
    return sorted(call for call in calls if not is_in_python(call) and not matches(call, " ".join(EXCEPTIONS)))


def test_python_has_every_call_of_rust() -> None:
    assert missing(rust_calls()) == []


def test_the_lists_name_only_calls_that_exist() -> None:
    calls = rust_calls()
    patterns = " ".join([*EXCEPTIONS, *SPELLINGS]).split()
    assert [pattern for pattern in patterns if not any(matches(call, pattern) for call in calls)] == []


def test_a_new_call_is_noticed() -> None:
    source = "impl<T: A<B>> AsyncStore<T> {\n    pub async fn fly() {}\n}\nimpl Options {\n    pub fn wings() {}\n}"
    assert missing(set(calls_in(source, set()))) == ["Options.wings", "Store.fly"]
