"""Ctrl-C at every step of a call. A block stayed behind, and later writes vanished in it."""

import random
import signal
import sys
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from itertools import count
from pathlib import Path
from types import FrameType
from typing import Any

import pytest

import pentad

PACKAGE = str(Path(pentad.__file__).parent)


def interrupted(step: int, call: Callable[[], object]) -> KeyboardInterrupt | None:
    """Interrupts `call` before that instruction of the package. The result keeps the frames, as a notebook does."""
    steps = count()

    def trace(frame: FrameType, event: str, _: object) -> Callable[..., Any] | None:
        if not frame.f_code.co_filename.startswith(PACKAGE):
            return None
        frame.f_trace_opcodes = True
        if event in ("call", "opcode") and next(steps) == step:
            raise KeyboardInterrupt
        return trace

    previous = sys.gettrace()
    sys.settrace(trace)
    try:
        call()
    except KeyboardInterrupt as interrupt:
        return interrupt
    finally:
        sys.settrace(previous)
    return None


def each_interrupt(call: Callable[[], object]) -> Iterator[int]:
    for step in count():
        interrupt = interrupted(step, call)
        if interrupt is None:
            assert step > 20
            return
        yield step


@pytest.mark.parametrize("opener", [pentad.Cache, pentad.Index])
def test_an_interrupted_block_ends(tmp_path: Path, opener: Callable[[Path], Any]) -> None:
    cache = opener(tmp_path)
    cache["left"] = cache["right"] = 0
    observer = pentad.open(tmp_path / "cache.pentad", read_only=True)

    def block() -> None:
        with cache.transact():
            cache["left"] += 1
            with cache.transact():
                cache["right"] += 1

    for step in each_interrupt(block):
        sequence = observer.snapshot().sequence
        cache["saved"] = step
        assert observer.snapshot().sequence > sequence, step
        assert (cache["saved"], cache["left"]) == (step, cache["right"])


def test_a_block_goes_on_after_an_interrupted_call(tmp_path: Path) -> None:
    index = pentad.Index(tmp_path, {"first": 0})

    def move() -> None:
        index.pop("moved", None)
        index["moved"] = 1

    with index.transact():
        for step in each_interrupt(move):
            index["last"] = index.pop("last", step)
            keys = list(index)
            assert (keys[0], keys[-1], len(keys)) == ("first", "last", len(index)), step
    assert list(index) == ["first", "last", "moved"]


def test_an_interrupted_memoized_call_leaves_right_results(tmp_path: Path) -> None:
    cache = pentad.Cache(tmp_path)
    query = {"page": 0}

    @cache.memoize()
    def fetch() -> int:
        return query["page"]

    def next_page() -> None:
        query["page"] += 1
        fetch()

    for _ in each_interrupt(next_page):
        assert fetch() == query["page"]


def test_transact_is_a_decorator_too(tmp_path: Path) -> None:
    cache = pentad.Cache(tmp_path)

    @cache.transact()  # type: ignore[operator]
    def add(depth: int) -> None:
        cache.incr("n")
        if depth == 0:
            raise InterruptedError
        add(depth - 1)

    with pytest.raises(InterruptedError):
        add(2)
    assert "n" not in cache


@contextmanager
def alarms_interrupt() -> Iterator[None]:
    previous = signal.signal(signal.SIGVTALRM, signal.default_int_handler)
    try:
        yield
    finally:
        signal.signal(signal.SIGVTALRM, previous)


@pytest.mark.skipif(sys.platform == "win32", reason="Windows has no timers")
@pytest.mark.parametrize("way", ["transaction", "begin_write", "transact"])
def test_a_signal_leaves_no_transaction_of_a_store(tmp_path: Path, way: str) -> None:
    """These calls have no instructions of their own, so a real signal interrupts them."""
    dice = random.Random(1)

    def add(transaction: pentad.Transaction) -> None:
        transaction.increment("left")
        transaction.increment("right")

    with alarms_interrupt(), pentad.open(tmp_path, durability="os") as db:
        for number in range(100):
            try:
                signal.setitimer(signal.ITIMER_VIRTUAL, dice.uniform(1e-4, 1e-3))
                while True:
                    if way == "transact":
                        db.transact(add)
                    else:
                        with getattr(db, way)() as transaction:
                            add(transaction)
            except KeyboardInterrupt:
                db["saved"] = b"%d" % number
            assert (db["saved"], db.get("left")) == (b"%d" % number, db.get("right"))
