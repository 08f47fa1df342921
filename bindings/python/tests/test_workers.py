"""Handles that workers inherit or unpickle, and stores that several processes write."""

import ctypes
import multiprocessing
import os
import pickle
import shutil
import sys
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from multiprocessing.connection import Connection
from multiprocessing.synchronize import Barrier
from pathlib import Path

import pytest

import pentad
from conftest import HAS_BUCKETS

pytestmark = [
    pytest.mark.filterwarnings("ignore:.*fork.*:DeprecationWarning"),
    pytest.mark.skipif(sys.platform == "win32", reason="`shared` needs Unix"),
]
each_method = pytest.mark.parametrize("method", ["fork", "spawn"])


@contextmanager
def workers(method: str, count: int, function: Callable[..., object], *arguments: object) -> Iterator[None]:
    """Runs processes during a block, and expects their success. They inherit or unpickle the arguments."""
    if method == "fork" and sys.platform != "linux":
        pytest.skip("needs Linux for a fork beside threads")
    context = multiprocessing.get_context("fork") if method == "fork" else multiprocessing.get_context("spawn")
    processes = [context.Process(target=function, args=arguments) for _ in range(count)]
    for process in processes:
        process.start()
    try:
        yield
        for process in processes:
            process.join(120)
            assert process.exitcode == 0
    finally:
        for process in processes:
            process.kill()


def in_worker(method: str, function: Callable[..., object], *arguments: object) -> None:
    with workers(method, 1, function, *arguments):
        pass


def unpickled(db: pentad.Store) -> pentad.Store:
    copy: pentad.Store = pickle.loads(pickle.dumps(db))
    return copy


def add_one(transaction: pentad.Transaction) -> int:
    number = int(transaction.get("sum", b"0")) + 1
    transaction["sum"] = b"%d" % number
    return number


def count(db: pentad.Store, start: Barrier) -> None:
    len(db)
    start.wait(120)
    for _ in range(50):
        assert db.transact(add_one) <= int(db["sum"])


@pytest.mark.parametrize(("method", "size"), [("fork", 8), ("spawn", 4)])
def test_transactions_of_all_workers_add_up(tmp_path: Path, method: str, size: int) -> None:
    with pentad.open(tmp_path / "store", shared=True) as db:
        with workers(method, size, count, db, multiprocessing.get_context(method).Barrier(size)):
            pass
        assert int(db["sum"]) == size * 50


@pytest.mark.skipif(sys.platform != "linux", reason="needs Linux for /proc/locks")
def test_the_variable_selects_the_posix_calls(tmp_path: Path) -> None:
    """Only with these calls does the file `head` carry locks."""
    with pentad.open(tmp_path / "store", shared=True):
        head = (tmp_path / "store" / "head").stat()
        name = f" {os.major(head.st_dev):02x}:{os.minor(head.st_dev):02x}:{head.st_ino} "
        assert (name in Path("/proc/locks").read_text()) == ("PENTAD_TEST_POSIX" in os.environ)


def test_a_handle_survives_a_fork_without_the_hooks_of_the_interpreter(tmp_path: Path) -> None:
    """Every call once failed in the workers of uWSGI, which forks from C."""
    with pentad.open(tmp_path / "store", shared=True) as db:
        # Such a fork needs an interpreter without other threads.
        in_worker("spawn", increment_around_a_fork_from_c, db)
        assert db["visits"] == b"2"


def increment_around_a_fork_from_c(db: pentad.Store) -> None:
    db.increment("visits")
    if worker := ctypes.PyDLL(None).fork():
        os.waitpid(worker, 0)
        return
    try:
        db.increment("visits")
    finally:
        os._exit(0)


def open_first(path: Path, parent: Connection) -> None:
    db = pentad.open(path, shared=True)
    parent.send(db)
    while True:
        parent.send(db.increment("first"))


def test_a_kill_of_the_first_process_loses_nothing(tmp_path: Path) -> None:
    context = multiprocessing.get_context("fork")
    receiver, sender = context.Pipe(duplex=False)
    first = context.Process(target=open_first, args=(tmp_path / "store", sender), daemon=True)
    first.start()
    sender.close()
    with receiver.recv() as db:
        watch, acknowledged = db.watch(key="sum"), receiver.recv()
        with workers("fork", 4, count, db, context.Barrier(4)):
            for number in range(1, 201):
                assert int(watch.poll(120).changes[0].value) == number
                if number == 20:
                    first.kill()
        with pytest.raises(EOFError):
            while True:
                acknowledged = receiver.recv()
        assert int(db["first"]) - acknowledged in (0, 1)
        assert (db["sum"], db.verify()) == (b"200", [])


