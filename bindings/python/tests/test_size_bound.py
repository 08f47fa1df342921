"""A directory with a size bound refuses or evicts."""

from pathlib import Path

import pytest

import pentad

VALUE = bytes(40_000)


def test_a_store_remembers_its_bound_until_it_is_removed(tmp_path: Path) -> None:
    pentad.open(tmp_path, size_max=100_000).close()
    with pentad.open(tmp_path) as db:
        db["a"] = db["b"] = VALUE
        with pytest.raises(pentad.DiskFullError, match="size bound"):
            db["c"] = VALUE
        stats = db.stats()
        assert 80_000 < stats["size_bytes"] <= stats["size_max"] == 100_000
        del db["a"]
        db["c"] = VALUE
    with pentad.open(tmp_path, size_max=0) as db:
        db["d"] = VALUE
        assert list(db) == [b"b", b"c", b"d"]
        assert "size_max" not in db.stats()


def test_a_cache_evicts_its_oldest_writes(tmp_path: Path) -> None:
    with pentad.open(tmp_path, size_max=100_000, evict=True) as db:
        for key in "abcd":
            db[key] = VALUE
        assert list(db) == [b"c", b"d"]
        assert db.stats()["evicted_entries"] == 2


@pytest.mark.parametrize("size_max", [None, 0, 5])
def test_eviction_needs_a_usable_bound(tmp_path: Path, size_max: int | None) -> None:
    with pytest.raises(pentad.InputError, match="size"):
        pentad.open(tmp_path, size_max=size_max, evict=True)
