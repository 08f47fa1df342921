"""`begin_write`: transactions that run once, and the waits for their locks."""

import asyncio
import signal
import threading
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from pathlib import Path

import pytest

import pentad
from conftest import until
from pentad import aio

WRITES: list[Callable[[pentad.Store], object]] = [
    lambda db: db.put("k", b""),
    lambda db: db.transact(lambda inner: inner.put("k", b"")),
    lambda db: db.drop_table("users"),
    lambda db: db.begin_write(),
]


def test_exclusive_transactions_never_conflict(db: pentad.Store) -> None:
    archive = db.namespace("archive")

    def count(_: int) -> None:
        archive.increment("n")
        with db.begin_write("archive") as transaction:
            for name in "", "archive":
                transaction.in_namespace(name)
                transaction["n"] = b"%d" % (int(transaction.get("n", b"0")) + 1)

    with suppress(ZeroDivisionError), db.begin_write() as failed:
        failed["n"] = b"100"
        raise ZeroDivisionError
    with ThreadPoolExecutor(4) as pool:
        list(pool.map(count, range(24)))
    assert (db["n"], archive["n"]) == (b"24", b"48")


def test_nobody_waits_for_ever_for_the_own_lock() -> None:
    refused: list[object] = []

    def in_thread(write: Callable[[pentad.Store], object]) -> None:
        with pentad.in_memory() as db, db.begin_write(), pytest.raises(pentad.LockedError) as error:
            db._skip_own_lock_wait()
            write(db)
        refused.append(error)

    async def in_task() -> None:
        async with await aio.in_memory() as db, db.begin_write() as transaction:
            db.blocking._skip_own_lock_wait()
            await transaction.get("k")
            with pytest.raises(pentad.LockedError) as error:
                await db.put("k", b"")
        refused.append(error)

    for write in WRITES:
        threading.Thread(target=in_thread, args=[write], daemon=True).start()
    threading.Thread(target=asyncio.run, args=[in_task()], daemon=True).start()
    until("every write is refused", lambda: len(refused) == len(WRITES) + 1)


def test_a_signal_ends_the_wait_for_a_lock(local: pentad.Store) -> None:
    previous = signal.signal(signal.SIGALRM, signal.default_int_handler)
    try:
        with local.begin_write():
            local.namespace("other")["k"] = b"free"
            for write in WRITES:
                with pytest.raises(KeyboardInterrupt):
                    signal.setitimer(signal.ITIMER_REAL, 0.05)
                    write(local)
    finally:
        signal.setitimer(signal.ITIMER_REAL, 0)
        signal.signal(signal.SIGALRM, previous)
    local["later"] = b""
    assert list(local) == [b"later"]


@pytest.mark.parametrize("is_leader", [True, False])
def test_ctrl_c_ends_the_wait_for_the_lock_of_another_writer(tmp_path: Path, is_leader: bool) -> None:
    previous = signal.signal(signal.SIGINT, signal.default_int_handler)
    with pentad.open(tmp_path, shared=True) as leader, pentad.open(tmp_path, shared=True) as member:
        waiter, holder = (leader, member) if is_leader else (member, leader)
        with ThreadPoolExecutor(1) as other_thread:
            transaction = other_thread.submit(holder.begin_write).result()
            with transaction:
                for write in WRITES:
                    with pytest.raises(KeyboardInterrupt):
                        threading.Timer(0.1, signal.raise_signal, [signal.SIGINT]).start()
                        write(waiter)
                    transaction.put("held", b"")
        assert list(waiter) == [b"held"]
    signal.signal(signal.SIGINT, previous)


def test_waiting_tasks_do_not_starve_the_holder(db: pentad.Store) -> None:
    store = aio.Store(db)

    async def count() -> None:
        async with store.begin_write() as transaction:
            await transaction.increment("n")

    async def main() -> None:
        asyncio.get_running_loop().set_default_executor(ThreadPoolExecutor(1))
        async with store.begin_write() as transaction:
            cancelled = asyncio.create_task(count())
            waiting = asyncio.gather(store.increment("n"), store.increment("n"), count(), count())
            assert await store.count() == 0
            cancelled.cancel()
            await asyncio.gather(transaction.put("n", b"10"))
        await waiting
        await count()

    asyncio.run(asyncio.wait_for(main(), 120))
    assert db["n"] == b"15"


def test_thousands_of_waiting_tasks_take_few_threads_and_leave_the_holder_its_executor(local: pentad.Store) -> None:
    """Waiting writes filled the default executor, so a holder that looked up a host never finished.

    Each task that waited in `begin_write` also took a thread.
    """
    store = aio.Store(local)

    async def exclusive() -> None:
        async with store.begin_write() as transaction:
            await transaction.increment("n")

    async def optimistic(number: int) -> None:
        async with store.transaction() as transaction:
            await transaction.put(f"optimistic:{number}", b"")

    async def batch(number: int) -> None:
        async with store.batch() as writes:
            writes[f"batch:{number}"] = b""

    async def read() -> bytes | None:
        async with store.transaction() as transaction:
            return await transaction.get("n")

    async def main() -> None:
        asyncio.get_running_loop().set_default_executor(ThreadPoolExecutor(1))
        threads = threading.active_count()
        async with store.begin_write():
            waiting = asyncio.gather(
                *(store.increment("n") for _ in range(4_600)),
                *(exclusive() for _ in range(200)),
                *(optimistic(number) for number in range(50)),
                *(batch(number) for number in range(50)),
                *(store.transact(lambda transaction: transaction.increment("transacted")) for _ in range(50)),
                *(store.update(updated=b"") for _ in range(50)),
            )
            await asyncio.sleep(0)
            await asyncio.wait_for(asyncio.to_thread(int), 120)
            # Other tasks, which the holder may await, still read, and write to another namespace.
            assert await asyncio.create_task(read()) is None
            other = await asyncio.create_task(store.namespace("other"))
            await asyncio.create_task(other.put("k", b""))
            assert threading.active_count() < threads + 100
        await waiting

    asyncio.run(asyncio.wait_for(main(), 240))
    assert (local["n"], local["transacted"]) == (b"4800", b"50")
