"""``Closure``: names the results of an inner function or a bound method by the values that it captures at each call.

Invariant: a name that other functions or runs can have gets a result only if these values were the same throughout its
call. A function that changes them itself, for example to count its calls, continues under a private name.
"""

import inspect
import logging
import os
import sys
import threading
from collections.abc import Callable
from types import FrameType
from typing import TYPE_CHECKING, NamedTuple

from pentad._caching.fingerprint import Fingerprint

if TYPE_CHECKING:
    from pentad._cache import Cache


class _Naming(NamedTuple):
    fingerprint: Fingerprint
    name: str
    is_private: bool


class Closure:
    """One memoized function.

    Attributes:
        callers: The frames that are calling the function. After Ctrl-C, it may have some that have ended.
    """

    def __init__(self, function: Callable[..., object], cache: "Cache") -> None:
        self.callers: set[FrameType] = set()
        self._function = function
        self._cache = cache
        # One attribute, so that neither another thread nor Ctrl-C separates a fingerprint from its name.
        self._naming: _Naming | None = None

    def name(self) -> str:
        """The name for a call that begins now."""
        naming = self._naming
        if naming is not None:
            if not naming.fingerprint.has_changed():
                return naming.name
            if self._is_calling_itself() and self.is_alone():
                return self._accept_own_changes(naming)
        fingerprint = self._take_fingerprint()
        if fingerprint.opaque:
            self._report_opaque(fingerprint.opaque[0])
            naming = _Naming(fingerprint, private_name(fingerprint.name), is_private=True)
        else:
            naming = _Naming(fingerprint, fingerprint.name, is_private=False)
        self._naming = naming
        return naming.name

    def name_of_result(self, name: str, *, was_alone: bool) -> str | None:
        """The name for the result of a call that began under ``name``; None if that result may be outdated."""
        naming = self._naming
        if naming is None or (naming.name == name and not naming.fingerprint.has_changed()):
            return name
        return self._accept_own_changes(naming) if was_alone and self.is_alone() else None

    def is_alone(self) -> bool:
        """Whether no other thread or task can change the captured values."""
        if threading.active_count() > 1:
            return False
        if not inspect.iscoroutinefunction(self._function):
            return True
        asyncio = sys.modules.get("asyncio")
        try:
            return asyncio is not None and len(asyncio.all_tasks()) == 1
        except RuntimeError:
            # Another library runs the coroutine.
            return False

    def _accept_own_changes(self, naming: _Naming) -> str:
        name = naming.name if naming.is_private else private_name(naming.name)
        self._naming = _Naming(self._take_fingerprint(), name, is_private=True)
        return name

    def _take_fingerprint(self) -> Fingerprint:
        return Fingerprint(self._function, self._cache, is_global=False)

    def _is_calling_itself(self) -> bool:
        frame = inspect.currentframe()
        while frame is not None and frame not in self.callers:
            frame = frame.f_back
        return frame is not None

    def _report_opaque(self, value: object) -> None:
        label = self._function.__qualname__
        if label not in self._cache._reported_closures:
            self._cache._reported_closures.add(label)
            # Such code is correct, so it must also run where warnings are errors.
            logging.getLogger("pentad").warning(
                "%s captures an object of the type %s, which the cache cannot encode, so its results are lost when it "
                "is defined again; to keep them, memoize a top-level function that takes the values as arguments",
                label,
                type(value).__qualname__,
            )


def private_name(name: str) -> str:
    """A name that no other function or run has."""
    return f"{name}-{os.urandom(16).hex()}"
