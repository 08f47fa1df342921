"""Iterators, watches and handles after an error or a cancelled wait. Each once reported a clean end."""

import asyncio

import pytest

import pentad
from pentad import aio


def test_f31_a_failed_iterator_fails_again(db: pentad.Store) -> None:
    db.update({f"{number:04}": b"" for number in range(3000)})

    async def run() -> None:
        rows, async_rows = iter(db.range()), aiter(aio.Store(db).range())
        assert next(rows) == await anext(async_rows)
        db.close()
        for _ in range(3):
            with pytest.raises(pentad.ClosedError):
                list(rows)
            with pytest.raises(pentad.ClosedError):
                _ = [row async for row in async_rows]

    asyncio.run(run())


def test_f31_a_cancelled_step_loses_no_row(db: pentad.Store) -> None:
    keys = [b"%04d" % number for number in range(1100)]
    db.update(dict.fromkeys(keys, b""))

    async def run() -> None:
        rows = aiter(aio.Store(db).range().keys())
        for key in keys:
            step = asyncio.ensure_future(anext(rows))
            await asyncio.sleep(0)
            step.cancel()
            await asyncio.wait([step])
            assert await (anext(rows) if step.cancelled() else step) == key
        assert await anext(rows, None) is None

    asyncio.run(run())


def test_f31_a_watch_fails_with_its_namespace(db: pentad.Store) -> None:
    watch = db.namespace("n").watch()
    db.drop_namespace("n")
    for _ in range(2):
        with pytest.raises(pentad.MissingKeyError, match="dropped"):
            watch.poll(60)


def test_f31_an_old_handle_does_not_hide_new_keys(local: pentad.Store) -> None:
    old = local.namespace("n")
    local.drop_namespace("n")
    local.namespace("n")["k"] = b"new"
    with pytest.raises(pentad.MissingKeyError, match="created again"):
        old.get("k")
