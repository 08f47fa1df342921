"""Draws blocks, an `Index`, tags, changed classes and a tight disk together, and compares the answers with diskcache.

`PENTAD_CACHE_SEEDS=100` runs more seeds.
"""

import gc
import os
import random
import subprocess
import sys
import weakref
from collections.abc import Callable
from contextlib import ExitStack, suppress
from dataclasses import make_dataclass
from operator import methodcaller
from pathlib import Path
from typing import Any

import diskcache
import pytest

import pentad
from pentad._caching.order import Order
from test_cache_answers import answer, random_call

KEYS = ["a", "b", "z", 1, 2, None, (1, 2), "k" * 600]
DISK_BYTES = 12 << 20
SEEDS = int(os.environ.get("PENTAD_CACHE_SEEDS", "2"))


def random_index_call(dice: random.Random, key: object) -> Callable[[Any], object]:
    calls: list[Callable[[Any], object]] = [
        methodcaller(dice.choice(["__setitem__", "setdefault"]), key, dice.random()),
        methodcaller(dice.choice(["get", "pop", "__delitem__", "__contains__"]), key),
        methodcaller("popitem", last=dice.choice([False, True])),
        lambda index: (list(index.items()), list(reversed(index)), len(index)),
    ]
    return dice.choices(calls, weights=[6, 3, 1, 2])[0]