def write_both(db: pentad.Store, archive: pentad.Store) -> None:
    with ThreadPoolExecutor(4) as threads:
        list(threads.map(archive.increment, ["n"] * 4))
    with db.batch() as batch:
        batch["a"] = b"1"
        batch.within(archive)["a"] = b"2"
    in_worker("fork", archive.increment, "n")
    db.close()


@each_method
@pytest.mark.parametrize("place", ["directory", "cluster"])
def test_children_and_grandchildren_write(
    request: pytest.FixtureRequest, tmp_path: Path, method: str, place: str
) -> None:
    with request.getfixturevalue(place) if place == "cluster" else pentad.open(tmp_path / "store", shared=True) as db:
        in_worker(method, write_both, db, db.namespace("archive"))
        assert (db, db.namespace("archive")) == ({b"a": b"1"}, {b"a": b"2", b"n": b"5"})


def only_read(db: pentad.Store) -> None:
    assert db["a"] == b"1"
    for write in (db.clear, lambda: db.transact(add_one), lambda: db.namespace("new")):
        with pytest.raises(pentad.NotSharedError, match="shared=True"):
            write()
    db.close()


@each_method
@pytest.mark.parametrize("scheme", ["", *(["file://"] if HAS_BUCKETS else [])])
def test_workers_of_an_exclusive_writer_only_read(tmp_path: Path, method: str, scheme: str) -> None:
    with pentad.open(f"{scheme}{tmp_path}/store") as db:
        db["a"] = b"1"
        in_worker(method, only_read, db)
        with unpickled(db) as copy:
            for number in range(1, 4):
                assert db.increment("n") == int(copy["n"]) == number


@each_method
def test_a_handle_ignores_a_later_chdir(tmp_path: Path, monkeypatch: pytest.MonkeyPatch, method: str) -> None:
    monkeypatch.chdir(tmp_path)
    with pentad.open("store") as db:
        db["a"] = b"1"
        os.chdir(tmp_path.parent)
        in_worker(method, only_read, db)


def test_a_handle_refuses_a_missing_or_replaced_store(tmp_path: Path) -> None:
    path, moved = tmp_path / "store", tmp_path / "moved"
    with pentad.open(path, shared=True) as db:
        copy, dropped = unpickled(db), unpickled(db.namespace("dropped"))
        db.drop_namespace("dropped")
    path.rename(moved)
    with pytest.raises(pentad.StoreNotFoundError):
        len(copy)
    for replace in (lambda: pentad.open(path).close(), lambda: shutil.copytree(moved, path)):
        replace()
        with pytest.raises(pentad.MismatchError, match="replaced"):
            len(copy)
        shutil.rmtree(path)
    moved.rename(path)
    with pytest.raises(pentad.MissingKeyError, match="dropped"):
        len(dropped)
    with copy:
        assert copy.namespaces() == []


def test_tasks_share_one_open_store_until_the_last_close(tmp_path: Path) -> None:
    with pentad.open(tmp_path / "store", shared=True) as db:
        task = pickle.dumps(db)
    pickle.loads(task)["a"] = b"1"
    # Another open would now fail.
    (tmp_path / "store").rename(tmp_path / "moved")
    with pickle.loads(task) as first:
        with pickle.loads(task) as second:
            assert first["a"] == second["a"]
        with pytest.raises(pentad.ClosedError):
            second["a"]
        assert first["a"] == b"1"
    pentad.open(tmp_path / "moved").close()


def test_a_worker_closes_the_stores_that_it_used_long_ago(tmp_path: Path) -> None:
    def work() -> None:
        for number in range(18):
            len(unpickled(pentad.open(tmp_path / str(number), shared=True)))
        pentad.open(tmp_path / "0").close()

    in_worker("fork", work)


def test_some_objects_stay_in_their_process(local: pentad.Store, tmp_path: Path) -> None:
    with pytest.raises(TypeError, match="in memory"):
        pickle.dumps(local.namespace("archive"))
    in_worker("fork", pytest.raises, pentad.ForkedError, len, local)
    with pentad.open(tmp_path / "store") as db:
        in_worker("fork", pytest.raises, pentad.ForkedError, len, db.snapshot())
        with pytest.raises(TypeError, match="Snapshot"):
            pickle.dumps(db.snapshot())
    in_worker("fork", pytest.raises, pentad.ClosedError, len, db)
    with pytest.raises(pentad.ClosedError):
        pickle.dumps(db)
