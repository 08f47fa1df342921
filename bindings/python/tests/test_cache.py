"""`Cache`: its types, its files, and its threads and processes."""

import json
import math
import multiprocessing
import pickle
import random
import shutil
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from fractions import Fraction
from http import HTTPStatus
from pathlib import Path
from types import SimpleNamespace

import pytest

import pentad
from conftest import disk_bytes, until
from pentad._pentad import _decode

SAMPLE = [None, True, False, -65, 2**64, 1.5, "é", b"x", (), {1: 2}]
SAMPLE_BYTES = b"[NTFi\x81\x01I\x130x10000000000000000f\0\0\0\0\0\0\xf8?s\x02\xc3\xa9b\x01x(.{i\x02i\x04.."


def test_the_bytes_on_the_disk_stay_the_same(tmp_path: Path) -> None:
    with pentad.Cache(tmp_path) as cache:
        cache["k"] = SAMPLE
    # An open without `shared` also shows that the cache has released its files.
    with pentad.open(tmp_path / "cache.pentad") as db:
        assert db == {b"s\x01k": SAMPLE_BYTES}
        db[b"s\x01k"] = pickle.dumps(SAMPLE)
    with cache, pytest.raises(pentad.WrongTypeError, match="not written by"):
        cache.get("k")


def test_malformed_bytes_raise_one_error() -> None:
    for data in [b"[" * 100_000, b"{[.N.", *(SAMPLE_BYTES[:end] for end in range(len(SAMPLE_BYTES)))]:
        with pytest.raises(pentad.WrongTypeError):
            _decode(data, None)
    dice = random.Random(1)
    for _ in range(5000):
        with suppress(pentad.WrongTypeError):
            _decode(bytes(dice.randrange(256) if dice.random() < 0.05 else byte for byte in SAMPLE_BYTES), None)


def test_other_types_are_refused_by_name(tmp_path: Path) -> None:
    with pentad.Cache(tmp_path) as cache:
        for other in [Fraction(1), range(1), HTTPStatus.OK, bytearray()]:
            with pytest.raises(TypeError, match=f"a value .*{type(other).__name__};"):
                cache["k"] = {"deep": [other]}
            with pytest.raises(TypeError, match=f"a key .*{type(other).__name__};"):
                cache[other] = 1
        endless: list[object] = []
        endless.append(endless)
        with pytest.raises(ValueError, match="contains itself"):
            cache["k"] = endless
        assert len(cache) == 0


def test_a_codec_converts_values_and_foreign_keys(tmp_path: Path) -> None:
    third = Fraction(1, 3)
    with pentad.Cache(tmp_path, codec=SimpleNamespace(dumps=str, loads=Fraction)) as cache:
        cache["a"] = cache["b", third] = third
        assert cache.incr("a") == cache["a"] == third + 1
        with pytest.raises(pentad.WrongTypeError, match="codec"):
            pentad.Cache(tmp_path).pop("a")
        assert list(cache) == ["a", ("b", third)]


def test_a_tag_needs_no_readable_value(tmp_path: Path) -> None:
    with pentad.Cache(tmp_path, codec=json) as cache:
        cache.memoize("f", tag="t")(abs)(-1)
        assert cache.get(("f", -1, None), expire_time=True, tag=True) == (1, None, "t")
        assert list(cache._connection.open().store.values()) == [b"x(s\x06tagged(s\x01tcs\x011.."]
        assert pentad.Cache(tmp_path).evict("t") == 1


def test_a_tagged_value_is_readable_or_refused(tmp_path: Path) -> None:
    deepest = json.loads("[" * 198 + "]" * 198)
    with pentad.Cache(tmp_path) as cache:
        cache.set("k", deepest, tag="t")
        with pytest.raises(ValueError, match="levels"):
            cache.set("k", [deepest], tag="t")
        assert cache["k"] == deepest


