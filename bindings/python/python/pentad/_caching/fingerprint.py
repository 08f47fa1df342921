"""``Fingerprint``: tells a function from others of the same name, also across runs."""

import hashlib
import inspect
import os
import sys
from collections.abc import Callable
from datetime import date, timedelta
from decimal import Decimal
from enum import Enum
from pathlib import Path, PurePath
from types import BuiltinFunctionType, CodeType, EllipsisType, FunctionType, MethodType, ModuleType, NoneType
from uuid import UUID

from pentad._caching.types import Types
from pentad._pentad import _encode_key

_SCALARS = NoneType, bool, int, float, str, bytes
_WITH_EXACT_REPR: tuple[type, ...] = complex, range, EllipsisType, date, timedelta, Decimal, UUID
# All scripts have these names, the second one in a spawned worker.
_SCRIPTS = "__main__", "__mp_main__"


class Fingerprint:
    """Covers the file and the code of a function, and its ``self``, defaults, outer variables and decorators.

    Attributes:
        name: Is equal in every run for the same function with the same constants.
        objects: The captured objects that the name does not cover, because they can change.
    """

    def __init__(self, function: Callable[..., object], ignored: object) -> None:
        self.objects: list[object] = []
        self._seen = [ignored]
        module = "__main__" if function.__module__ in _SCRIPTS else function.__module__
        self.name = f"{module}.{function.__qualname__}"
        is_global = _is_global(function)
        if is_global and _is_installed(inspect.unwrap(function).__globals__):
            return
        parts = [self._describe(function)]
        if is_global:
            # Its defaults and decorators belong to its module, so they count with the contents that they have now.
            parts += map(_contents_of, self.objects)
            self.objects.clear()
        self.name += "@" + hashlib.sha256(_encode_key(parts, None)).hexdigest()[:32]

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
        for position, seen in enumerate(self._seen):
            if value is seen:
                return ["seen", position]
        self._seen.append(value)
        if isinstance(value, FunctionType):
            return self._describe_function(value)
        self.objects.append(value)
        return ["object", kind.__qualname__, self._describe(inspect.getattr_static(value, "__wrapped__", None))]

    def _describe_function(self, function: FunctionType) -> object:
        code = function.__code__
        parts: list[object] = [code, function.__defaults__, *(function.__kwdefaults__ or {}).items()]
        parts.append(vars(function).get("__wrapped__"))
        for name, cell in zip(code.co_freevars, function.__closure__ or (), strict=True):
            try:
                parts.append(cell.cell_contents)
            except ValueError:
                # The variable has no value yet. In a recursive function, it will be the function itself.
                parts.append(None if name == code.co_name else cell)
        return ["function", _origin(function.__globals__), self._describe(tuple(parts))]


def _contents_of(value: object) -> bytes | None:
    """An object of an unknown type, such as a lock or a client, is left out like a global variable."""
    try:
        return _encode_key(value, None, Types(()).reduce)
    except (TypeError, ValueError):
        return None


def _is_global(function: Callable[..., object]) -> bool:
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
