"""Compares cached gets of `pentad.aio` on a directory with blocking ones: `python bench/aio_reads.py`."""

import asyncio
import tempfile
import time

from pentad import aio

KEYS = [b"%016d" % number for number in range(10_000)]
PASSES = 15


async def measure(store: aio.Store) -> tuple[float, float]:
    """The nanoseconds of processor time for a blocking get, and for an awaited one."""
    blocking, begun = store.blocking, time.process_time_ns()
    for key in KEYS:
        blocking.get(key)
    between = time.process_time_ns()
    for key in KEYS:
        await store.get(key)
    return (between - begun) / len(KEYS), (time.process_time_ns() - between) / len(KEYS)


async def main() -> None:
    """Prints the best of several passes."""
    with tempfile.TemporaryDirectory() as directory:
        async with await aio.open(directory) as store:
            await store.update(dict.fromkeys(KEYS, bytes(100)))
            blocking, awaited = map(min, zip(*[await measure(store) for _ in range(PASSES)], strict=True))
    print(f"blocking {blocking:,.0f} ns, awaited {awaited:,.0f} ns, ratio {awaited / blocking:.1f}")


if __name__ == "__main__":
    asyncio.run(main())
