"""A table of pandas comes back exactly, or is refused."""

import pickle
from pathlib import Path

import numpy
import pandas
import pytest
from pandas.testing import assert_frame_equal, assert_series_equal

import pentad

TYPES = [pandas.DataFrame, pandas.Series]
DTYPES = ["bool", "uint8", "int64", "float32", "complex128", "M8[s]", "m8[ns]", "object", "str", "string"]


def test_tables_come_back_exactly(tmp_path: Path) -> None:
    table = pandas.DataFrame({dtype: pandas.Series([1, 0, 1]).astype(dtype) for dtype in DTYPES})
    table["mixed"] = [None, float("nan"), numpy.int8(1)]
    table["pairs"] = [(1, 2), (3, 4), (5, 6)]
    table["text"] = pandas.Series(["a", None, ""], dtype=object)
    table["dates"] = pandas.Series([pandas.Timestamp(0).to_pydatetime()] * 3, dtype=object)
    table.attrs["unit"] = "m"
    frames = [
        pandas.DataFrame(),
        table.iloc[:0],
        table[[]],
        table.iloc[::-2].rename_axis(index="row", columns="column"),
        table[["str", "string", "str"]].reindex([0, 0, 7]),
        table.set_flags(allows_duplicate_labels=False),
        table.set_axis(pandas.date_range("2024-01-01", periods=3, freq="B")),
        *(table.set_index(name) for name in [*DTYPES, "pairs", "text"]),
    ]
    with pentad.Cache(tmp_path, types=TYPES) as cache:
        worker = pickle.loads(pickle.dumps(cache))
        for frame in frames:
            cache["k"] = frame
            assert_frame_equal(worker["k"], frame, check_exact=True, check_index_type=True, check_column_type=True)
            assert worker["k"].attrs == frame.attrs
            assert getattr(worker["k"].index, "freq", None) == getattr(frame.index, "freq", None)
        for name in table:
            cache["k"] = table[name]
            assert_series_equal(worker["k"], table[name], check_exact=True, check_index_type=True)
        with pytest.raises(pentad.WrongTypeError, match="Series; list it"):
            pentad.Cache(tmp_path).get("k")


def test_other_tables_are_refused_by_name(tmp_path: Path) -> None:
    workdays = pandas.bdate_range("2024-01-01", periods=1, freq="C", holidays=["2024-01-02"])
    refused = {
        "category": pandas.Series([1], dtype="category"),
        "Int64": pandas.Series([1], dtype="Int64"),
        "UTC": pandas.Series([1], pandas.to_datetime([0], utc=True)),
        "MultiIndex": pandas.Series({(1, 2): 3}),
        "CustomBusinessDay": pandas.Series([1], workdays),
        "DateOffset": pandas.Series([1], pandas.date_range("2024", periods=1, freq=pandas.DateOffset(months=2))),
        "range": pandas.Series([None, range(1)]),
    }
    with pentad.Cache(tmp_path, types=TYPES) as cache:
        for name, series in refused.items():
            with pytest.raises(TypeError, match=name):
                cache["k"] = series.to_frame()


def test_a_timestamp_keeps_its_unit_and_its_zone(tmp_path: Path) -> None:
    ambiguous = pandas.Timestamp("2024-10-27 01:30", tz="UTC").tz_convert("Europe/Berlin")
    times = [pandas.Timestamp("2024-01-01 00:00:00.000000001"), pandas.Timestamp("1500-01-01").as_unit("s"), ambiguous]
    with pentad.Cache(tmp_path) as cache:
        for time in times:
            cache[time] = [time, pandas.NaT]
            assert repr(cache[time]) == repr([time, pandas.NaT])
            assert (cache[time][0].unit, cache[time][0].fold) == (time.unit, time.fold)
