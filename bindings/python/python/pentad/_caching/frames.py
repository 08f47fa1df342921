"""The state of a ``Timestamp`` of pandas, and of a ``DataFrame`` or a ``Series`` if the caller lists that class.

Invariant: a table comes back with the same values, dtypes and labels, or is refused when it is stored.
"""

# ruff: noqa: ANN401 - pandas is optional, and has no annotations

import sys
from contextlib import suppress
from typing import Any


def is_frame(kind: type) -> bool:
    """Whether ``ListedFrame`` takes this class."""
    pandas = sys.modules.get("pandas")
    return pandas is not None and (kind is pandas.DataFrame or kind is pandas.Series)


def reduce_timestamp(value: Any) -> tuple[str, object] | None:
    """The name and the state of a ``Timestamp`` or of ``NaT``, or None for any other type."""
    pandas = sys.modules.get("pandas")
    if type(value) is getattr(pandas, "Timestamp", None):
        # This is the time in UTC, with its unit.
        return "Timestamp", (value.to_datetime64(), value.tzinfo)
    if pandas is not None and value is getattr(pandas, "NaT", None):
        return "Timestamp", None
    return None


def build_timestamp(state: Any) -> object:
    """The inverse of ``reduce_timestamp``."""
    import pandas

    if state is None:
        return pandas.NaT
    time, zone = state
    timestamp = pandas.Timestamp(time)
    return timestamp if zone is None else timestamp.tz_localize("UTC").tz_convert(zone)


class ListedFrame:
    """Has the calls of ``ListedClass``."""

    def __init__(self, kind: type) -> None:
        # The module of the class differs between the versions of pandas.
        self.name = f"pandas.{kind.__name__}"
        self._is_series = kind.__name__ == "Series"

    def state_of(self, table: Any) -> object:
        """The labels, the columns and the metadata."""
        if self._is_series:
            names = table.name
            columns = [_values_state(table)]
        else:
            names = _index_state(table.columns)
            columns = [_values_state(column) for _, column in table.items()]
        return _index_state(table.index), names, columns, table.attrs, table.flags.allows_duplicate_labels

    def build(self, state: Any) -> object:
        """The inverse of ``state_of``."""
        import pandas

        index_state, names, column_states, attrs, allows_duplicates = state
        index = _build_index(*index_state)
        columns = [_build_values(*column) for column in column_states]
        if self._is_series:
            (table,) = columns
            table.name = names
        else:
            # The labels come later, because pandas would align the columns by them.
            table = pandas.DataFrame(dict(enumerate(columns)), index=pandas.RangeIndex(len(index)))
            table.columns = _build_index(*names)
        table.index = index
        table.attrs = attrs
        table.flags.allows_duplicate_labels = allows_duplicates
        return table


def _values_state(values: Any) -> tuple[str, object]:
    import numpy
    import pandas

    dtype = values.dtype
    if type(dtype) is pandas.StringDtype and dtype.storage in ("python", "pyarrow"):
        texts = [text if isinstance(text, str) else None for text in values.tolist()]
        return "strings", (texts, dtype.storage == "pyarrow", dtype.na_value is pandas.NA)
    if not isinstance(dtype, numpy.dtype):
        raise TypeError(f"a cache needs a codec for a table with the dtype {dtype}")
    array = values.to_numpy()
    return ("objects", list(array)) if dtype.kind == "O" else ("array", array)


def _build_values(form: str, contents: Any) -> Any:
    """Always states the dtype, because pandas would guess another one for objects."""
    import numpy
    import pandas

    if form == "strings":
        texts, uses_arrow, uses_na = contents
        # Pandas has imported pyarrow if it is installed.
        if uses_arrow and "pyarrow" not in sys.modules:
            raise ValueError("its strings need pyarrow")
        storage = "pyarrow" if uses_arrow else "python"
        dtype = pandas.StringDtype(storage) if uses_na else pandas.StringDtype(storage, numpy.nan)
        return pandas.Series(texts, dtype=dtype)
    array = numpy.fromiter(contents, object) if form == "objects" else contents
    return pandas.Series(array, dtype=array.dtype, copy=False)


def _index_state(index: Any) -> object:
    import pandas

    if type(index) is pandas.RangeIndex:
        return "range", (index.start, index.stop, index.step), index.name, None
    if type(index) not in (pandas.Index, pandas.DatetimeIndex, pandas.TimedeltaIndex):
        raise TypeError(f"a cache needs a codec for a table with an index of the type {type(index).__name__}")
    return *_values_state(index), index.name, _frequency_of(index)


def _frequency_of(index: Any) -> str | None:
    from pandas.tseries.frequencies import to_offset

    if getattr(index, "freq", None) is None:
        return None
    # The name of a frequency leaves out its holidays, for example.
    with suppress(ValueError):
        if to_offset(index.freqstr) == index.freq:
            return str(index.freqstr)
    raise TypeError(f"a cache needs a codec for a table with the frequency {index.freq}")


def _build_index(form: str, contents: Any, name: object, frequency: str | None) -> Any:
    import pandas

    if form == "range":
        return pandas.RangeIndex.from_range(range(*contents), name=name)
    values = _build_values(form, contents)
    index = pandas.Index(values, dtype=values.dtype, name=name)
    if frequency is not None:
        index.freq = frequency
    return index
