"""The queues in which the calls of ``pentad.aio`` wait for a thread."""

import asyncio
from concurrent.futures import ThreadPoolExecutor

import pentad
from pentad._async_lanes import lanes


def test_the_deadlines_of_waiting_locks_do_not_add_up() -> None:
    """During an outage each request waited for a deadline of its own, so the hundredth failed after 1,000 s."""
    deadlines = []

    def wait_for_deadline() -> None:
        deadlines.append("passed")
        raise pentad.UnavailableError("no node answers")

    async def main(thread: ThreadPoolExecutor) -> None:
        requests = [lanes().lock("lane", thread, wait_for_deadline) for _ in range(100)]
        errors = await asyncio.gather(*requests, return_exceptions=True)
        assert {(type(error), str(error)) for error in errors} == {(pentad.UnavailableError, "no node answers")}
        assert len(deadlines) <= 2
        assert await lanes().lock("lane", thread, lambda: "granted") == "granted"

    with ThreadPoolExecutor(1) as thread:
        asyncio.run(main(thread))
