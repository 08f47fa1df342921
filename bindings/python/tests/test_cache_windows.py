"""The branches of a cache for Windows, where a store has one writer. They run on every system."""

import copy
from pathlib import Path
from types import SimpleNamespace
from unittest.mock import Mock

import pytest

import pentad


@pytest.fixture(autouse=True)
def _as_on_windows(monkeypatch: pytest.MonkeyPatch) -> None:
    for module in "connection", "recovery":
        monkeypatch.setattr(f"pentad._caching.{module}.sys", SimpleNamespace(platform="win32"))
    monkeypatch.delattr("pentad._caching.recovery.fcntl", raising=False)


@pytest.mark.parametrize("limit", [None, 1 << 30])
def test_a_process_opens_a_cache_twice(tmp_path: Path, limit: int | None) -> None:
    """The second open waited for the lock of the first."""
    with pentad.Cache(tmp_path, size_limit=1_000_004) as cache:
        pentad.Cache(tmp_path, 0, size_limit=limit)["k"] = 1
        assert cache["k"] == 1


def test_a_second_open_never_gets_less_durability(tmp_path: Path) -> None:
    with pentad.Cache(tmp_path, durability="disk"):
        pentad.Cache(tmp_path, 0)["k"] = 1
    with pentad.Cache(tmp_path), pytest.raises(pentad.LockedError, match="with durability='os'"):
        pentad.Cache(tmp_path, 0, durability="disk")


def test_a_copy_writes(tmp_path: Path) -> None:
    with pentad.Cache(tmp_path, 0) as cache:
        copy.deepcopy(cache)["k"] = 1
        assert cache["k"] == 1


def test_an_open_removes_no_directory(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """There, `rmdir` also removes the link to a directory that has files."""
    monkeypatch.setattr(Path, "rmdir", Mock(side_effect=AssertionError))
    pentad.Cache(tmp_path).close()


def test_an_unusable_store_is_replaced(tmp_path: Path) -> None:
    pentad.Cache(tmp_path)["k"] = 1
    (tmp_path / "cache.pentad" / "identity").unlink()
    with pytest.warns(RuntimeWarning, match="starts empty"):
        assert pentad.Cache(tmp_path).add("k", 2)