def run(seed: int, disk: Path, elsewhere: Path) -> None:
    """An index and an evicting cache share a small disk. The cache gets twice its size in long values."""
    dice = random.Random(seed)
    old_class = make_dataclass("Query", ["text"], frozen=True)
    new_class = make_dataclass("Query", ["text", "page"], frozen=True)
    index = pentad.Index(disk / "index", types=[new_class])
    their_index = diskcache.Index.fromcache(diskcache.Cache(elsewhere, sqlite_synchronous=0, eviction_policy="none"))
    cache = pentad.Cache(disk / "cache", size_limit=DISK_BYTES * 3 // 4, types=[new_class])
    old_program = pentad.Cache(disk / "cache", types=[old_class])
    written: dict[object, tuple[bytes, str]] = {}
    for step in range(120):
        with suppress(InterruptedError), ExitStack() as blocks:
            is_block = dice.random() < 0.5
            if is_block:
                for user in index, their_index, cache:
                    blocks.enter_context(user.transact())
            for _ in range(6):
                key = dice.choice(KEYS)
                if dice.random() < 0.6:
                    call = random_index_call(dice, key)
                    assert answer(call, index) == answer(call, their_index), (seed, step, call)  # type: ignore[arg-type]
                elif "close" not in repr(call := random_call(dice, key)) or not is_block:
                    assert answer(call, index.cache) == answer(call, their_index.cache), (seed, step, call)
                    their_index.cache.expire()
            key = new_class(dice.randrange(200), 0)
            entry = dice.randbytes(dice.randrange(400_000)), dice.choice("xyz")
            cache.set(key, entry[0], tag=entry[1])
            old_program.set(old_class(step), step, tag="old")
            if is_block and dice.random() < 0.3:
                raise InterruptedError
            written[key] = entry
        assert repr(list(index.items())) == repr(list(their_index.items())), (seed, step)
        if dice.random() < 0.05:
            cache.evict(tag := dice.choice("xyz"))
            written = {key: entry for key, entry in written.items() if entry[1] != tag}
        # The cache may forget, but it has no wrong entry.
        for key in cache:
            assert cache.get(key, tag=True) == written[key], (seed, step)
    assert cache.evict("old") > 0


def fill_and_drain(disk: Path) -> None:
    index = pentad.Index(disk / "queue")
    with pytest.raises(pentad.DiskFullError):
        index.update((number, os.urandom(50_000)) for number in range(DISK_BYTES))
    assert index.popitem(last=False)[0] == 0
    del index[1]
    with index.transact():
        assert index.popitem(last=False)[0] == 2
    assert next(iter(index)) == 3
    index.clear()
    index["new"] = 1
    assert list(index) == ["new"]


def run_on_a_small_disk(tmp_path: Path, *arguments: object) -> None:
    disk = tmp_path / "disk"
    disk.mkdir(exist_ok=True)
    mount = f'mount -t tmpfs -o size={DISK_BYTES} tmpfs "$0" && exec "$@"'
    in_namespace = ["unshare", "--map-root-user", "--mount", "sh", "-c", mount, str(disk)]
    if sys.platform != "linux" or subprocess.run([*in_namespace, "true"], check=False).returncode != 0:
        pytest.skip("no tmpfs can be mounted here")
    line = [*in_namespace, sys.executable, __file__, str(disk), *map(str, arguments)]
    done = subprocess.run(line, capture_output=True, text=True, check=False, timeout=600)
    assert done.returncode == 0, done.stderr[-3000:]


def test_all_features_together_on_a_tight_disk(tmp_path: Path) -> None:
    for seed in range(SEEDS):
        run_on_a_small_disk(tmp_path, seed, tmp_path / str(seed))


def test_an_index_that_has_filled_its_disk_can_be_drained(tmp_path: Path) -> None:
    run_on_a_small_disk(tmp_path, "drain")


def test_an_index_finds_its_ends_without_a_listing(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """`popitem` and each iteration listed all keys, and the keys of one block came back sorted."""
    keys = list(range(1000, 0, -1))
    index = pentad.Index(tmp_path)
    monkeypatch.delattr(Order, "repair")
    monkeypatch.delattr("pentad._cache.creations")
    with index.transact():
        index.update(dict.fromkeys(keys))
        assert next(reversed(index)) == 1
    index.cache.close()
    index.cache.stats()
    assert (index[7], index.popitem(), index.popitem(last=False)) == (None, (1, None), (1000, None))
    for key in index:
        index[key] = index.pop(key)
    assert list(pentad.Index(tmp_path)) == keys[1:-1]
    index.clear()
    index["again"] = 1
    assert list(index) == ["again"]


def test_an_index_follows_the_writes_of_a_plain_cache(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("pentad._caching.order._REPAIRS_MAX", 3)
    with pentad.Cache(tmp_path, eviction_policy="none") as plain:
        for key in "cab":
            plain[key] = 0
        with plain.transact():
            plain["x"] = 0
            index = pentad.Index(tmp_path, {"z": 0, "y": 0})
            assert "".join(index) == "cabxzy"
        del plain["a"]
        plain["a"] = 1
        index["d"] = 1
        assert "".join(index) == "cbxzyad"
        assert len(plain) == len(list(plain)) == 7


def test_an_index_counts_once_in_a_block(tmp_path: Path) -> None:
    index = pentad.Index(tmp_path, {"old": 0})
    model = {"old": 0}
    dice = random.Random(0)
    with index.transact():
        for step in range(300):
            key = dice.choice(["old", *range(8)])
            for mapping in index, model:
                if step % 100 == 99:
                    mapping.clear()
                elif step % 3:
                    mapping[key] = step
                else:
                    mapping.pop(key, None)
            assert len(index) == len(model)


def test_an_index_refuses_a_directory_in_which_a_cache_evicts(tmp_path: Path) -> None:
    with pentad.Cache(tmp_path, size_limit=2**21), pytest.raises(pentad.LockedError, match="would evict"):
        pentad.Index(tmp_path)
    assert not pentad.Index(tmp_path)


def test_a_closed_index_releases_its_store_without_the_garbage_collector(tmp_path: Path) -> None:
    gc.disable()
    try:
        index = pentad.Index(tmp_path, {1: 1})
        store = weakref.ref(index.cache._connection.open().store)
        index.cache.close()
        assert store() is None
    finally:
        gc.enable()


if __name__ == "__main__":
    if sys.argv[2] == "drain":
        fill_and_drain(Path(sys.argv[1]))
    else:
        run(int(sys.argv[2]), Path(sys.argv[1]), Path(sys.argv[3]))
