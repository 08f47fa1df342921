"""NumPy arrays of values in one call."""

import numpy as np
import pytest

import pentad


def test_arrays_go_in_and_come_out_in_one_call(db: pentad.Store) -> None:
    vectors = np.arange(12, dtype=np.float32).reshape(4, 3)
    keys = [f"vector:{number}" for number in range(4)]
    before = db.sequence
    db.put_array(keys, vectors)
    assert db.sequence == before + 1
    stored = db.get_array([keys[2], keys[0]], np.float32, 3)
    assert stored.dtype == np.float32
    assert np.array_equal(stored, vectors[[2, 0]])
    stored[0, 0] = 99  # an array of one's own, not the file
    found, rows = db.prefix("vector:").to_array("f4", (3,))
    assert found == [key.encode() for key in keys]
    assert np.array_equal(rows, vectors)


def test_single_numbers_need_no_shape(db: pentad.Store) -> None:
    db.put_array(["a", "b"], np.array([1, 2], dtype="i8"))
    assert db.get_array(["b", "a"], "i8").tolist() == [2, 1]
    assert db.get_array(["b", "absent"], "i8", missing=-1).tolist() == [2, -1]
    assert db.get_array([], "i8").shape == (0,)
    with pytest.raises(KeyError):
        db.get_array(["absent"], "i8")


def test_a_value_of_another_length_is_named(db: pentad.Store) -> None:
    db["odd"] = b"123"
    with pytest.raises(ValueError, match='"odd" has 3 bytes, but this dtype and shape need 8'):
        db.get_array(["odd"], np.float64)
    with pytest.raises(ValueError, match="1 keys, but the array has the shape"):
        db.put_array(["a"], np.zeros(2))
    with pytest.raises(ValueError, match="objects"):
        db.put_array(["a"], np.array([object()]))


def test_f47_an_array_of_objects_is_refused(db: pentad.Store) -> None:
    """The store kept the addresses of the objects."""
    names = np.array(["Ada", "Grace"], dtype=object)
    records = np.array([(1, "Ada")], dtype=[("id", "i4"), ("name", "O")])
    for array in names, records:
        with pytest.raises(ValueError, match="the value is an array of Python objects"):
            db["k"] = array.data
        with pytest.raises(ValueError, match="the key is an array of Python objects"):
            db[array.data] = b"v"
    assert len(db) == 0
    # The letter of objects may stand in the name of a field.
    orders = np.array([(7,)], dtype=[("Order", "u1")])
    db["k"] = orders.data
    assert db["k"] == b"\x07"


def test_a_view_is_an_array_without_a_copy(local: pentad.Store) -> None:
    local["numbers"] = np.array([1.5, 2.5]).data
    view = local.view("numbers")
    assert view is not None
    numbers = np.frombuffer(view, np.float64)
    assert numbers.tolist() == [1.5, 2.5]
    assert not numbers.flags.owndata
    assert not numbers.flags.writeable
