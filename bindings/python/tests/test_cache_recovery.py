"""After a removal of some of its files, every open of a cache used to fail."""

import errno
import pickle
import shutil
import subprocess
import sys
import zlib
from concurrent.futures import ThreadPoolExecutor
from contextlib import nullcontext
from pathlib import Path
from typing import Any
from unittest.mock import Mock

import pytest

import pentad


@pytest.fixture
def store(tmp_path: Path) -> Path:
    with pentad.Cache(tmp_path) as cache:
        cache["old"] = 1
    return tmp_path / "cache.pentad"


@pytest.mark.parametrize("pattern", ["identity", "*.log", "catalog.*", "[!l]*"])
@pytest.mark.parametrize("is_truncated", [False, True])
def test_an_unusable_store_is_replaced(store: Path, pattern: str, is_truncated: bool) -> None:
    for file in list(store.glob(pattern)):
        file.unlink()
        if is_truncated:
            file.touch()
    others = [store.parent / "notes", store / ".DS_Store"]
    for other in others:
        other.write_text("mine")
    with pytest.raises((pentad.DamagedError, pentad.NotAStoreError)):
        pentad.open(store)
    with pytest.warns(RuntimeWarning, match="starts empty"):
        assert pentad.Cache(store.parent).add("old", 2)
    assert [other.read_text() for other in others] == ["mine", "mine"]
    assert {file.name for file in store.parent.iterdir()} == {"cache.pentad", "notes"}


@pytest.mark.parametrize("damaged", ["*.log", "identity"])
def test_f47_an_index_keeps_a_damaged_store(tmp_path: Path, damaged: str) -> None:
    """One flipped bit made the open delete all entries."""
    index = pentad.Index(tmp_path, {f"account {number}": number for number in range(100)})
    pickled = pickle.dumps(index)
    index.cache.close()
    store = tmp_path / "cache.pentad"
    for checkpoint in store.glob("*.checkpoint"):
        checkpoint.unlink()
    file = min(store.glob(damaged))
    intact = file.read_bytes()
    file.write_bytes(intact.replace(b"account 0", b"`ccount 0", 1).replace(b"IDEN", b"HDEN"))

    # A closed index opens its store again, and so does its copy in a worker.
    for use in lambda: pentad.Index(tmp_path), lambda: len(index), lambda: len(pickle.loads(pickled)):
        with pytest.raises((pentad.DamagedError, pentad.NotAStoreError), match="To save the entries"):
            use()
    file.write_bytes(intact)
    assert list(pentad.Index(tmp_path).values()) == list(range(100))


def test_several_users_replace_a_store_once(store: Path) -> None:
    (store / "identity").unlink()
    with pytest.warns(RuntimeWarning) as warnings, ThreadPoolExecutor(4) as pool:
        counts = sorted(pool.map(lambda _: pentad.Cache(store.parent).incr("n"), range(4)))
    assert (counts, len(warnings)) == ([1, 2, 3, 4], 1)


def test_a_worker_replaces_a_store(store: Path) -> None:
    pickled = pickle.dumps(pentad.Cache(store.parent))
    for file in store.glob("*.log"):
        file.unlink()
    with pytest.warns(RuntimeWarning, match="starts empty"):
        assert pickle.loads(pickled).get("old") is None


