"""``Fingerprint``: tells a function from others of the same name, also across runs."""

import hashlib
import inspect
import os
import sys
from collections.abc import Callable
from contextlib import suppress
from datetime import date, timedelta
from decimal import Decimal
from enum import Enum
from logging import Logger
from pathlib import Path, PurePath
from types import BuiltinFunctionType, CellType, CodeType, EllipsisType, FunctionType, MethodType, ModuleType, NoneType
from typing import TYPE_CHECKING
from uuid import UUID

from pentad._caching.state import state_of
from pentad._caching.types import Types
from pentad._pentad import _encode_key

if TYPE_CHECKING:
    from pentad._cache import Cache

_SCALARS = NoneType, bool, int, float, str, bytes
_WITH_EXACT_REPR: tuple[type, ...] = complex, range, EllipsisType, date, timedelta, Decimal, UUID
# All scripts have these names, the second one in a spawned worker.
_SCRIPTS = "__main__", "__mp_main__"
_STANDARD_TYPES = Types(())
# An outline has the attributes of this many objects. Further ones count by their identity, like these kinds.
_OUTLINED_OBJECTS_MAX = 64
_WITHOUT_OUTLINE: tuple[type, ...] = type, ModuleType, FunctionType, Logger
# The name of a global function covers this many objects and functions. Further ones are opaque.
_DESCRIBED_OBJECTS_MAX = 1000


class Fingerprint:
    """Covers the file and the code of a function, and its ``self``, defaults, outer variables and decorators.

    Attributes:
        name: Is equal in every run for the same function, if the values that it captures are equal.
        opaque: The captured objects that the name does not cover, because the cache cannot encode them.
    """

    def __init__(self, function: Callable[..., object], cache: "Cache", *, is_global: bool) -> None:
        self.opaque: list[object] = []
        self._encode = cache._encode_key
        self._seen: list[object] = [cache]
        self._positions = {id(cache): 0}
        self._objects: list[object] = []
        self._variables: list[tuple[CellType, object]] = []
        self._encodable: list[object] = []
        self._digests: list[bytes] = []
        self._outlines: list[_Outline] = []
        module = "__main__" if function.__module__ in _SCRIPTS else function.__module__
        self.name = f"{module}.{function.__qualname__}"
        if is_global and _is_installed(inspect.unwrap(function).__globals__):
            return
        parts = [self._describe(function)]
        # The defaults and decorators of a global function belong to its module, so only their first state counts.
        parts += map(self._describe_contents if is_global else self._note_contents, self._objects)
        self.name += "@" + hashlib.sha256(_encode_key(parts, None)).hexdigest()[:32]

    def has_changed(self) -> bool:
        """Whether an outer variable has another object now, or a captured object has other contents."""
        for cell, value in self._variables:
            if _value_of(cell) is not value:
                return True
        if list(map(self._digest_of, self._encodable)) != self._digests:
            return True
        return any(map(_Outline.has_changed, self._outlines))

    def _describe_contents(self, value: object) -> object:
        """Adds the objects inside an unknown object to ``_objects``, so their turn comes later."""
        with suppress(TypeError, ValueError):
            return _encode_key(value, None, _STANDARD_TYPES.reduce)
        # The methods of an unknown object may raise anything.
        with suppress(Exception):
            if len(self._seen) <= _DESCRIBED_OBJECTS_MAX:
                return self._describe(state_of(value))
        self.opaque.append(value)
        return None

    def _note_contents(self, value: object) -> bytes | None:
        digest = self._digest_of(value)
        if digest is None:
            self.opaque.append(value)
            self._outlines.append(_Outline(value, self._seen[0]))
        else:
            self._encodable.append(value)
            self._digests.append(digest)
        return digest

    def _digest_of(self, value: object) -> bytes | None:
        try:
            return hashlib.sha256(self._encode(value)).digest()
        except Exception:
            # A codec may raise anything.
            return None

    def _describe(self, value: object) -> object:
        kind = type(value)
        if kind in _SCALARS:
            return value
        if kind in _WITH_EXACT_REPR or isinstance(value, PurePath):
            return ["repr", repr(value)]
        if type(value) is tuple:
            return tuple(map(self._describe, value))
        if type(value) is frozenset:
            return ["set", sorted(_encode_key([self._describe(item)], None) for item in value)]
        if isinstance(value, slice):
            return ["slice", self._describe((value.start, value.stop, value.step))]
        if isinstance(value, Enum):
            return ["enum", self._describe((kind, value.value))]
        if isinstance(value, CodeType):
            parameters = value.co_argcount, value.co_kwonlyargcount, value.co_flags, value.co_varnames
            return [value.co_code, value.co_exceptiontable, value.co_names, parameters, self._describe(value.co_consts)]
        if isinstance(value, ModuleType):
            return ["module", _origin(vars(value))]
        if isinstance(value, type) and _is_in_module(value):
            return ["class", self._describe(sys.modules[value.__module__]), value.__qualname__]
        if isinstance(value, MethodType):
            return ["method", self._describe((value.__func__, value.__self__))]
        if isinstance(value, BuiltinFunctionType):
            return ["builtin", value.__qualname__, self._describe(value.__self__)]
        if id(value) in self._positions:
            return ["seen", self._positions[id(value)]]
        self._positions[id(value)] = len(self._seen)
        self._seen.append(value)
        if isinstance(value, FunctionType):
            if value.__code__.co_qualname.startswith("memoized.") and "__cache_key__" in vars(value):
                return ["memoized", self._describe(vars(value)["__wrapped__"])]
            return self._describe_function(value)
        self._objects.append(value)
        return ["object", kind.__qualname__, self._describe(inspect.getattr_static(value, "__wrapped__", None))]

    def _describe_function(self, function: FunctionType) -> object:
        code = function.__code__
        parts: list[object] = [code, function.__defaults__, *(function.__kwdefaults__ or {}).items()]
        parts.append(vars(function).get("__wrapped__"))
        for name, cell in zip(code.co_freevars, function.__closure__ or (), strict=True):
            value = _value_of(cell)
            self._variables.append((cell, value))
            # In a recursive function, a variable without a value will be the function itself.
            parts.append(None if value is cell and name == code.co_name else value)
        return ["function", _origin(function.__globals__), self._describe(tuple(parts))]


