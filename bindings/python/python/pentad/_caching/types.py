"""``Types``: converts the objects that ``src/encoding.rs`` does not know to a name and a state, and back.

Invariants: a name in an entry only selects a row of ``_BUILDERS`` or a class that the caller has listed. Caches keep
the names and the states on the disk, so they never change their meaning.
"""

# ruff: noqa: ANN401 - each type has its own state

import re
import sys
from collections.abc import Callable, Iterable
from datetime import date, datetime, time, timedelta, timezone
from decimal import Decimal
from functools import cache, partial
from pathlib import PosixPath, PurePosixPath, PureWindowsPath, WindowsPath
from typing import Any
from uuid import UUID
from zoneinfo import ZoneInfo, available_timezones

from pentad._caching.classes import ListedClass
from pentad._caching.containers import CONTAINER_BUILDERS, reduce_container
from pentad._caching.frames import ListedFrame, build_timestamp, is_frame, reduce_timestamp
from pentad._errors import WrongTypeError
from pentad._pentad import _encode_value

_FROM_TEXT = Decimal, UUID, PosixPath, WindowsPath, PurePosixPath, PureWindowsPath
# Numbers, times and strings of a fixed width. These hold no pointers.
_PLAIN_DTYPE = re.compile(r"[<>|][biufcmMSU]\d+(\[\w+\])?")
# Sorting a set encodes its items on their own. Each level doubles the work, and escapes the encoder's limit of depth.
_SET_LEVELS_MAX = 8
_MISFITS = ArithmeticError, AttributeError, ImportError, LookupError, NotImplementedError, TypeError, ValueError
_zone_names = cache(available_timezones)


class Types:
    """The standard types, and the listed classes."""

    def __init__(self, classes: Iterable[type]) -> None:
        self._by_class = {kind: ListedFrame(kind) if is_frame(kind) else ListedClass(kind) for kind in classes}
        self._by_name: dict[str, ListedClass | ListedFrame] = {}
        for listed in self._by_class.values():
            if self._by_name.setdefault(listed.name, listed) is not listed:
                raise ValueError(f"types has two classes with the name {listed.name}")

    def reduce(self, value: Any, outer_sets: int = 0) -> tuple[str, object] | None:
        """The name of the type and the state, or None for an unknown type."""
        kind = type(value)
        if listed := self._by_class.get(kind):
            return listed.name, listed.state_of(value)
        if kind in (set, frozenset):
            return kind.__name__, self._sorted(value, outer_sets)
        if kind in _FROM_TEXT or kind is date:
            return kind.__name__, str(value)
        if kind in (datetime, time):
            return kind.__name__, (value.replace(tzinfo=None).isoformat(), value.tzinfo, value.fold)
        if kind is timedelta:
            return "timedelta", (value.days, value.seconds, value.microseconds)
        if kind is timezone:
            return "timezone", value.__getinitargs__()
        if kind is ZoneInfo and value.key in _zone_names():
            return "ZoneInfo", value.key
        # Pydantic gives the times that it parses a class of its own for their offset.
        if kind is getattr(sys.modules.get("pydantic_core"), "TzInfo", None):
            return "timezone", (value.utcoffset(None),)
        return reduce_container(value) or reduce_timestamp(value) or _reduce_numpy(value)

    def _sorted(self, items: Iterable[object], outer_sets: int) -> list[object]:
        """Equal sets must be the same key in every process."""
        if outer_sets == _SET_LEVELS_MAX:
            raise ValueError(f"a set contains itself, or has more than {_SET_LEVELS_MAX} levels of sets")
        reduce = partial(self.reduce, outer_sets=outer_sets + 1)
        return sorted(items, key=lambda item: _encode_value(item, None, reduce))

    def rebuild(self, contents: Any) -> object:
        """The inverse of ``reduce``."""
        try:
            name, state = contents
            if name in _BUILDERS:
                return _BUILDERS[name](state)
            if name in self._by_name:
                return self._by_name[name].build(state)
        except _MISFITS as error:
            raise WrongTypeError(f"this entry does not fit its type: {error}") from error
        raise WrongTypeError(f"this entry contains the class {name}; list it in `types=`, or clear the cache")


def advice_for(kind: type) -> str:
    """What to do about a type that a cache does not know."""
    try:
        Types([kind])
    except (TypeError, ValueError):
        return "convert it, or give the cache a codec"
    return "list it in `types=`, or give the cache a codec"


def _reduce_numpy(value: Any) -> tuple[str, object] | None:
    numpy = sys.modules.get("numpy")
    if numpy is None:
        return None
    if type(value) is numpy.ndarray:
        name = "ndarray"
    elif type(value) is numpy.memmap:
        name = "memmap"
    elif isinstance(value, numpy.generic) and type(value) is value.dtype.type:
        name = "scalar"
    else:
        return None
    array = numpy.asarray(value)
    if not _PLAIN_DTYPE.fullmatch(array.dtype.str):
        raise TypeError(f"a cache needs a codec for an array with the dtype {array.dtype}")
    return name, (array.dtype.str, array.shape, array.tobytes())


def _build_array(dtype: str, shape: tuple[int, ...], data: bytes) -> Any:
    import numpy

    if not _PLAIN_DTYPE.fullmatch(dtype):
        raise ValueError(f"the dtype {dtype} is not plain")
    return numpy.frombuffer(data, dtype).reshape(shape).copy()


def _build_memmap(state: Any) -> object:
    """As with pickle, the array has its own copy of the bytes, and no file."""
    import numpy

    return _build_array(*state).view(numpy.memmap)


def _build_time(kind: type[datetime] | type[time], text: str, zone: Any, fold: int) -> object:
    return kind.fromisoformat(text).replace(tzinfo=zone, fold=fold)


def _build_zone(name: str) -> ZoneInfo:
    # For an unknown name, ZoneInfo would try to import a package with that name.
    if name not in _zone_names():
        raise ValueError(f"the time zone {name} is unknown")
    return ZoneInfo(name)


_BUILDERS: dict[str, Callable[[Any], object]] = {
    **{kind.__name__: kind for kind in _FROM_TEXT},
    "tagged": lambda state: state[1],
    "set": set,
    "frozenset": frozenset,
    "date": date.fromisoformat,
    "datetime": lambda state: _build_time(datetime, *state),
    "time": lambda state: _build_time(time, *state),
    "timedelta": lambda state: timedelta(*state),
    "timezone": lambda state: timezone(*state),
    "ZoneInfo": _build_zone,
    "ndarray": lambda state: _build_array(*state),
    "memmap": _build_memmap,
    "Timestamp": build_timestamp,
    **CONTAINER_BUILDERS,
    "scalar": lambda state: _build_array(*state)[()],
}
