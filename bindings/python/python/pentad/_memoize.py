"""The wrappers that ``Cache.memoize`` makes."""

# ruff: noqa: ANN401 - a wrapper passes on any arguments

import inspect
import sys
from collections.abc import Awaitable, Callable, Container
from contextlib import suppress
from functools import wraps
from pathlib import Path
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


class Definition:
    """The code of a function, and the objects that it has captured: ``self``, defaults and outer variables."""

    def __init__(self, function: Callable[..., object]) -> None:
        self.code: object = None
        self.captured: list[object] = [getattr(function, "__self__", None)]
        inner = inspect.unwrap(function)
        if inspect.isfunction(inner):
            self.code = inner.__code__
            self.captured += inner.__defaults__ or ()
            self.captured += (inner.__kwdefaults__ or {}).values()
            for cell in inner.__closure__ or ():
                # The cell of a recursive function is still empty.
                with suppress(ValueError):
                    self.captured.append(cell.cell_contents)

    def conflicts_with(self, other: Self) -> bool:
        """New code is no conflict, because a reload or a notebook defines a function again."""
        return self.code is other.code and not all(map(_is_same, self.captured, other.captured))


def _is_same(first: object, second: object) -> bool:
    if first is second:
        return True
    try:
        # Two equal lists may differ later; they have no hash.
        return hash(first) == hash(second) and _encode_key([first], None) == _encode_key([second], None)
    except (TypeError, ValueError):
        return False


def _name_of(named: Callable[..., object]) -> str:
    name = getattr(named, "__qualname__", None)
    if name is None or name.endswith("<lambda>"):
        raise TypeError(f"{named!r} has no name of its own; pass one to memoize")
    module = named.__module__
    # All scripts have these names, the second one in a spawned worker.
    if module in ("__main__", "__mp_main__"):
        module = Path(getattr(sys.modules[module], "__file__", None) or "__main__").name
    return f"{module}.{name}"


def memoized(
    cache: "Cache",
    function: Callable[_P, _T_co],
    name: str | None,
    expire: float | None,
    ignore: Container[int | str],
) -> Memoized[_P, _T_co]:
    """See ``Cache.memoize``."""
    if name is None:
        name = _name_of(function)
        definition = Definition(function)
        if definition.conflicts_with(cache._definitions.get(name, definition)):
            raise TypeError(
                f"{name} is already memoized for another object or other outer variables, and both would share "
                "their results; give each its own name, as in memoize(name=...)"
            )
        cache._definitions[name] = definition

    def key_of(*args: object, **kwargs: object) -> tuple[object, ...]:
        if ignore:
            args = tuple(value for position, value in enumerate(args) if position not in ignore)
        if kwargs:
            kwargs = {keyword: kwargs[keyword] for keyword in sorted(kwargs) if keyword not in ignore}
        # The keywords are one item, so no positional arguments give the same key.
        return (name, *args, tuple(kwargs.items()) if kwargs else None)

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
        return keep(_encode_key(key, cache._key_dumps), function(*args, **kwargs))

    async def call_async(*args: Any, **kwargs: Any) -> object:
        key = wrapper.__cache_key__(*args, **kwargs)
        result = cache.get(key, _ABSENT)
        if result is not _ABSENT:
            return result
        return keep(_encode_key(key, cache._key_dumps), await cast("Awaitable[object]", function(*args, **kwargs)))

    chosen = call_async if inspect.iscoroutinefunction(function) else call
    wrapper = cast("Memoized[_P, _T_co]", wraps(function)(chosen))
    vars(wrapper)["__cache_key__"] = key_of
    return wrapper
