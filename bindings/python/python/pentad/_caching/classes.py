"""``ListedClass``: the state of the objects of a class that a caller lists.

As with pickle, an object comes back without a call of ``__init__`` or of a validator, which could change it again.
"""

# ruff: noqa: ANN401 - the caller knows the classes

import dataclasses
import inspect
import sys
from enum import Enum, Flag
from types import MemberDescriptorType
from typing import Any

_CONSTRUCTOR_HOOKS = "__reduce__", "__reduce_ex__", "__getnewargs__", "__getnewargs_ex__"
_STATE_HOOKS = "__new__", "__getstate__", "__setstate__"


class ListedClass:
    """A class of ``types=``. Its name has a dot, unlike the names of the standard types."""

    def __init__(self, kind: Any) -> None:
        self._fields = _fields_of(kind)
        self._has_hooks = any(hook in self._fields for hook in _STATE_HOOKS)
        self._kind = kind
        self._is_model = _is_model(kind)
        self._slots = [
            name
            for base in kind.__mro__
            for name, member in vars(base).items()
            if isinstance(member, MemberDescriptorType)
        ]
        # A spawned worker knows the script under another name.
        module = "__main__" if kind.__module__ == "__mp_main__" else kind.__module__
        self.name = f"{module}.{kind.__qualname__}"

    def state_of(self, value: Any) -> object:
        """The names of the fields, and the contents of the object."""
        return self._fields, self._contents_of(value)

    def _contents_of(self, value: Any) -> object:
        if isinstance(value, Flag):
            return value.value
        if isinstance(value, Enum):
            return value.name
        if self._is_model:
            return value.__getstate__()
        if self._has_hooks:
            items = list.copy(value) if isinstance(value, list) else None
            return items, value.__getstate__()
        attributes = getattr(value, "__dict__", {})
        if isinstance(value, tuple):
            return tuple(value), attributes
        return {name: getattr(value, name) for name in self._slots if hasattr(value, name)}, attributes

    def build(self, state: Any) -> object:
        """The inverse of ``state_of``."""
        fields, contents = state
        if fields != self._fields:
            raise ValueError(f"{self.name} had the fields {fields}, and now has {self._fields}")
        if issubclass(self._kind, Flag):
            return self._kind(contents)
        if issubclass(self._kind, Enum):
            return self._kind.__members__[contents]
        if self._is_model:
            value = object.__new__(self._kind)
            value.__setstate__(contents)
            return value
        if self._has_hooks:
            return self._build_with_hooks(*contents)
        members, attributes = contents
        if issubclass(self._kind, tuple):
            value = tuple.__new__(self._kind, members)
        else:
            value = object.__new__(self._kind)
            self._set_slots(value, members)
        if attributes:
            vars(value).update(attributes)
        return value

    def _build_with_hooks(self, items: list[object] | None, state: Any) -> object:
        value = self._kind.__new__(self._kind)
        if items is not None:
            list.__init__(value, items)
        if state is None:
            return value
        if hasattr(self._kind, "__setstate__"):
            value.__setstate__(state)
            return value
        attributes, members = state if isinstance(state, tuple) else (state, {})
        if attributes:
            vars(value).update(attributes)
        self._set_slots(value, members)
        return value

    def _set_slots(self, value: object, members: dict[str, object]) -> None:
        for name in self._slots:
            if name in members:
                object.__setattr__(value, name, members[name])


def _is_model(kind: type) -> bool:
    pydantic = sys.modules.get("pydantic")
    return pydantic is not None and issubclass(kind, pydantic.BaseModel) and hasattr(kind, "model_fields")


def _overridden(kind: type, hooks: tuple[str, ...]) -> list[str]:
    return [hook for hook in hooks if getattr(kind, hook, None) is not getattr(object, hook, None)]


def _is_plain(kind: Any) -> bool:
    """Whether an object starts without arguments, and has nothing but its state and the items of a list."""
    if _overridden(kind, _CONSTRUCTOR_HOOKS) or not inspect.isfunction(kind.__init__):
        return False
    allocators = {base.__new__ for base in kind.__mro__} - {object.__new__, list.__new__}
    if not all(map(inspect.isfunction, allocators)):
        return False
    try:
        inspect.signature(kind.__new__).bind(kind)
    except TypeError:
        return False
    return True


def _fields_of(kind: Any) -> list[str]:
    if issubclass(type(kind), type):
        if issubclass(kind, Flag):
            return [f"{name}={member.value}" for name, member in kind.__members__.items()]
        if issubclass(kind, Enum):
            return []
        if _is_model(kind):
            return sorted(kind.model_fields)
        if issubclass(kind, tuple) and hasattr(kind, "_fields"):
            return list(kind._fields)
        # A base such as `dict` has contents outside the attributes.
        if kind.__new__ is object.__new__ and dataclasses.is_dataclass(kind):
            return sorted(field.name for field in dataclasses.fields(kind))
        if _is_plain(kind):
            _, *parameters = inspect.signature(kind.__init__).parameters
            # The hooks count as fields, because they change the meaning of a state.
            return sorted(parameters) + _overridden(kind, _STATE_HOOKS)
    raise TypeError(
        "types takes dataclasses, named tuples, enums, models of pydantic 2, tables of pandas, and classes with an "
        f"__init__ but no __reduce__, arguments for __new__ or built-in base other than list, not {kind!r}"
    )
