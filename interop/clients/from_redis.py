"""Copies the strings of one Redis database, with their times to live, to a node of Pentad."""

import argparse
import sys
from collections.abc import Callable, Iterable
from dataclasses import dataclass

import redis

PAGE_KEYS = 100
# A longer value travels alone. That bounds the memory, and its refusal affects no other key.
SHORT_BYTES_MAX = 1 << 20
COMMAND_BYTES_MAX = 64 << 20
# The other parts of a SET, beside its key and its value.
OVERHEAD_BYTES = 256
TIMEOUT_SECONDS = 60


@dataclass
class Move:
    """The two servers, and the numbers of keys so far."""

    source: redis.Redis
    target: redis.Redis
    copied: int = 0
    failed: int = 0

    def leave(self, key: bytes, reason: object) -> None:
        """Names a key that stays behind."""
        print(f"not copied: {key[:200]!r}: {reason}", file=sys.stderr)
        self.failed += 1

    def copy_all(self) -> None:
        """Copies the database."""
        cursor = 0
        while True:
            cursor, keys = self.source.scan(cursor, count=PAGE_KEYS)
            self.copy_page([key if isinstance(key, bytes) else key.encode() for key in keys])
            if cursor == 0:
                return

    def copy_page(self, keys: list[bytes]) -> None:
        """Copies those of the keys that hold a string of an allowed length."""
        lengths = self.source.pipeline(transaction=False)
        for key in keys:
            lengths.strlen(key)
        short = []
        for key, length in zip(keys, lengths.execute(raise_on_error=False), strict=True):
            if isinstance(length, Exception):
                self.leave(key, length)
            elif len(key) + length + OVERHEAD_BYTES > COMMAND_BYTES_MAX:
                self.leave(key, f"its value has {length} bytes, and a command has at most 64 MiB")
            elif length > SHORT_BYTES_MAX:
                self.copy([key])
            else:
                short.append(key)
        self.copy(short)

    def copy(self, keys: list[bytes]) -> None:
        """Copies strings with one pipeline for each server."""
        reads = self.source.pipeline()
        for key in keys:
            reads.get(key)
            reads.pttl(key)
        answers = reads.execute(raise_on_error=False)
        writes = self.target.pipeline(transaction=False)
        written = []
        for key, value, left_ms in zip(keys, answers[::2], answers[1::2], strict=True):
            if isinstance(value, Exception):
                self.leave(key, value)
            elif value is not None and left_ms != 0:
                writes.set(key, value, px=left_ms if left_ms > 0 else None)
                written.append(key)
        for key, result in zip(written, writes.execute(raise_on_error=False), strict=True):
            if isinstance(result, Exception):
                self.leave(key, result)
            else:
                self.copied += 1


def name_the_rest(source: redis.Redis) -> None:
    """Names the contents of the server outside the selected database."""
    selected = f"db{source.connection_pool.connection_kwargs.get('db', 0)}"
    listings: dict[str, Callable[[], Iterable[str]]] = {
        "other databases": lambda: (
            f"{name} with {facts['keys']} keys" for name, facts in source.info("keyspace").items() if name != selected
        ),
        "other nodes": lambda: ["the rest of the cluster"] if source.info("cluster").get("cluster_enabled") else [],
        "users": lambda: (repr(user) for user in source.acl_users() if user not in ("default", b"default")),
        "functions": lambda: ["see FUNCTION LIST"] if source.info("memory").get("number_of_functions") else [],
    }
    for kind, listing in listings.items():
        try:
            if names := ", ".join(listing()):
                print(f"not copied: {kind}: {names}", file=sys.stderr)
        except redis.ResponseError as error:
            print(f"not copied: {kind}, if there are any; cannot list them: {error}", file=sys.stderr)


def run_id(source: redis.Redis) -> object:
    """Changes when the server restarts. The client would connect again, and its scan would miss keys."""
    try:
        return source.info("server").get("run_id")
    except redis.ResponseError as error:
        print(f"cannot tell whether the source restarts: {error}", file=sys.stderr)
        return None


def connect(url: str) -> redis.Redis:
    """Returns a client whose calls end in time."""
    return redis.Redis.from_url(url, socket_timeout=TIMEOUT_SECONDS)


def main() -> int:
    """Returns 0 if all keys of the database were copied."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("source", type=connect, help="as in redis://127.0.0.1:6379/0")
    parser.add_argument("target", type=connect, help="the URL of `pentad serve --redis`")
    arguments = parser.parse_args()
    move = Move(arguments.source, arguments.target)
    try:
        first_run = run_id(move.source)
        move.copy_all()
        name_the_rest(move.source)
        if first_run is not None and run_id(move.source) != first_run:
            sys.exit(f"stopped after {move.copied} keys: the source has restarted; repeat the copy")
    except redis.RedisError as error:
        sys.exit(f"stopped after {move.copied} keys: {error}")
    print(f"{move.copied} keys copied, {move.failed} not")
    return 1 if move.failed else 0


if __name__ == "__main__":
    sys.exit(main())