def test_a_counter_keeps_its_deadline(tmp_path: Path) -> None:
    with pentad.Cache(tmp_path) as cache:
        cache.set("n", 0, expire=3600)
        _, deadline = cache.get("n", expire_time=True)
        for _ in range(10):
            cache.incr("n")
        assert cache.get("n", expire_time=True) == (10, deadline)
        assert cache.touch("n", math.inf)
        assert cache.touch("n", 0.01)
        until("the key expires", lambda: "n" not in cache)


def test_a_missing_directory_is_created_again(tmp_path: Path) -> None:
    directory = tmp_path / "a" / "b"
    with pentad.Cache(directory) as cache:
        cache["old"] = 1
        pickled = pickle.dumps(cache)
        shutil.rmtree(tmp_path / "a")
        assert list(pentad.Cache(directory)) == []
    shutil.rmtree(tmp_path / "a")
    pickle.loads(pickled)["new"] = 2
    assert list(cache) == ["new"]


def test_a_cache_in_use_follows_a_removal(tmp_path: Path) -> None:
    """It went on reading the removed files, and its writes failed for ever."""
    directory = tmp_path / "cache"
    with pentad.Cache(directory, size_limit=1 << 20) as cache:
        cache["k"] = "old"
        directory.rename(tmp_path / "removed")
        until("the old entry is gone", lambda: cache.get("k") is None)
        cache["k"] = "new"
        with pentad.Cache(directory) as other:
            assert (other["k"], other.size_limit) == ("new", 1 << 20)


