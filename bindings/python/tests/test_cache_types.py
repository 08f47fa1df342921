"""The types that a cache keeps without a codec."""

import pickle
import sys
from collections import ChainMap, Counter, OrderedDict, UserDict, UserList, UserString, defaultdict, deque
from dataclasses import dataclass, make_dataclass
from datetime import UTC, date, datetime, time, timedelta, timezone
from decimal import Decimal
from enum import IntFlag
from fractions import Fraction
from http import HTTPStatus
from operator import attrgetter
from pathlib import Path, PureWindowsPath
from typing import NamedTuple, Self
from uuid import UUID
from zoneinfo import ZoneInfo

import diskcache
import numpy
import pydantic
import pytest

import pentad
from pentad._pentad import _encode_value


class Point(NamedTuple):
    """A named tuple."""

    x: int
    y: object


@dataclass
class Doubled:
    """A second call of the constructor would change it."""

    number: int

    def __post_init__(self) -> None:
        self.number *= 2


@dataclass(frozen=True, slots=True)
class Frozen:
    """It has no `__dict__`."""

    point: Point


class Reply(pydantic.BaseModel, extra="allow"):
    """A model."""

    sent: datetime = pydantic.Field(alias="at")
    status: HTTPStatus = HTTPStatus.OK


Mode = IntFlag("Mode", ["READ", "WRITE"])
TYPES = [Point, Doubled, Frozen, Reply, Mode, HTTPStatus]
VALUES = [
    {1, 2},
    frozenset([date.max]),
    datetime(2024, 10, 27, 2, 30, fold=1, tzinfo=ZoneInfo("Europe/Berlin")),
    [datetime.min, time(1, 2, 3, 4, UTC), time(tzinfo=timezone(timedelta(hours=-3), "west")), timedelta.max],
    {Decimal("4.20"): Decimal("NaN"), UUID(int=7): [Path("a/b"), PureWindowsPath("c:/d")]},
    [numpy.arange(6, dtype="f4").reshape(2, 3).T, numpy.zeros((0, 2)), numpy.array(True), numpy.array(["é", ""])],
    [numpy.float64(1), numpy.str_(""), numpy.datetime64("2024-01-01")],
    [Frozen(Point(1, Doubled(2))), Mode.READ | Mode.WRITE, HTTPStatus.OK],
    [OrderedDict(b=1, a=2), Counter("tea"), deque([1, (2,)], maxlen=3), defaultdict(list, a=[1]), defaultdict()],
    [ChainMap({"a": 1}, OrderedDict(a=2)), UserDict(a=1), UserList([1]), UserString("tea")],
]


def test_objects_come_back_as_from_diskcache(tmp_path: Path) -> None:
    with pentad.Cache(tmp_path, types=TYPES) as ours, diskcache.Cache(tmp_path, sqlite_synchronous=0) as theirs:
        worker = pickle.loads(pickle.dumps(ours))
        for value in VALUES:
            ours[value] = theirs["k"] = value
            assert repr(worker[value]) == repr(theirs["k"])
        assert repr(list(ours)) == repr(VALUES)
        ours["reply"] = reply = Reply.model_validate({"at": "2024-01-01T00:00+02:00", "more": 1})
        assert ours.pop("reply") == reply
        ours["array"] = numpy.zeros(2)
        assert ours["array"].flags.writeable


def test_a_mapped_array_counts_with_its_contents(tmp_path: Path) -> None:
    mapped = numpy.memmap(tmp_path / "array", dtype="i4", mode="w+", shape=(2, 2))
    total = pentad.Cache(tmp_path).memoize("total")(lambda array: (array, int(array.sum())))
    for mapped[0, 0] in 1, 2, 1:
        array, result = total(mapped)
        assert (type(array), array.tolist(), result) == (numpy.memmap, mapped.tolist(), mapped[0, 0])


def test_an_error_advises_only_what_helps(tmp_path: Path) -> None:
    labelled = OrderedDict()  # type: ignore[var-annotated]
    vars(labelled)["label"] = "lost"
    cases = [
        (Doubled(1), "types="),
        (Fraction(1), "convert it"),
        (defaultdict(lambda: 1), "dict()"),
        (labelled, "codec"),
    ]
    with pentad.Cache(tmp_path) as cache:
        for value, advice in cases:
            with pytest.raises(TypeError) as raised:
                cache["k"] = value
            assert advice in str(raised.value)
            assert ("types=" in str(raised.value)) == (advice == "types=")


