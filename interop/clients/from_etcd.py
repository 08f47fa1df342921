"""Copies the keys of etcd that have no lease to Pentad. Needs the commands etcdctl and pentad."""

import argparse
import base64
import json
import os
import subprocess
import sys
from collections.abc import Iterator
from typing import Any

PAGE_KEYS = 500
ARGUMENT_BYTES_MAX = 32_000
TIMEOUT_SECONDS = 600

Row = dict[str, Any]


class CommandError(Exception):
    """A command has failed, with this message."""


def run(command: list[str], given: str = "") -> str:
    """Returns the output of a command."""
    variables = {**os.environ, "ETCDCTL_API": "3"}
    ran = subprocess.run(command, input=given.encode(), capture_output=True, env=variables, timeout=TIMEOUT_SECONDS)
    if ran.returncode != 0:
        raise CommandError(f"{command[0]}: {ran.stderr.decode(errors='replace').strip()}")
    return ran.stdout.decode(errors="replace")


def key_of(row: Row) -> bytes:
    """Decodes the key."""
    return base64.b64decode(row["key"])


def pages(etcdctl: list[str]) -> Iterator[list[Row]]:
    """Yields all rows of one revision."""
    last = b""
    revision = 0
    limit = PAGE_KEYS
    while True:
        # An argument is short and has no NUL, so a page can begin with rows of the earlier ones.
        start = os.fsdecode(last.partition(b"\0")[0][:ARGUMENT_BYTES_MAX])
        options = ["--from-key", f"--limit={limit}", f"--rev={revision}", "--write-out=json"]
        page = json.loads(run([*etcdctl, "get", *options, "--", start]))
        revision = revision or page["header"]["revision"]
        rows = [row for row in page.get("kvs", []) if key_of(row) > last]
        yield rows
        if not page.get("more"):
            return
        limit = limit * 2 if len(rows) <= limit // 2 else PAGE_KEYS
        last = key_of(rows[-1]) if rows else last


def leave(row: Row, reason: object) -> None:
    """Names a key that stays behind."""
    print(f"not copied: {key_of(row)[:200]!r}: {reason}", file=sys.stderr)


def copy(pentad: list[str], rows: list[Row]) -> int:
    """Returns the number of copied rows. One bad row fails an import, so the halves are then tried apart."""
    if not rows:
        return 0
    lines = (json.dumps({"key_base64": row["key"], "value_base64": row.get("value", "")}) + "\n" for row in rows)
    try:
        run([*pentad, "import", "--format=jsonl", "-"], "".join(lines))
    except CommandError as error:
        # If the server has failed, this ends the copy.
        run([*pentad, "stats"])
        if len(rows) == 1:
            leave(rows[0], error)
            return 0
        half = len(rows) // 2
        return copy(pentad, rows[:half]) + copy(pentad, rows[half:])
    return len(rows)


def name_the_rest(etcdctl: list[str]) -> None:
    """Names the contents of etcd beside its keys."""
    print("not copied: leases, and the history of revisions", file=sys.stderr)
    for kind in "user", "role":
        try:
            if names := run([*etcdctl, kind, "list"]).splitlines():
                print(f"not copied: {kind}s: {', '.join(map(repr, names))}", file=sys.stderr)
        except CommandError as error:
            print(f"not copied: {kind}s, if there are any; cannot list them: {error}", file=sys.stderr)


def main() -> int:
    """Returns 0 if all keys were copied."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("source", help="the endpoints of etcd, as in 127.0.0.1:2379")
    parser.add_argument("target", help="the endpoints of Pentad, as in 127.0.0.1:7420")
    parser.add_argument("--pentad", default="pentad", help="the path of the command")
    arguments = parser.parse_args()
    # etcdctl refuses a flag beside its variable.
    os.environ.pop("ETCDCTL_ENDPOINTS", None)
    os.environ.setdefault("ETCDCTL_COMMAND_TIMEOUT", "30s")
    etcdctl = ["etcdctl", f"--endpoints={arguments.source}"]
    pentad = [arguments.pentad, f"--endpoints={arguments.target}"]
    found = copied = 0
    try:
        for rows in pages(etcdctl):
            for row in rows:
                if row.get("lease"):
                    leave(row, "it has a lease")
            found += len(rows)
            copied += copy(pentad, [row for row in rows if not row.get("lease")])
        name_the_rest(etcdctl)
    except (CommandError, OSError, subprocess.TimeoutExpired) as error:
        sys.exit(f"stopped after {copied} keys: {error}")
    print(f"{copied} keys copied, {found - copied} not")
    return 0 if copied == found else 1


if __name__ == "__main__":
    sys.exit(main())
