"""The names and the states of the containers of ``collections``. ``types.py`` has the rules for both."""

# ruff: noqa: ANN401 - each type has its own state

from collections import ChainMap, Counter, OrderedDict, UserDict, UserList, UserString, defaultdict, deque
from collections.abc import Callable
from typing import Any

# An entry names the factory of a defaultdict, and must not make the cache call any other function.
_FACTORIES: dict[str, type] = {
    kind.__name__: kind
    for kind in (bool, int, float, str, bytes, list, tuple, dict, set, frozenset, Counter, OrderedDict, deque)
}
# The attributes that a new container has.
_ATTRIBUTES: dict[type, set[str]] = {
    Counter: set(),
    OrderedDict: set(),
    ChainMap: {"maps"},
    UserDict: {"data"},
    UserList: {"data"},
    UserString: {"data"},
}


def reduce_container(value: Any) -> tuple[str, object] | None:
    """The name of the type and the state, or None for any other type."""
    kind = type(value)
    if kind is deque:
        return "deque", (list(value), value.maxlen)
    if kind is defaultdict:
        return "defaultdict", (_name_of_factory(value.default_factory), dict(value))
    if kind not in _ATTRIBUTES:
        return None
    if vars(value).keys() != _ATTRIBUTES[kind]:
        raise TypeError(f"a cache needs a codec for a {kind.__name__} with attributes of its own")
    if kind in (Counter, OrderedDict):
        return kind.__name__, dict(value.items())
    return kind.__name__, value.maps if kind is ChainMap else value.data


def _name_of_factory(factory: Any) -> str | None:
    if factory is None:
        return None
    if factory not in _FACTORIES.values():
        raise TypeError(f"a cache cannot store a defaultdict with the factory {factory!r}; convert it with dict()")
    return str(factory.__name__)


def _build_defaultdict(state: Any) -> object:
    name, items = state
    return defaultdict(None if name is None else _FACTORIES[name], items)


CONTAINER_BUILDERS: dict[str, Callable[[Any], object]] = {
    "Counter": Counter,
    "OrderedDict": OrderedDict,
    "UserDict": UserDict,
    "UserList": UserList,
    "UserString": UserString,
    "ChainMap": lambda maps: ChainMap(*maps),
    "deque": lambda state: deque(*state),
    "defaultdict": _build_defaultdict,
}