@pytest.mark.filterwarnings("ignore:.*fork:DeprecationWarning")
def test_a_call_that_fails_after_a_removal_is_repeated(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("pentad._caching.connection._CHECK_SECONDS", math.inf)
    with pentad.Cache(tmp_path / "cache", durability="disk") as cache:
        cache["n"] = 10
        (tmp_path / "cache").rename(tmp_path / "removed")
        shutil.rmtree(tmp_path / "removed")
        child = multiprocessing.get_context("fork").Process(target=cache.incr, args=["n"], daemon=True)
        child.start()
        child.join(120)
        assert child.exitcode == 0
        until("a write reaches the new store", lambda: cache.incr("n") == 2)


def test_a_codec_merges_no_keys_of_different_types(tmp_path: Path) -> None:
    with pentad.Cache(tmp_path, codec=SimpleNamespace(dumps=str, loads=Fraction)) as cache:
        cache[Fraction(1, 3)] = 1
        with pytest.raises(TypeError, match="Path, because the codec reads it back as Fraction"):
            cache.get(Path("1/3"))


def test_only_a_durable_cache_waits_for_the_disk(tmp_path: Path) -> None:
    def syncs(cache: pentad.Cache) -> int:
        for number in range(50):
            cache[number] = number
        return cache._connection.open().store.stats()["syncs"]

    assert syncs(pentad.Cache(tmp_path / "a")) < 50 <= syncs(pentad.Cache(tmp_path / "b", durability="disk"))


@pytest.mark.parametrize("is_unpickled", [False, True])
def test_the_files_keep_to_the_limit(tmp_path: Path, is_unpickled: bool) -> None:
    """A worker that took over a bounded store used to write segments of 64 MiB."""
    limit = 16 << 20
    cache = pentad.Cache(tmp_path, size_limit=limit)
    if is_unpickled:
        cache = pickle.loads(pickle.dumps(cache))
    for number in range(400):
        cache[number] = bytes(100_000)
        if number == 70:
            assert cache._connection.open().store.stats()["segments"] >= 4
    assert 399 in cache
    assert 0 not in cache
    until("the files shrink", lambda: disk_bytes(tmp_path) <= limit)
    assert len(cache) * 100_000 >= limit * 0.75
    assert cache.clear() > 60
    assert cache._connection.open().store.stats()["disk_bytes"] < limit / 4


@pytest.mark.parametrize(("key_bytes", "value_bytes", "expire"), [(4, 20, None), (4, 100, 3600), (64, 8, None)])
def test_the_files_of_small_entries_keep_to_the_limit(
    tmp_path: Path, key_bytes: int, value_bytes: int, expire: int | None
) -> None:
    """Their index took the files to one and a half times the limit."""
    limit = 2 << 20
    keys = random.Random(1)
    with pentad.Cache(tmp_path, size_limit=limit) as cache:
        for _ in range(limit // (key_bytes + value_bytes + 12)):
            cache.set(keys.randbytes(key_bytes), bytes(value_bytes), expire)
        until("the files shrink", lambda: disk_bytes(tmp_path) <= limit)
        overhead = key_bytes + (67 if expire else 27)
        assert cache.volume() + len(cache) * overhead >= limit * 0.75


def test_a_job_within_the_limit_finds_all_its_entries_again(tmp_path: Path) -> None:
    """The entries got only half of the limit, so the second run evicted each one before it was read."""
    with pentad.Cache(tmp_path, size_limit=4_000_000) as cache:
        for number in range(30):
            cache[number] = bytes(100_000)
    assert [file.name for file in tmp_path.iterdir()] == ["cache.pentad"]
    with pentad.Cache(tmp_path) as cache:
        assert (len(cache), cache.size_limit) == (30, 4_000_000)
        before = cache.volume()
        del cache[0]
        assert cache.volume() <= before - 100_000


def compete(cache: pentad.Cache) -> int:
    """Counts the races that this worker wins."""
    wins = 0
    for number in range(50):
        cache.incr("count")
        if number % 10 == 0:
            with cache.transact():
                cache["blocks"] = cache.get("blocks", 0) + 1
        wins += cache.add(("lock", number), True) + cache.pop(("job", number), 0)
    assert cache.set("huge", "x" * cache.size_limit)
    cache.close()
    return wins


@pytest.mark.filterwarnings("ignore:.*fork:DeprecationWarning")
@pytest.mark.parametrize("method", ["threads", "fork", "spawn"])
def test_each_race_has_one_winner(tmp_path: Path, method: str) -> None:
    with pentad.Cache(tmp_path, size_limit=1 << 20, codec=json) as cache:
        for number in range(50):
            cache["job", number] = 1
        with ThreadPoolExecutor(3) if method == "threads" else multiprocessing.get_context(method).Pool(3) as pool:
            assert sum(pool.map(compete, [cache] * 6)) == 100
        assert (cache["count"], cache["blocks"]) == (300, 30)


@pytest.mark.filterwarnings("ignore:.*fork:DeprecationWarning")
def test_children_go_on_after_their_parent_has_closed(tmp_path: Path) -> None:
    with pentad.Cache(tmp_path, size_limit=1 << 20) as cache:
        children = [multiprocessing.get_context("fork").Process(target=compete, args=[cache]) for _ in range(3)]
        for child in children:
            child.start()
    for child in children:
        child.join(120)
        assert child.exitcode == 0
    assert cache["count"] == 150
    assert pickle.loads(pickle.dumps(cache)).clear() == 52


def test_a_closed_cache_brings_no_old_limit_back(tmp_path: Path) -> None:
    pentad.Cache(tmp_path, size_limit=1 << 20).close()
    with pentad.Cache(tmp_path) as cache:
        cache.close()
        pentad.Cache(tmp_path, size_limit=8 << 20)["large"] = bytes(2 << 20)
        cache["k"] = 1
        assert (list(cache), cache.size_limit) == (["large", "k"], 8 << 20)


def test_a_failed_pop_in_a_block_keeps_the_entry(tmp_path: Path) -> None:
    with pentad.Cache(tmp_path) as cache:
        pentad.Cache(tmp_path, codec=json)["k"] = 1
        with cache.transact(), pytest.raises(pentad.WrongTypeError):
            cache.pop("k")
        assert "k" in cache


def test_a_refused_limit_changes_nothing(tmp_path: Path) -> None:
    with pentad.Cache(tmp_path) as cache:
        with pytest.raises(ValueError, match="size_limit"):
            cache.size_limit = -1
        with cache.transact(), pytest.raises(RuntimeError, match="size_limit"):
            cache.size_limit = 1 << 20
        assert cache.size_limit == 1 << 30
