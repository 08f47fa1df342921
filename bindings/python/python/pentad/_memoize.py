"""The wrappers that ``Cache.memoize`` makes."""

# ruff: noqa: ANN401 - a wrapper passes on any arguments

import inspect
import logging
import sys
import warnings
from collections.abc import Awaitable, Callable, Container
from functools import wraps
from typing import TYPE_CHECKING, Any, ParamSpec, Protocol, Self, TypeVar, cast, overload

from pentad._caching.closure import Closure, private_name
from pentad._caching.fingerprint import Fingerprint, is_global_function
from pentad._caching.tags import Tag
from pentad._pentad import _encode_key

if TYPE_CHECKING:
    from pentad._cache import Cache

_P = ParamSpec("_P")
_T_co = TypeVar("_T_co", covariant=True)
_ABSENT = object()


class Memoized(Protocol[_P, _T_co]):
    """A memoized function, for type checkers. ``__cache_key__`` gives the key of a call."""

    __name__: str
    __qualname__: str

    def __call__(self, *args: _P.args, **kwargs: _P.kwargs) -> _T_co: ...
    def __wrapped__(self, *args: _P.args, **kwargs: _P.kwargs) -> _T_co: ...
    def __cache_key__(self, *args: _P.args, **kwargs: _P.kwargs) -> tuple[object, ...]: ...
    @overload
    def __get__(self, instance: None, owner: type, /) -> Self: ...
    @overload
    def __get__(self, instance: object, owner: type, /) -> Callable[..., _T_co]: ...


class _Computation:
    """One run of a function after a miss. Its key was encoded before, because the function may change its arguments."""

    def __init__(self, closure: Closure | None, key: object, encoded_key: bytes) -> None:
        # A program may replace `__cache_key__`, and then answers for the whole key.
        name = key[0] if isinstance(key, tuple) and key else None
        self._name = name if isinstance(name, str) else ""
        self._closure = closure if self._name else None
        self._encoded_key = encoded_key
        self._was_alone = self._closure is not None and self._closure.is_alone()

    def __enter__(self) -> Self:
        if self._closure is not None:
            self._closure.callers.add(sys._getframe(1))
        return self

    def __exit__(self, *_: object) -> None:
        if self._closure is not None:
            self._closure.callers.discard(sys._getframe(1))

    def key_of_result(self) -> bytes | None:
        """None if the result must not be stored."""
        if self._closure is None:
            return self._encoded_key
        name = self._closure.name_of_result(self._name, was_alone=self._was_alone)
        if name is None:
            return None
        return self._encoded_key.replace(_encode_key(self._name, None), _encode_key(name, None), 1)


def _name_of(function: Callable[..., object], cache: "Cache") -> str | Closure:
    label = getattr(function, "__qualname__", None)
    if label is None or label.endswith("<lambda>"):
        raise TypeError(
            f"{function!r} has no name of its own; pass one to memoize, and let it differ with the values "
            "that the function captures"
        )
    if not is_global_function(function):
        return Closure(function, cache)
    fingerprint = Fingerprint(function, cache, is_global=True)
    if not fingerprint.opaque:
        return fingerprint.name
    logging.getLogger("pentad").warning(
        "the defaults or decorators of %s have an object of the type %s, which the cache cannot compare, so no other "
        "process reuses its results; to share them, pass `name=` to memoize, and let it differ when the results do",
        label,
        type(fingerprint.opaque[0]).__qualname__,
    )
    return private_name(fingerprint.name)


def memoized(
    cache: "Cache",
    function: Callable[_P, _T_co],
    name: str | None,
    expire: float | None,
    ignore: Container[int | str],
    tag: Tag | None = None,
) -> Memoized[_P, _T_co]:
    """See ``Cache.memoize``."""
    naming = _name_of(function, cache) if name is None else name
    label = function.__qualname__ if isinstance(naming, Closure) else naming
    closure = naming if isinstance(naming, Closure) else None

    def key_of(*args: object, **kwargs: object) -> tuple[object, ...]:
        if ignore:
            args = tuple(value for position, value in enumerate(args) if position not in ignore)
        if kwargs:
            kwargs = {keyword: kwargs[keyword] for keyword in sorted(kwargs) if keyword not in ignore}
        # The keywords are one item, so no positional arguments give the same key.
        return (naming if closure is None else closure.name(), *args, tuple(kwargs.items()) if kwargs else None)

    def look_up(encoded_key: bytes) -> object:
        try:
            return cache._get(encoded_key, _ABSENT)
        except Exception as error:
            warnings.warn(f"cannot read a cached result of {label}: {error}", RuntimeWarning, stacklevel=3)
            return _ABSENT

    def keep(encoded_key: bytes | None, result: object) -> object:
        if encoded_key is not None and (expire is None or expire > 0):
            try:
                cache._put(encoded_key, result, expire, tag)
            except Exception as error:
                warnings.warn(f"cannot cache a result of {label}: {error}", RuntimeWarning, stacklevel=3)
        return result

    def call(*args: Any, **kwargs: Any) -> object:
        key = wrapper.__cache_key__(*args, **kwargs)
        encoded_key = cache._encode_key(key)
        result = look_up(encoded_key)
        if result is not _ABSENT:
            return result
        with _Computation(closure, key, encoded_key) as computation:
            result = function(*args, **kwargs)
        return keep(computation.key_of_result(), result)

    async def call_async(*args: Any, **kwargs: Any) -> object:
        key = wrapper.__cache_key__(*args, **kwargs)
        encoded_key = cache._encode_key(key)
        result = look_up(encoded_key)
        if result is not _ABSENT:
            return result
        with _Computation(closure, key, encoded_key) as computation:
            result = await cast("Awaitable[object]", function(*args, **kwargs))
        return keep(computation.key_of_result(), result)

    chosen = call_async if inspect.iscoroutinefunction(function) else call
    wrapper = cast("Memoized[_P, _T_co]", wraps(function)(chosen))
    vars(wrapper)["__cache_key__"] = key_of
    return wrapper
