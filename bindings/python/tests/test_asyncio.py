"""`pentad.aio`. The executor has one thread, so a watch that held it would stop every other call."""

import asyncio
import inspect
import pickle
import threading
from collections.abc import Callable, Coroutine
from concurrent.futures import ThreadPoolExecutor
from functools import wraps
from pathlib import Path
from typing import Any, ParamSpec
from unittest import mock

import pytest

import pentad
from conftest import until
from pentad import aio

P = ParamSpec("P")


def in_loop(test: Callable[P, Coroutine[Any, Any, None]]) -> Callable[P, None]:
    @wraps(test)
    def run(*args: P.args, **kwargs: P.kwargs) -> None:
        with asyncio.Runner() as runner:
            runner.get_loop().set_default_executor(ThreadPoolExecutor(1))
            runner.run(asyncio.wait_for(test(*args, **kwargs), 60))

    return run


async def waiting(watch: aio.Watch) -> asyncio.Task[pentad.WatchEvent]:
    """A task that has polled the watch once."""
    task = asyncio.create_task(anext(watch))
    await asyncio.sleep(0)
    await asyncio.to_thread(int)
    return task


def test_every_method_has_an_asyncio_form() -> None:
    missing = {name for name in dir(pentad.Store) if not name.startswith("_") and not hasattr(aio.Store, name)}
    assert missing == {"closed", "items", "keys", "values"}
    assert inspect.iscoroutinefunction(aio.Store.put)


@in_loop
async def test_reads_and_writes(db: pentad.Store) -> None:
    store, rows = await aio.Store(db).namespace("n"), [(b"%04d" % number, b"x") for number in range(1100)]
    await store.update(rows)
    async with await store.snapshot() as snapshot:
        assert (await store.pop("0000"), await store.contains("0000"), await store.count()) == (b"x", False, 1099)
        assert [row async for row in snapshot.range()] == rows
    assert [key async for key in store.range(stop="0003").keys().reversed()] == [b"0002", b"0001"]


@in_loop
async def test_a_block_that_fails_writes_nothing(db: pentad.Store) -> None:
    store = aio.Store(db)
    with pytest.raises(asyncio.CancelledError):
        async with store.batch() as batch, store.transaction() as transaction:
            batch["a"] = b"1"
            await transaction.put("b", b"1")
            assert [row async for row in transaction.prefix("b")] == [(b"b", b"1")]
            raise asyncio.CancelledError
    with pytest.raises(pentad.ConflictError):
        async with store.transaction() as transaction:
            await transaction.put("a", await transaction.get("c", b""))
            await store.put("c", b"1")
    with pytest.raises(TypeError, match="plain function"):
        _ = await store.transact(lambda _: asyncio.sleep(0))
    assert db == {b"c": b"1"}


@in_loop
async def test_the_loop_runs_while_a_call_waits(local: pentad.Store) -> None:
    ran = threading.Event()
    asyncio.get_running_loop().call_soon(ran.set)
    assert await aio.Store(local).transact(lambda _: ran.wait(30))


async def uses_executor(call: Coroutine[Any, Any, object]) -> bool:
    """Whether a call hands work to a thread."""
    with mock.patch("asyncio.to_thread", wraps=asyncio.to_thread) as to_thread:
        await call
    return to_thread.called


@in_loop
async def test_short_reads_of_a_directory_need_no_thread(local: pentad.Store) -> None:
    """Each went through the executor, and took 150 times as long as a blocking read."""
    store = aio.Store(local)
    await store.update(short=b"1", long=bytes(1 << 20))
    async with await store.snapshot() as snapshot, store.transaction() as transaction:
        for reader in store, snapshot:
            for read in reader.get, reader.view, reader.contains, reader.info:
                assert not await uses_executor(read("short"))
            assert not await uses_executor(reader.get_many(["short", "absent"]))
        assert sum([await uses_executor(transaction.get("short")) for _ in range(64)]) == 1
        for source in store, snapshot, transaction:
            assert await uses_executor(source.get("long"))
            assert await uses_executor(source.get_many(["short"] * 1000))
        assert (await asyncio.gather(transaction.put("short", b"2"), transaction.get("short")))[1] == b"2"


