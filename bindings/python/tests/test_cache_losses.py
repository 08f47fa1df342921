"""F47: each of these programs lost entries or got a wrong answer, and no call failed."""

import asyncio
import pickle
import shutil
from collections.abc import Callable
from dataclasses import dataclass
from pathlib import Path

import pytest

import pentad

SMALL = 2 << 20
ENTRIES = {number: bytes([number]) * 100_000 for number in range(40)}


@dataclass(frozen=True)
class Account:
    """A key that needs `types=`."""

    number: int


def fill(cache: pentad.Cache) -> None:
    for key, value in ENTRIES.items():
        cache[key] = value


def test_f47_other_tasks_are_no_part_of_a_block(tmp_path: Path) -> None:
    """They read its uncommitted writes, and their own writes vanished with it."""
    cache = pentad.Cache(tmp_path)
    cache["k"] = "old"

    async def other() -> None:
        assert (cache["k"], "new" in cache, list(cache)) == ("old", False, ["k"])
        writes: list[Callable[[], object]] = [lambda: cache.set("b", 1), lambda: cache.incr("b"), cache.clear]
        for write in *writes, cache.transact().__enter__:
            with pytest.raises(RuntimeError, match="to_thread"):
                write()

    async def main() -> None:
        task = asyncio.create_task(other())
        with cache.transact():
            cache["k"] = cache["new"] = "new"
            await task

    asyncio.run(main())
    assert {key: cache[key] for key in cache} == {"k": "new", "new": "new"}


def test_a_task_is_part_of_the_block_that_starts_it(tmp_path: Path) -> None:
    cache = pentad.Cache(tmp_path)

    async def count() -> None:
        cache.incr("n")

    async def main() -> None:
        with cache.transact():
            await asyncio.gather(count(), count())

    asyncio.run(main())
    with cache.transact():
        asyncio.run(main())
        assert cache["n"] == 4


def test_f47_a_cache_evicts_nothing_from_an_index(tmp_path: Path) -> None:
    earlier = pentad.Cache(tmp_path, size_limit=SMALL)
    earlier.close()
    pentad.Index(tmp_path, ENTRIES).cache.close()
    for cache in earlier, pentad.Cache(tmp_path, size_limit=SMALL):
        with cache:
            cache.size_limit = SMALL // 2
            cache.incr("writes")
    assert pentad.Index(tmp_path) == ENTRIES | {"writes": 2}


def test_f47_a_cache_keeps_the_damaged_store_of_an_index(tmp_path: Path) -> None:
    pentad.Index(tmp_path, {"k": 1}).cache.close()
    identity = tmp_path / "cache.pentad" / "identity"
    identity.rename(tmp_path / "saved")
    with pytest.raises((pentad.DamagedError, pentad.NotAStoreError), match="To save the entries"):
        pentad.Cache(tmp_path)
    (tmp_path / "saved").rename(identity)
    assert pentad.Index(tmp_path) == {"k": 1}


def test_f47_a_cache_without_eviction_refuses_to_join_one_that_evicts(tmp_path: Path) -> None:
    closed = pentad.Cache(tmp_path, eviction_policy="none")
    closed.close()
    with pentad.Cache(tmp_path, size_limit=SMALL), pentad.Cache(tmp_path) as other:
        uses: list[Callable[[], object]] = [
            lambda: pentad.Cache(tmp_path, eviction_policy="none"),
            lambda: closed.set("k", 1),
            lambda: setattr(other, "size_limit", float("inf")),
            lambda: pentad.Index(tmp_path),
        ]
        for use in uses:
            with pytest.raises(pentad.LockedError, match="would evict"):
                use()
        assert (other.add("k", 1), other.size_limit) == (True, SMALL)
    assert pentad.Cache(tmp_path).size_limit == SMALL


def test_f47_a_later_limit_evicts_nothing_from_an_open_cache_without_eviction(tmp_path: Path) -> None:
    """The cache with the limit began to evict when it took the lead."""
    first = pentad.Cache(tmp_path, eviction_policy="none")
    limited = pentad.Cache(tmp_path, size_limit=SMALL)
    # Another durability takes a store of its own, as another process does.
    second = pentad.Cache(tmp_path, eviction_policy="none", durability="disk")
    first.close()
    limited[0] = 0
    fill(second)
    assert len(second) == len(ENTRIES)


def test_f47_size_limit_is_the_limit_that_applies(tmp_path: Path) -> None:
    with pentad.Cache(tmp_path, size_limit=SMALL):
        later = pentad.Cache(tmp_path, size_limit=1 << 30)
        assert later.size_limit == SMALL
        later.size_limit = 1 << 29
        assert later.size_limit == pentad.Cache(tmp_path).size_limit == SMALL
    fill(later)
    assert (len(later), later.size_limit) == (len(ENTRIES), 1 << 29)


def test_f47_an_index_leaves_out_no_key_of_an_unknown_class(tmp_path: Path) -> None:
    entries = {Account(1): 1, "plain": 2}
    pentad.Index(tmp_path, entries, types=[Account])
    index = pentad.Index(tmp_path)
    assert index.popitem() == ("plain", 2)
    for use in lambda: dict(index), index.popitem:
        with pytest.raises(pentad.WrongTypeError, match="types="):
            use()
    assert pentad.Index(tmp_path, types=[Account]) == {Account(1): 1}


@pytest.mark.parametrize("is_replaced", [False, True])
def test_f47_an_index_reports_its_removal(tmp_path: Path, monkeypatch: pytest.MonkeyPatch, is_replaced: bool) -> None:
    monkeypatch.setattr("pentad._caching.connection._CHECK_SECONDS", 0)
    directory = tmp_path / "index"
    index = pentad.Index(directory, {"k": 1})
    pickled = pickle.dumps(index)
    shutil.rmtree(directory.rename(tmp_path / "removed"))
    if is_replaced:
        pentad.Index(directory)
    for use in lambda: index.get("k"), lambda: index.update(new=1), lambda: len(pickle.loads(pickled)):
        with pytest.raises(pentad.StoreNotFoundError, match="new Index"):
            use()
    assert directory.exists() == is_replaced
    assert not pentad.Index(directory)


def test_f47_add_reports_that_a_value_exceeds_the_cache(tmp_path: Path) -> None:
    with pentad.Cache(tmp_path, size_limit=SMALL) as cache:
        assert not cache.add("k", bytes(2 * SMALL))
        assert cache.add("k", 1)
