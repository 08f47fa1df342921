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

_PICKLE_HOOKS = "__reduce__", "__reduce_ex__", "__getstate__", "__setstate__"


class ListedClass:
    """A class of ``types=``. Its name has a dot, unlike the names of the standard types."""

    def __init__(self, kind: Any) -> None:
        self._fields = _fields_of(kind)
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
        members, attributes = contents
        if issubclass(self._kind, tuple):
            value = tuple.__new__(self._kind, members)
        else:
            value = object.__new__(self._kind)
            for name in self._slots:
                if name in members:
                    object.__setattr__(value, name, members[name])
        if attributes:
            vars(value).update(attributes)
        return value


def _is_model(kind: type) -> bool:
    pydantic = sys.modules.get("pydantic")
    return pydantic is not None and issubclass(kind, pydantic.BaseModel) and hasattr(kind, "model_fields")


def _is_plain(kind: Any) -> bool:
    """Whether the attributes are all that an object has. A hook for pickle says that they are not."""
    has_hooks = any(getattr(kind, hook, None) is not getattr(object, hook, None) for hook in _PICKLE_HOOKS)
    return kind.__new__ is object.__new__ and inspect.isfunction(kind.__init__) and not has_hooks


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
            return sorted(inspect.signature(kind).parameters)
    raise TypeError(
        "types takes dataclasses, named tuples, enums, models of pydantic 2, and classes with an __init__ "
        f"but no __new__ or hooks for pickle, not {kind!r}"
    )