@in_loop
async def test_reads_that_may_wait_leave_the_loop(cluster: pentad.Store, tmp_path: Path) -> None:
    store = aio.Store(cluster)
    async with await store.snapshot() as snapshot, store.transaction() as transaction:
        for source in store, snapshot, transaction:
            assert await uses_executor(source.get("k"))
    async with await aio.open(tmp_path, shared=True) as shared, pickle.loads(pickle.dumps(shared)) as unopened:
        assert await uses_executor(unopened.get("k"))
        assert not await uses_executor(shared.get("k"))


@in_loop
async def test_a_run_of_reads_lets_other_tasks_run(local: pentad.Store) -> None:
    store, ran = aio.Store(local), asyncio.Event()
    asyncio.get_running_loop().call_soon(ran.set)
    for _ in range(64):
        await store.get("k")
    assert ran.is_set()


@in_loop
async def test_many_watches_wait_without_threads(db: pentad.Store) -> None:
    store, threads = aio.Store(db), threading.active_count()
    tasks = [await waiting(await store.watch()) for _ in range(100)]
    assert threading.active_count() <= threads + 2
    await store.put("a", b"1")
    assert {event.changes[0].key for event in await asyncio.gather(*tasks)} == {b"a"}


@in_loop
async def test_a_cancelled_wait_loses_no_event(db: pentad.Store) -> None:
    watch = await aio.Store(db).watch()
    # The cancellation comes at each step of the task, before and after the commit.
    for steps in range(12):
        task = await waiting(watch) if steps % 2 else asyncio.create_task(anext(watch))
        db.increment("n")
        for _ in range(steps // 2):
            await asyncio.sleep(0)
        if task.cancel():
            await asyncio.to_thread(int)
            assert watch.resume_at is not None
            assert watch.resume_at <= db.sequence
            task = asyncio.create_task(anext(watch))
        assert (await task).sequence == db.sequence


@in_loop
async def test_an_expiry_wakes_a_watch(local: pentad.Store) -> None:
    watch = await aio.Store(local).watch()
    local.put("a", b"1", ttl=0.05)
    assert [(await anext(watch)).changes[0].kind for _ in range(2)] == ["put", "expire"]


@in_loop
async def test_a_close_ends_a_wait(db: pentad.Store) -> None:
    store = aio.Store(db)
    first, second = await store.watch(), await store.watch()
    for watch, close in [(first, first.close), (second, store.close)]:
        task = await waiting(watch)
        await close()
        with pytest.raises(StopAsyncIteration):
            await task


@in_loop
async def test_a_reader_follows_a_future_writer(tmp_path: Path) -> None:
    pentad.open(tmp_path / "store").close()
    async with await aio.open(tmp_path / "store", read_only=True) as reader:
        assert [event async for event in await reader.watch()] == []
    async with pickle.loads(pickle.dumps(await aio.open(tmp_path / "store", read_only=True, follow=True))) as reader:
        task = await waiting(await reader.watch())
        with pentad.open(tmp_path / "store") as writer:
            writer["a"] = b"1"
            assert (await task).changes[0].key == b"a"


class _SlowPath:
    """A path that holds up the open which reads it on a thread."""

    def __init__(self, path: Path) -> None:
        self.path, self.is_read, self.may_go_on = path, threading.Event(), threading.Event()

    def __fspath__(self) -> str:
        if not self.is_read.is_set() and threading.current_thread() is not threading.main_thread():
            self.is_read.set()
            self.may_go_on.wait(60)
        return str(self.path)


@pytest.mark.parametrize("is_blocking", [False, True])
@in_loop
async def test_the_open_after_a_cancelled_open_finds_the_store_free(tmp_path: Path, is_blocking: bool) -> None:
    """The thread of the cancelled open still took the lock of the store, and the next open raised LockedError."""
    path = _SlowPath(tmp_path / "store")
    cancelled = asyncio.create_task(aio.open(path))
    while not path.is_read.is_set():  # The only thread of the executor is busy.
        await asyncio.sleep(0.01)
    cancelled.cancel()
    await asyncio.sleep(0)
    path.may_go_on.set()
    until("the cancelled open has begun to create the store", path.path.exists)
    if is_blocking:
        pentad.open(path.path).close()
    else:
        # With the same thread, this open would have to wait for the cancelled one anyway.
        asyncio.get_running_loop().set_default_executor(ThreadPoolExecutor(1))
        await (await aio.open(path.path)).close()