def test_equal_sets_have_the_same_bytes(tmp_path: Path) -> None:
    with pentad.Cache(tmp_path) as cache:
        cache[{0, 8}] = cache[{8, 0}] = date(2024, 1, 2)
    with pentad.open(tmp_path / "cache.pentad") as db:
        assert db == {b"x(s\x03set[i\0i\x10..": b"x(s\x04dates\n2024-01-02."}


def test_a_class_must_be_listed_with_the_same_fields(tmp_path: Path) -> None:
    old = make_dataclass("Row", ["a"])
    new = make_dataclass("Row", ["a", "b"])
    with pentad.Cache(tmp_path, types=[old]) as cache:
        cache["k"] = old(1)
        with pytest.raises(pentad.WrongTypeError, match="Row; list it"):
            pentad.Cache(tmp_path).get("k")
        with pytest.raises(pentad.WrongTypeError, match="had the fields"):
            pentad.Cache(tmp_path, types=[new]).get("k")
        with pytest.raises(ValueError, match="two classes"):
            pentad.Cache(tmp_path, types=[old, new])
        with pytest.raises(TypeError, match="types takes"):
            pentad.Cache(tmp_path, types=[make_dataclass("Row", [], bases=(dict,))])
        with pytest.raises(TypeError, match="dtype object"):
            cache["k"] = numpy.array([None])


def test_a_plain_class_keeps_its_attributes(tmp_path: Path) -> None:
    class State:
        def __init__(self, tokens: int) -> None:
            self.tokens = tokens + 1

    with pentad.Cache(tmp_path, types=[State]) as cache:
        cache["k"] = State(1)
        assert (type(cache["k"]), vars(cache["k"])) == (State, {"tokens": 2})
        changed = type("State", (), {"__qualname__": State.__qualname__, "__init__": lambda _self, _seed: None})
        with pytest.raises(pentad.WrongTypeError, match="had the fields"):
            pentad.Cache(tmp_path, types=[changed]).get("k")
    for other in object, type(iter([])), type("Items", (State, dict), {}):
        with pytest.raises(TypeError, match="types takes"):
            pentad.Cache(tmp_path, types=[other])


def test_an_entry_cannot_name_code(tmp_path: Path) -> None:
    with pentad.Cache(tmp_path) as cache:
        for contents in ("this.s", ()), ("print", "x"), ("ZoneInfo", "this/s"), ("ndarray", ("|O", (), bytes(8))), 1:
            cache._connection.open().store[b"N"] = b"x" + _encode_value(contents, None)
            with pytest.raises(pentad.WrongTypeError):
                cache.get(None)
    assert "this" not in sys.modules


def test_a_cycle_through_a_set_is_refused(tmp_path: Path) -> None:
    """It overflowed the stack, and so ended the process."""
    kind = make_dataclass("Node", ["neighbours"], eq=False)
    node = kind(set())
    node.neighbours.add(node)
    with pentad.Cache(tmp_path, types=[kind]) as cache, pytest.raises(ValueError, match="contains itself"):
        cache["k"] = node


class Palette(list[int]):
    """A list whose state differs from its attributes."""

    default: int

    def __new__(cls, *_: object) -> Self:
        """Sets an attribute that is no part of the state."""
        palette = super().__new__(cls)
        palette.default = 7
        return palette

    def __init__(self, names: set[str]) -> None:
        super().__init__([1, 2])
        self.names = names

    def __getstate__(self) -> object:
        return {"names": sorted(self.names)}


class Restored(Palette):
    """It reads its own state."""

    def __setstate__(self, state: dict[str, str]) -> None:
        self.names = {*state["names"], "restored"}


class Slotted(list[int]):
    """Its state is a pair."""

    __slots__ = ("__dict__", "names")

    def __init__(self, names: set[str]) -> None:
        self.names = self.more = names


@pytest.mark.parametrize("kind", [Palette, Restored, Slotted])
def test_the_hooks_of_a_class_work_as_in_diskcache(tmp_path: Path, kind: type) -> None:
    with pentad.Cache(tmp_path, types=[kind]) as ours, diskcache.Cache(tmp_path, sqlite_synchronous=0) as theirs:
        ours["k"] = theirs["k"] = kind({"red", "blue"})
        for view in type, list, vars, attrgetter("names"):
            assert view(ours["k"]) == view(theirs["k"])


@pytest.mark.parametrize("hook", ["__reduce__", "__reduce_ex__", "__getnewargs__", "__getnewargs_ex__", "__new__"])
def test_a_class_that_needs_arguments_is_refused(tmp_path: Path, hook: str) -> None:
    with pytest.raises(TypeError, match=r"types takes.*Needy"):
        pentad.Cache(tmp_path, types=[type("Needy", (Palette,), {hook: lambda _self, _argument: None})])
