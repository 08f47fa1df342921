"""Copies the strings of one Redis database, with their times to live, to a node of Pentad."""

import argparse
import sys

import redis

PAGE_KEYS = 100


def copy_page(source: redis.Redis, target: redis.Redis, keys: list[bytes]) -> tuple[int, int]:
    """Returns the numbers of copied and of failed keys, and names the failed ones."""
    reads = source.pipeline()
    for key in keys:
        reads.get(key)
        reads.pttl(key)
    answers = reads.execute(raise_on_error=False)
    writes, written, failed = target.pipeline(transaction=False), [], []
    for key, value, left_ms in zip(keys, answers[::2], answers[1::2], strict=True):
        if isinstance(value, Exception):
            failed.append((key, value))
        elif value is not None and left_ms != 0:
            writes.set(key, value, px=left_ms if left_ms > 0 else None)
            written.append(key)
    results = zip(written, writes.execute(raise_on_error=False), strict=True)
    refused = [(key, result) for key, result in results if isinstance(result, Exception)]
    for key, error in failed + refused:
        print(f"not copied: {key[:200]!r}: {error}", file=sys.stderr)
    return len(written) - len(refused), len(failed) + len(refused)


def main() -> int:
    """Returns 0 if all keys were copied."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("source", type=redis.Redis.from_url, help="as in redis://127.0.0.1:6379/0")
    parser.add_argument("target", type=redis.Redis.from_url, help="the URL of `pentad serve --redis`")
    arguments = parser.parse_args()
    cursor = copied = failed = 0
    while True:
        try:
            cursor, keys = arguments.source.scan(cursor, count=PAGE_KEYS)
            good, bad = copy_page(arguments.source, arguments.target, keys)
        except redis.RedisError as error:
            print(f"stopped after {copied} keys: {error}", file=sys.stderr)
            return 1
        copied, failed = copied + good, failed + bad
        if cursor == 0:
            print(f"{copied} keys copied, {failed} not")
            return 1 if failed else 0


if __name__ == "__main__":
    sys.exit(main())
