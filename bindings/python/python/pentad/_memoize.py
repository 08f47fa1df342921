"""The wrappers that ``Cache.memoize`` makes."""

# ruff: noqa: ANN401 - a wrapper passes on any arguments

import inspect
from collections.abc import Awaitable, Callable, Container
from functools import wraps
from typing import TYPE_CHECKING, Any, ParamSpec, Protocol, Self, TypeVar, cast, overload

from pentad._pentad import _encode_key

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


def _name_of(named: Callable[..., object]) -> str:
    name = getattr(named, "__qualname__", None)
    if name is None or name.endswith("<lambda>"):
        raise TypeError(f"{named!r} has no name of its own; pass one to memoize")
    # A spawned worker imports the main module under another name.
    module = "__main__" if named.__module__ == "__mp_main__" else named.__module__
    return f"{module}.{name}"


def memoized(
    cache: "Cache",
    function: Callable[_P, _T_co],
    name: str | None,
    typed: bool,
    expire: float | None,
    ignore: Container[int | str],
) -> Memoized[_P, _T_co]:
    """See ``Cache.memoize``."""
    if name is None:
        name = _name_of(function)

    def key_of(*args: object, **kwargs: object) -> tuple[object, ...]:
        if ignore:
            args = tuple(value for position, value in enumerate(args) if position not in ignore)
        if kwargs:
            kwargs = {keyword: kwargs[keyword] for keyword in sorted(kwargs) if keyword not in ignore}
        # The keywords are one item, so no positional arguments give the same key.
        key = (name, *args, tuple(kwargs.items()) if kwargs else None)
        if typed:
            return (*key, " ".join(_name_of(type(value)) for value in (*args, *kwargs.values())))
        return key

    def keep(encoded_key: bytes, result: object) -> object:
        """The key is encoded before the call, because the function may change its arguments."""
        if expire is None or expire > 0:
            cache._put(encoded_key, result, expire)
        return result

    def call(*args: Any, **kwargs: Any) -> object:
        key = wrapper.__cache_key__(*args, **kwargs)
        result = cache.get(key, _ABSENT)
        if result is not _ABSENT:
            return result
        return keep(_encode_key(key, cache._dumps), function(*args, **kwargs))

    async def call_async(*args: Any, **kwargs: Any) -> object:
        key = wrapper.__cache_key__(*args, **kwargs)
        result = cache.get(key, _ABSENT)
        if result is not _ABSENT:
            return result
        return keep(_encode_key(key, cache._dumps), await cast("Awaitable[object]", function(*args, **kwargs)))

    chosen = call_async if inspect.iscoroutinefunction(function) else call
    wrapper = cast("Memoized[_P, _T_co]", wraps(function)(chosen))
    vars(wrapper)["__cache_key__"] = key_of
    return wrapper