@pytest.mark.filterwarnings("ignore:the cache starts empty")
def test_a_user_of_removed_files_blocks_nobody(store: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("pentad._caching.connection._CHECK_SECONDS", 0)
    with pentad.Cache(store.parent) as running:
        for file in store.iterdir():
            file.unlink(missing_ok=True)
        pentad.Cache(store.parent)["new"] = 2
        assert list(running) == ["new"]


def assert_refused(store: Path) -> None:
    before = {file: file.read_bytes() for file in store.iterdir() if file.is_file() and file.name != "head"}
    with pytest.raises(pentad.NotAStoreError, match="empty cache, remove"):
        pentad.Cache(store.parent)
    assert {file: file.read_bytes() for file in before} == before


@pytest.mark.parametrize("offset", [16, 39, 47], ids=["version", "feature for writers", "feature"])
def test_a_newer_store_stays(store: Path, offset: int) -> None:
    identity = bytearray((store / "identity").read_bytes())
    assert identity[124:] == zlib.crc32(identity[:124]).to_bytes(4, "little")
    identity[offset] = 0x80
    identity[124:] = zlib.crc32(identity[:124]).to_bytes(4, "little")
    (store / "identity").write_bytes(identity)
    assert_refused(store)
    (store / "identity").unlink()
    for catalog in store.glob("catalog.?"):
        with catalog.open("r+b") as file:
            file.seek(40)
            file.write(identity)
    assert_refused(store)


@pytest.mark.parametrize("name", ["identity", "notes.log"])
def test_a_foreign_directory_stays(tmp_path: Path, name: str) -> None:
    store = tmp_path / "cache.pentad"
    store.mkdir()
    (store / name).write_text("mine" * 50)
    assert_refused(store)


def test_the_target_of_a_link_stays(store: Path) -> None:
    (store / "identity").unlink()
    store.symlink_to(store.rename(store.with_name("elsewhere")))
    assert_refused(store)


AT_THE_EXIT = """
import atexit, tempfile
atexit.register(lambda: print(user.cache.incr("n")))
import pentad

class User:
    def __del__(self):
        try:
            self.store["k"] = b"v"
        except pentad.ClosedError:
            print("closed")
        self.cache.close()
        with self.cache.transact():
            self.cache.touch("n", 3600)
        self.cache.set("huge", bytes(2 << 20))
        print(self.cache.incr("n"), list(self.cache), self.cache.get("n", expire_time=True)[1] > 0)

user = User()
user.cache = pentad.Cache("cache", size_limit=1 << 20)
user.store = pentad.open("store")
with tempfile.TemporaryDirectory() as directory:
    removed = pentad.Cache(directory)
    removed["k"] = 1
"""


def test_destructors_and_exit_handlers_can_use_a_cache(tmp_path: Path) -> None:
    """The first exception after the end of imports aborted the interpreter."""
    line = [sys.executable, "-c", AT_THE_EXIT]
    ended = subprocess.run(line, cwd=tmp_path, capture_output=True, text=True, timeout=120)
    assert (ended.stderr, ended.stdout, ended.returncode) == ("", "1\nclosed\n2 ['n'] True\n", 0)
    assert pentad.Cache(tmp_path / "cache")["n"] == 2


@pytest.mark.parametrize("is_in_block", [False, True])
def test_a_running_cache_outlives_a_cleaner(tmp_path: Path, is_in_block: bool) -> None:
    """The store kept its identity, so all later writes raised `PoisonedError`."""

    def write() -> None:
        with cache.transact() if is_in_block else nullcontext():
            cache["k"] = "new"

    cache = pentad.Cache(tmp_path, durability="disk")
    other = pentad.Cache(tmp_path, durability="disk")
    cache["old"] = 1
    for file in list(tmp_path.rglob("*.log")):
        file.unlink()
    with pytest.warns(RuntimeWarning, match="starts empty"):
        write()
    write()
    assert list(other) == ["k"]


def test_a_block_outlives_a_removal(tmp_path: Path) -> None:
    with pentad.Cache(tmp_path / "cache", durability="disk") as cache:
        with cache.transact():
            cache["old"] = 1
            shutil.rmtree((tmp_path / "cache").rename(tmp_path / "removed"))
        cache["new"] = 2
        assert list(cache) == ["new"]


def test_a_store_that_is_replaced_during_the_open_is_left(store: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """The cache took the old store for the new one, and read old values for ever."""

    def open_and_replace(path: Path, **options: Any) -> pentad.Store:  # noqa: ANN401
        monkeypatch.setattr("pentad._pentad.open", pentad.open)
        opened = pentad.open(path, **options)
        path.rename(path.with_name("removed"))
        pentad.Cache(path.parent)["old"] = 2
        return opened

    monkeypatch.setattr("pentad._caching.connection._CHECK_SECONDS", 0)
    monkeypatch.setattr("pentad._pentad.open", open_and_replace)
    assert pentad.Cache(store.parent, size_limit=1 << 30)["old"] == 2


def test_a_directory_without_locks_is_repaired(store: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("fcntl.flock", Mock(side_effect=OSError(errno.ENOLCK, "no locks")))
    (store / "identity").unlink()
    with pytest.warns(RuntimeWarning, match="starts empty"):
        assert pentad.Cache(store.parent).add("old", 2)


def test_check_reports_damage_until_a_clear(tmp_path: Path) -> None:
    with pentad.Cache(tmp_path, size_limit=8 << 20) as cache:
        cache["k"] = b"intact" * 300_000
        cache["later"] = bytes(2 << 20)
        assert cache.check() == []
    for file in tmp_path.rglob("0*"):
        file.write_bytes(file.read_bytes().replace(b"intact", b"damage", 1))
    assert {warning.category for warning in cache.check()} == {UserWarning}
    with pytest.raises(ValueError, match="fix=True"):
        cache.check(fix=True)
    cache.clear()
    assert cache.check() == []


LEADER = """
import sys, pentad
cache = pentad.Cache(sys.argv[1])
print(cache.incr("n"), flush=True)
sys.stdin.read()
print(cache.get("n"), cache.incr("n"))
"""


@pytest.mark.parametrize("is_cleared", [False, True])
def test_writes_outlive_the_removal_of_the_socket(store: Path, is_cleared: bool) -> None:
    """Every call that needed a new connection raised `LockedError`, for as long as the leader ran."""
    line = [sys.executable, "-c", LEADER, str(store.parent)]
    with subprocess.Popen(line, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True) as leader:
        assert leader.stdout is not None
        assert leader.stdout.readline() == "1\n"
        with pentad.Cache(store.parent) as cache:
            if is_cleared:
                cache["connected"] = True
            (store / "socket").unlink()
            if is_cleared:
                assert cache.clear() == 3
            assert cache.incr("n", default=1) == 2
            assert leader.communicate()[0] == "2 3\n"
            assert (cache["n"], "old" in cache, cache.check()) == (3, not is_cleared, [])


@pytest.mark.parametrize("is_index", [False, True])
@pytest.mark.parametrize("damaged", [b"damaged value", b"damaged long key"])
def test_a_listing_survives_a_damaged_entry_unless_an_index_would_lose_a_key(
    tmp_path: Path, is_index: bool, damaged: bytes
) -> None:
    def open_cache() -> pentad.Cache:
        return pentad.Index(tmp_path).cache if is_index else pentad.Cache(tmp_path)

    keys = ["a", b"damaged long key" * 100, "b", "c"]
    with open_cache() as cache:
        for key in keys:
            cache.set(key, b"damaged value" if key == "b" else 0, tag="t")
        cache["later"] = bytes(2 << 20)
    for file in tmp_path.rglob("*.log"):
        file.write_bytes(file.read_bytes().replace(damaged, damaged.upper(), 1))
    cache = open_cache()
    for block in nullcontext(), cache.transact():
        # An index leaves out no key.
        is_refused = is_index and damaged == b"damaged long key"
        with pytest.raises(pentad.DamagedError) if is_refused else nullcontext(), block:
            assert {"a", "b", "c", "later"} <= set(cache)
    assert cache.evict("t") == 3


def test_the_folder_of_an_open_cache_can_be_removed(tmp_path: Path) -> None:
    """A compaction created and removed files while `rmtree` was at work."""
    cache = pentad.Cache(tmp_path / "outer" / "inner", size_limit=2 << 20)
    other = pentad.Cache(tmp_path / "outer-too")
    for number in range(100):
        cache[number] = bytes(50_000)
    shutil.rmtree(tmp_path / "outer")
    assert (cache._connection.current, other._connection.current is None) == (None, False)
    assert list(cache) == []


@pytest.mark.skipif(sys.platform == "win32", reason="Windows has no such limit")
def test_two_hundred_caches_open_with_1024_descriptors(tmp_path: Path) -> None:
    program = """
import pentad, resource
resource.setrlimit(resource.RLIMIT_NOFILE, (1024, 1024))
caches = [pentad.Cache(str(number)) for number in range(200)]
for number, cache in enumerate(caches):
    cache["number"] = number
own_files = [open("/dev/null") for _ in range(100)]
assert [cache["number"] for cache in caches] == list(range(200))
"""
    subprocess.run([sys.executable, "-c", program], cwd=tmp_path, check=True, timeout=600)
