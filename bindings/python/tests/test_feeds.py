"""Named feeds."""

import asyncio
import subprocess
import sys
from pathlib import Path

import pytest

import pentad.aio


def add_up(db: pentad.Store, batch: pentad.FeedBatch) -> None:
    def apply(transaction: pentad.Transaction) -> None:
        transaction.acknowledge(batch)
        transaction.increment("total", sum(int(it.value or 0) - int(it.previous or 0) for it in batch.changes))

    db.transact(apply)


def test_a_feed_reports_the_rows_and_then_each_change_once(with_engine: pentad.Store) -> None:
    db = with_engine
    db["price:tea"] = b"3"
    feed = db.feed("total", "price:")
    first = next(feed)
    assert first.is_first
    assert [it.key for it in next(feed).changes] == [b"price:tea"], "it was not acknowledged"
    add_up(db, first)
    with pytest.raises(pentad.ConditionError):
        add_up(db, first)

    db["price:tea"] = b"5"
    batch = next(db.feed("total", "price:"))
    assert not batch.is_first
    assert [(it.kind, it.previous, it.value) for it in batch.changes] == [("put", b"3", b"5")]
    db.acknowledge(batch)
    assert feed.poll() is None
    assert db["total"] == b"3"

    assert db.drop_feed("total")
    with pytest.raises(pentad.MissingKeyError, match="dropped"):
        feed.poll()


WRITER_AND_CONSUMER = """
import os, sys, pentad
db = pentad.open(sys.argv[1], keep_commits=0)
feed = db.feed("total", "price:")
for number in range(20):
    db[f"price:{number % 7}"] = b"%d" % (int(sys.argv[2]) * 100 + number)
    if number % 6 == 0:
        batch = next(feed)
        with db.transaction() as transaction:
            transaction.acknowledge(batch)
            transaction.increment("total", sum(int(it.value) - int(it.previous or 0) for it in batch.changes))
next(feed)
os._exit(0)
"""


def test_a_feed_goes_on_after_its_process_has_ended_without_a_close(tmp_path: Path) -> None:
    for run in range(4):
        subprocess.run([sys.executable, "-c", WRITER_AND_CONSUMER, tmp_path / "db", str(run)], check=True)
    with pentad.open(tmp_path / "db") as db:
        add_up(db, next(db.feed("total", "price:")))
        assert int(db["total"]) == sum(int(db[f"price:{number}"]) for number in range(7))


def test_a_restore_has_another_history_and_loses_its_feeds(tmp_path: Path) -> None:
    with pentad.open(tmp_path / "db") as db:
        db.acknowledge(next(db.feed("total", "price:")))
        history = db.history_id()
        db.backup(tmp_path / "backups")
    pentad.restore(tmp_path / "backups", tmp_path / "copy")
    with pentad.open(tmp_path / "copy") as copy:
        assert copy.history_id() != history
        with pytest.raises(pentad.NotRetainedError, match="is lost"):
            copy.feed("total", "price:").poll()


def test_a_cancelled_wait_loses_no_change_and_a_close_ends_the_feed() -> None:
    async def main() -> None:
        db = await pentad.aio.in_memory()
        feed = await db.feed("total", "price:")
        await db.acknowledge(await anext(feed))
        waiting = asyncio.ensure_future(anext(feed))
        await asyncio.sleep(0)
        waiting.cancel()
        await db.put("price:tea", b"3")
        batch = await anext(feed)
        assert [it.value for it in batch.changes] == [b"3"]
        async with db.transaction() as transaction:
            await transaction.acknowledge(batch)
        assert await feed.poll() is None
        await db.close()
        assert [batch async for batch in feed] == []

    asyncio.run(main())