class _Outline:
    """Notices changes of an object that the cache cannot encode: in its items, its attributes, and theirs."""

    def __init__(self, value: object, cache: object) -> None:
        self._value = value
        self._cache = cache
        # These objects stay alive, so no others get their ids.
        self._unknown: dict[int, object] = {id(cache): cache}
        self._digest: bytes | None = None
        with suppress(RuntimeError, ValueError):
            self._digest = hashlib.sha256(_encode_key([value], None, self._reduce)).digest()

    def has_changed(self) -> bool:
        """An object that contains itself always counts as changed."""
        return self._digest is None or _Outline(self._value, self._cache)._digest != self._digest

    def _reduce(self, value: object) -> tuple[str, object]:
        with suppress(TypeError):
            if known := _STANDARD_TYPES.reduce(value):
                return known
        is_new = id(value) not in self._unknown
        self._unknown[id(value)] = value
        if not is_new or len(self._unknown) > _OUTLINED_OBJECTS_MAX or isinstance(value, _WITHOUT_OUTLINE):
            return "object", id(value)
        items: object = None
        if isinstance(value, dict):
            items = dict(value)
        elif isinstance(value, list | tuple | set):
            items = list(value)
        elif isinstance(value, bytearray):
            items = bytes(value)
        try:
            attributes = object.__getstate__(value)
        except TypeError:
            # It has a part in C, which is not visible.
            attributes = getattr(value, "__dict__", None)
        return "object", (id(value), items, attributes)


def _value_of(cell: CellType) -> object:
    """The cell itself stands for a variable that has no value yet."""
    try:
        return cell.cell_contents
    except ValueError:
        return cell


def is_global_function(function: Callable[..., object]) -> bool:
    """Whether its module has this function under its name, or is just defining that name."""
    inner = inspect.unwrap(function, stop=inspect.ismethod)
    if not inspect.isfunction(inner) or "<locals>" in inner.__code__.co_qualname:
        return False
    return inner.__globals__.get(inner.__code__.co_qualname.partition(".")[0], function) is function


def _is_in_module(kind: type) -> bool:
    return getattr(sys.modules.get(kind.__module__), kind.__qualname__, None) is kind


def _is_installed(variables: dict[str, object]) -> bool:
    """The name of an installed module is unique, whereas many projects have a ``main`` or a ``utils``."""
    folders = Path(str(variables.get("__file__"))).parts
    return variables.get("__name__") not in _SCRIPTS and ("site-packages" in folders or "dist-packages" in folders)


def _origin(variables: dict[str, object]) -> str:
    file = variables.get("__file__")
    if isinstance(file, str) and not _is_installed(variables):
        return os.path.realpath(file)
    return str(variables.get("__name__"))
