"""A store is a mapping in the order of its keys."""

import array
from collections.abc import Mapping, MutableMapping
from pathlib import Path

import pytest
from typing_extensions import Buffer

import pentad


def test_a_store_does_what_a_dict_does(db: pentad.Store) -> None:
    db["b"] = b"2"
    db[b"a"] = b"1"
    assert db["a"] == b"1"
    assert db[b"b"] == b"2"
    assert "a" in db
    assert "c" not in db
    assert len(db) == 2
    assert list(db) == [b"a", b"b"]
    assert list(reversed(db)) == [b"b", b"a"]
    assert dict(db) == {b"a": b"1", b"b": b"2"}
    assert db.get("c") is None
    assert db.get("c", 7) == 7
    del db["a"]
    assert list(db) == [b"b"]
    db.clear()
    assert not db


def test_an_absent_key_is_a_key_error_with_the_key(db: pentad.Store) -> None:
    with pytest.raises(KeyError) as caught:
        db["gone"]
    assert caught.value.args == ("gone",)
    with pytest.raises(KeyError):
        del db["gone"]
    with pytest.raises(KeyError):
        db.pop("gone")


def test_views_are_those_of_a_mapping(db: pentad.Store) -> None:
    db.update({"a": b"1", "b": b"2", "c": b"1"})
    assert db.keys() & {b"a", b"x"} == {b"a"}
    assert list(reversed(db.keys())) == [b"c", b"b", b"a"]
    assert list(db.values()) == [b"1", b"2", b"1"]
    assert b"2" in db.values()
    assert b"3" not in db.values()
    assert (b"b", b"2") in db.items()
    assert next(reversed(db.items())) == (b"c", b"1")
    assert len(db.items()) == 3


def test_stores_are_registered_as_mappings(local: pentad.Store) -> None:
    assert isinstance(local, MutableMapping)
    assert isinstance(local.snapshot(), Mapping)
    assert not isinstance(local.snapshot(), MutableMapping)


def test_pop_and_its_family(db: pentad.Store) -> None:
    db.update([("a", b"1"), ("b", b"2")], c=b"3")
    assert db.pop("b") == b"2"
    assert db.pop("b", None) is None
    assert db.setdefault("a", b"9") == b"1"
    assert db.setdefault("d", b"4") == b"4"
    assert db.popitem() == (b"a", b"1")
    assert list(db) == [b"c", b"d"]
    db.clear()
    with pytest.raises(KeyError):
        db.popitem()


def test_update_takes_what_a_dict_takes(db: pentad.Store) -> None:
    class Squares:
        def keys(self) -> list[str]:
            return ["2", "3"]

        def __getitem__(self, key: str, /) -> bytes:
            return b"%d" % (int(key) ** 2)

    db.update(Squares())
    db.update()
    assert dict(db) == {b"2": b"4", b"3": b"9"}


def test_ranges_by_slice_method_and_prefix(db: pentad.Store) -> None:
    db.update({f"{letter}{number}": b"%d" % number for letter in "abc" for number in range(3)})
    assert [key for key, _ in db["a1":"b1"]] == [b"a1", b"a2", b"b0"]
    assert list(db.range("c1")) == [(b"c1", b"1"), (b"c2", b"2")]
    assert list(db.range(stop="a1").keys()) == [b"a0"]
    assert list(db.prefix("b").values()) == [b"0", b"1", b"2"]
    assert list(reversed(db.prefix("b").keys())) == [b"b2", b"b1", b"b0"]
    assert len(db.prefix("b")) == 3
    assert len(db[:]) == 9
    with pytest.raises(ValueError, match="cannot have a step"):
        db["a":"b":2]  # type: ignore[index]


def test_a_deleted_range_ends_before_its_stop(db: pentad.Store) -> None:
    db.update({"a": b"", "b": b"", "c": b""})
    # An empty stop is the least key of all, and not "no stop".
    del db["b":""]
    del db["c":"a"]
    assert len(db) == 3
    del db["b":"c"]
    assert list(db) == [b"a", b"c"]
    assert db.delete_prefix("a") == 1


def test_long_ranges_come_whole_and_in_order(db: pentad.Store) -> None:
    rows = {b"%05d" % number: bytes(number % 300) for number in range(5000)}
    db.update(rows)
    assert list(db.items()) == list(rows.items())
    assert list(reversed(db.items())) == list(reversed(rows.items()))
    assert list(db) == list(rows)
    assert db.get_many([b"00007", "absent", "04999"]) == [bytes(7), None, bytes(4999 % 300)]


def test_an_iteration_shows_one_moment(db: pentad.Store) -> None:
    db.update({b"%04d" % number: b"old" for number in range(2000)})
    rows = iter(db.items())
    next(rows)
    db.clear()
    assert [value for _, value in rows] == [b"old"] * 1999


def test_any_buffer_is_a_value_and_text_is_not(db: pentad.Store) -> None:
    numbers = array.array("d", [1.5, 2.5])
    values: list[Buffer] = [bytearray(b"x"), memoryview(b"abcd")[::2], numbers, bytes(10_000)]
    for value in values:
        db["a"] = value
        assert db["a"] == memoryview(value).tobytes()
    with pytest.raises(TypeError, match="encode"):
        db["a"] = "text"  # type: ignore[assignment]
    with pytest.raises(TypeError, match="not int"):
        db["a"] = 7  # type: ignore[assignment]
    with pytest.raises(TypeError, match="a key must be str or bytes, not int"):
        db[7]  # type: ignore[call-overload]
    assert 7 not in db


def test_a_view_copies_nothing_and_outlives_the_store() -> None:
    with pentad.in_memory() as store:
        store["a"] = b"first"
        view = store.view("a")
        assert view is not None
        store["a"] = b"second"
        del store["a"]
        assert store.view("a") is None
    assert view.tobytes() == b"first"
    assert view.readonly
    assert memoryview(view)[1:3].tobytes() == b"ir"


def test_a_store_is_there_again_when_it_is_opened_again(tmp_path: Path) -> None:
    with pentad.open(tmp_path / "store") as store:
        store["a"] = b"1"
        assert str(tmp_path / "store") in repr(store)
    assert store.closed
    with pentad.open(str(tmp_path / "store"), read_only=True) as store:
        assert store["a"] == b"1"
        with pytest.raises(pentad.ReadOnlyError):
            store["a"] = b"2"


def test_a_range_converts_to_a_dict(db: pentad.Store) -> None:
    """`dict` took a range for a mapping because of its `keys`, and raised TypeError."""
    db.update({"other": b"0", "user:1": b"Ada"})
    assert dict(db.prefix("user:")) == dict(db["u":]) == {b"user:1": b"Ada"}
    for key in "other", "user:2":
        with pytest.raises(KeyError):
            db.prefix("user:")[key]
