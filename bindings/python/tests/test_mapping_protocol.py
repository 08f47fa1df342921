"""CPython's own tests of a mutable mapping, with their keys and values turned into bytes; and `==`."""

import ast
import inspect
from collections import UserDict, defaultdict
from typing import Any
from unittest.mock import ANY

import pytest

import pentad

# These need `copy`, `fromkeys`, or values that are None or lists. The basic suite covers the last two methods.
ONLY_FOR_DICTS = {"test_copy", "test_fromkeys", "test_popitem", "test_setdefault"}


class ToBytes(ast.NodeTransformer):
    """Turns the literals of some types into bytes, except lengths and names of attributes."""

    def __init__(self, *types: type) -> None:
        self.types = types

    def visit(self, node: ast.AST) -> ast.AST:
        """Rewrites a node and its children."""
        if isinstance(node, ast.Constant) and type(node.value) in self.types:
            node.value = str(node.value).encode()
        is_kept = isinstance(node, ast.Call) and any(call in ast.unparse(node).lower() for call in ("len(", "hasattr("))
        return node if is_kept else self.generic_visit(node)


def store_of(**entries: bytes) -> pentad.Store:
    store = pentad.in_memory()
    store.update(entries)
    return store


def test_the_suites_of_cpython(subtests: pytest.Subtests) -> None:
    module = pytest.importorskip("test.mapping_tests", reason="this Python lacks its tests (libpython3-testsuite)")
    names: dict[str, Any] = dict(vars(module))
    for name, literals, omitted in [
        ("BasicTestMappingProtocol", ToBytes(str), set()),
        ("TestMappingProtocol", ToBytes(str, int), ONLY_FOR_DICTS),
    ]:
        exec(ast.unparse(literals.visit(ast.parse(inspect.getsource(names[name])))), names)
        suite = names[name]
        suite.type2test = staticmethod(store_of)
        suite._reference = lambda _: {b"1": b"2", b"key1": b"value1", b"key2": b""}
        tests = [test for test in vars(suite) if test.startswith("test_") and test not in omitted]
        assert len(tests) > 10
        for test in tests:
            with subtests.test(f"{name}.{test}"):
                suite(test).debug()


def test_equality_compares_the_entries(db: pentad.Store) -> None:
    # `==` used to compare identities, so a store differed from its own `dict`.
    db["a"] = b"1"
    for same in ({b"a": b"1"}, UserDict({b"a": b"1"}), db.snapshot(), store_of(a=b"1"), ANY):
        assert (db == same, same == db, db != same) == (True, True, False)
    for other in ({}, {"a": b"1"}, defaultdict(lambda: b"1", {b"b": b"1"}), store_of(a=b"2"), [b"a"], None):
        assert (db == other, other == db, db != other) == (False, False, True)


def test_handles_stay_distinct_keys() -> None:
    first, second = store_of(), store_of()
    numbers = {first: 1, second: 2}
    first["a"] = b"1"
    first.close()
    assert (numbers[first], numbers[second], [first, second].index(second)) == (1, 2, 1)


def test_update_takes_lists_as_pairs(local: pentad.Store) -> None:
    # A pair used to have to be a tuple, unlike in a dict.
    local.update([b"a=1".split(b"=")])  # type: ignore[list-item]
    assert local == {b"a": b"1"}
