"""The tag of an entry. It comes before the value, so ``Cache.evict`` decodes no values.

In the terms of ``src/encoding.rs``, such an entry has the type "tagged", and its state is the tag and the value.
"""

from collections.abc import Callable
from typing import Any, cast

from pentad._pentad import _decode, _encode_key, _encode_value

Tag = str | bytes | int | float

_START = b"x(s\x06tagged("
_END = b".."


def prefix_of(tag: Tag) -> bytes:
    """The first bytes of all entries with this tag, and of no others."""
    if type(tag) not in (str, bytes, int, float):
        raise TypeError(f"a tag must be str, bytes, int or float, not {type(tag).__qualname__}")
    return _START + _encode_key(tag, None)


def encode_tagged(
    tag: Tag, value: object, dumps: Callable[[Any], bytes | str] | None, reduce: Callable[[Any], object]
) -> bytes:
    """Like ``_encode_value``, with a tag."""
    if dumps is not None:
        return prefix_of(tag) + _encode_value(value, dumps) + _END
    # The decoder counts three more levels. The lists make the encoder refuse what could not be read.
    return prefix_of(tag) + _encode_value([[[value]]], None, reduce)[3:-3] + _END


def tag_of(data: bytes | None) -> Tag | None:
    """The tag of an entry, if it has one."""
    if data is None or not data.startswith(_START):
        return None
    return cast("Tag", _decode(data.removeprefix(_START), None))
