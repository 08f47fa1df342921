"""``state_of``: the values that tell an object of any type from others, as the module ``copy`` finds them."""

import copyreg
import threading
from functools import cache
from typing import Any

from pentad._caching.connection import Connection

_COPY_PROTOCOL = 4
# These have no state that a result could depend on. The object around a cached function names that function.
_STATELESS: tuple[type, ...] = (
    object,
    type(threading.Lock()),
    type(threading.RLock()),
    threading.local,
    type(cache(len)),
)


def state_of(value: Any) -> object:  # noqa: ANN401 - any object has the methods for a copy
    """Raises an error if the state is hidden, as in an open file."""
    if type(value) in _STATELESS:
        return None
    if isinstance(value, type):
        return value.__module__, value.__qualname__
    if isinstance(value, Connection):
        return value.real_path
    reduce = copyreg.dispatch_table.get(type(value))
    recipe = value.__reduce_ex__(_COPY_PROTOCOL) if reduce is None else reduce(value)
    if isinstance(recipe, str):
        return getattr(value, "__module__", None), recipe
    # The fourth and the fifth part are iterators over the items of a container.
    return recipe[:3], *(tuple(items or ()) for items in recipe[3:5])
