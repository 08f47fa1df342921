"""The wrappers that ``Cache.memoize`` makes."""

# ruff: noqa: ANN401 - a wrapper passes on any arguments

import inspect
import logging
import operator
import os
import warnings
from collections.abc import Awaitable, Callable, Container
from functools import wraps
from typing import TYPE_CHECKING, Any, ParamSpec, Protocol, Self, TypeVar, cast, overload

from pentad._caching.fingerprint import Fingerprint
from pentad._caching.tags import Tag

if TYPE_CHECKING:
    from pentad._cache import Cache

_P = ParamSpec("_P")
_T_co = TypeVar("_T_co", covariant=True)
_ABSENT = object()


class Memoized(Protocol[_P, _T_co]):
    """A memoized function, for type checkers. ``__cache_key__`` gives the key of a call."""

    def __call__(self, *args: _P.args, **kwargs: _P.kwargs) -> _T_co: ...
    def __wrapped__(self, *args: _P.args, **kwargs: _P.kwargs) -> _T_co: ...
    def __cache_key__(self, *args: _P.args, **kwargs: _P.kwargs) -> tuple[object, ...]: ...
    @overload
    def __get__(self, instance: None, owner: type, /) -> Self: ...
    @overload
    def __get__(self, instance: object, owner: type, /) -> Callable[..., _T_co]: ...


class Definition:
    """A function that was memoized without a name, and the name of its results."""

    def __init__(self, function: Callable[..., object], cache: object = None) -> None:
        self.fingerprint = Fingerprint(function, ignored=cache)
        self.name = self.fingerprint.name
        if self.fingerprint.objects:
            self.name += f"-{os.urandom(16).hex()}"

    def conflicts_with(self, other: Self) -> bool:
        """Whether the two may give different results."""
        ours = self.fingerprint
        theirs = other.fingerprint
        return ours.name != theirs.name or any(map(operator.is_not, ours.objects, theirs.objects))


def _name_of(function: Callable[..., object], cache: "Cache") -> str:
    label = getattr(function, "__qualname__", None)
    if label is None or label.endswith("<lambda>"):
        raise TypeError(f"{function!r} has no name of its own; pass one to memoize")
    definition = Definition(function, cache)
    if not definition.fingerprint.objects:
        return definition.name
    previous = cache._definitions.get(label)
    if previous is None:
        # Such code is correct, so it must also run where warnings are errors.
        logging.getLogger("pentad").warning(
            "%s captures an object of the type %s, so later runs cannot reuse its results; pass name= to memoize",
            label,
            type(definition.fingerprint.objects[0]).__qualname__,
        )
    elif not definition.conflicts_with(previous):
        return previous.name
    cache._definitions[label] = definition
    return definition.name


def memoized(
    cache: "Cache",
    function: Callable[_P, _T_co],
    name: str | None,
    expire: float | None,
    ignore: Container[int | str],
    tag: Tag | None = None,
) -> Memoized[_P, _T_co]:
    """See ``Cache.memoize``."""
    if name is None:
        name = _name_of(function, cache)

    def key_of(*args: object, **kwargs: object) -> tuple[object, ...]:
        if ignore:
            args = tuple(value for position, value in enumerate(args) if position not in ignore)
        if kwargs:
            kwargs = {keyword: kwargs[keyword] for keyword in sorted(kwargs) if keyword not in ignore}
        # The keywords are one item, so no positional arguments give the same key.
        return (name, *args, tuple(kwargs.items()) if kwargs else None)

    def look_up(encoded_key: bytes) -> object:
        try:
            return cache._get(encoded_key, _ABSENT)
        except Exception as error:
            warnings.warn(f"cannot read a cached result of {name}: {error}", RuntimeWarning, stacklevel=3)
            return _ABSENT

    def keep(encoded_key: bytes, result: object) -> object:
        """The key is encoded before the call, because the function may change its arguments."""
        if expire is None or expire > 0:
            try:
                cache._put(encoded_key, result, expire, tag)
            except Exception as error:
                warnings.warn(f"cannot cache a result of {name}: {error}", RuntimeWarning, stacklevel=3)
        return result

    def call(*args: Any, **kwargs: Any) -> object:
        encoded_key = cache._encode_key(wrapper.__cache_key__(*args, **kwargs))
        result = look_up(encoded_key)
        if result is not _ABSENT:
            return result
        return keep(encoded_key, function(*args, **kwargs))

    async def call_async(*args: Any, **kwargs: Any) -> object:
        encoded_key = cache._encode_key(wrapper.__cache_key__(*args, **kwargs))
        result = look_up(encoded_key)
        if result is not _ABSENT:
            return result
        return keep(encoded_key, await cast("Awaitable[object]", function(*args, **kwargs)))

    chosen = call_async if inspect.iscoroutinefunction(function) else call
    wrapper = cast("Memoized[_P, _T_co]", wraps(function)(chosen))
    vars(wrapper)["__cache_key__"] = key_of
    return wrapper
