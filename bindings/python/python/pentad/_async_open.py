"""The opens of ``pentad.aio``, which leave nothing open if they are cancelled.

An open runs on a thread, and a cancellation cannot stop that thread. So an *abandoned* open closes its result, and the
next open of the same address first waits for that. It would otherwise fail on the lock of the abandoned store.
"""

from __future__ import annotations

import asyncio
import os
import threading
from collections.abc import Callable
from concurrent.futures import Future, wait
from contextvars import ContextVar, copy_context
from typing import TYPE_CHECKING, TypeVar

from pentad import _pentad

if TYPE_CHECKING:
    from pentad._pentad import _Path

_T = TypeVar("_T")

# The addresses of the abandoned opens, by the futures that end when their results are closed.
_abandoned: dict[Future[None], _Path] = {}
if hasattr(os, "register_at_fork"):
    # The threads of these opens stay in the parent.
    os.register_at_fork(after_in_child=_abandoned.clear)
# An asynchronous open has waited in its loop. On its thread it could wait for itself, once it is abandoned.
_has_waited = ContextVar("has_waited", default=False)


def _abandoned_at(address: _Path) -> list[Future[None]]:
    return [
        closed for closed, other in _abandoned.copy().items() if os.path.realpath(other) == os.path.realpath(address)
    ]


def _before_blocking_open(address: _Path) -> None:
    if not _has_waited.get():
        wait(_abandoned_at(address))


_pentad._before_open(_before_blocking_open)


async def open_on_thread(address: _Path, begin: Callable[[], _T], close: Callable[[_T], object]) -> _T:
    """Calls `begin` in the default executor. After a cancellation, a thread calls `close` with its result."""
    # A task that was cancelled just now abandons its open only in its next step.
    await asyncio.sleep(0)
    for closed in _abandoned_at(address):
        await asyncio.shield(asyncio.wrap_future(closed))

    # The future of the loop loses its result when it is cancelled. This future keeps it.
    opened: Future[_T] = Future()

    def run() -> None:
        _has_waited.set(True)
        if opened.set_running_or_notify_cancel():
            try:
                opened.set_result(begin())
            except BaseException as error:
                opened.set_exception(error)

    try:
        await asyncio.get_running_loop().run_in_executor(None, copy_context().run, run)
    except asyncio.CancelledError:
        has_begun = not opened.cancel()
        if has_begun:
            _abandon(address, opened, close)
        raise
    return opened.result()


def _abandon(address: _Path, opened: Future[_T], close: Callable[[_T], object]) -> None:
    closed: Future[None] = Future()

    def close_result() -> None:
        try:
            if opened.exception() is None:
                close(opened.result())
        finally:
            del _abandoned[closed]
            closed.set_result(None)

    _abandoned[closed] = address
    # The loop and its executor may end before the open does.
    threading.Thread(target=close_result, name="pentad-abandoned").start()
