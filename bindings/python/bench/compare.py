"""Runs the same work on Pentad and on other stores for Python, and prints a table.

    python bench/compare.py

Each store gets the same random keys of 16 bytes with values of 100 bytes, in a new directory. The stores take turns,
and the best of several passes counts. A store whose package is not installed is named and left out.
"""

from __future__ import annotations

import argparse
import random
import tempfile
import time
from collections.abc import Callable
from pathlib import Path

from stores import STORES, Row, Store

BATCH = 1000
SINGLE_PUTS = 300
RANGES = 2000
RANGE_ROWS = 100


def per_second(count: int, work: Callable[[], object]) -> float:
    """How many of `count` are done per second."""
    begun = time.perf_counter()
    work()
    return count / (time.perf_counter() - begun)


def measure(store: Store, rows: list[Row], dice: random.Random) -> dict[str, float]:
    """Does all work once; rows, gets or puts per second."""
    keys = [key for key, _ in rows]
    asked = dice.choices(keys, k=len(keys))
    starts = dice.sample(keys, RANGES)
    single = [(dice.randbytes(16), bytes(100)) for _ in range(SINGLE_PUTS)]

    def load() -> None:
        for start in range(0, len(rows), BATCH):
            store.write(rows[start : start + BATCH])

    def get() -> None:
        for key in asked:
            if store.get(key) is None:
                raise KeyError(key)

    def scan() -> None:
        count = sum(1 for _ in store.rows_from(b"", None))
        if count != len(rows):
            raise RuntimeError(f"{count} rows instead of {len(rows)}")

    def read_ranges() -> None:
        for start in starts:
            for _ in store.rows_from(start, RANGE_ROWS):
                pass

    def put() -> None:
        for row in single:
            store.write([row])

    return {
        f"load, {BATCH:,} rows per commit": per_second(len(rows), load),
        "random get": per_second(len(rows), get),
        "whole scan, rows": per_second(len(rows), scan),
        f"ranges of {RANGE_ROWS} rows": per_second(RANGES, read_ranges),
        "durable put, one after the other": per_second(SINGLE_PUTS, put),
    }


def main() -> None:
    """Reads the command line, measures, and prints the table."""
    parser = argparse.ArgumentParser(description="Compares stores for Python.")
    parser.add_argument("--rows", type=int, default=200_000)
    parser.add_argument("--passes", type=int, default=3)
    parser.add_argument("--dir", type=Path, help="where the stores are made [default: the system's directory]")
    arguments = parser.parse_args()

    best: dict[str, dict[str, float]] = {}
    left_out: dict[str, str] = {}
    for number in range(arguments.passes):
        rows = [(key := random.Random(at).randbytes(16), key * 6 + key[:4]) for at in range(arguments.rows)]
        for name, opened in STORES.items():
            with tempfile.TemporaryDirectory(dir=arguments.dir) as place:
                try:
                    store = opened(Path(place) / "store")
                except ImportError as error:
                    left_out[name] = str(error)
                    continue
                found = measure(store, rows, random.Random(number))
                store.close()
            earlier = best.setdefault(name, found)
            best[name] = {work: max(speed, earlier[work]) for work, speed in found.items()}

    print(f"{arguments.rows:,} rows, the best of {arguments.passes} passes, each a second:\n")
    print("| work | " + " | ".join(best) + " |")
    print("| --- |" + " ---: |" * len(best))
    for work in best["pentad"]:
        print(f"| {work} | " + " | ".join(f"{speeds[work]:,.0f}" for speeds in best.values()) + " |")
    for name, reason in left_out.items():
        print(f"\n{name} was left out: {reason}")


if __name__ == "__main__":
    main()
