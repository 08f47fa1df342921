"""Pages, estimates, namespaces and tables."""

import pytest

import pentad


def test_pages_continue_at_their_tokens(db: pentad.Store) -> None:
    db.update(a=b"1", b=b"2", c=b"3")
    rows, token = db.range().page(2)
    assert rows == [(b"a", b"1"), (b"b", b"2")]
    assert db.range().keys().page(2, token) == ([b"c"], None)
    assert db.range().values().page(3, reverse=True) == ([b"3", b"2", b"1"], None)
    with pytest.raises(pentad.InputError):
        db.range().page(2, token, reverse=True)


def test_an_estimate_counts_a_short_range(local: pentad.Store) -> None:
    local.update(a=bytes(1000), b=bytes(1000))
    assert local.capabilities()["estimates"]
    keys, size = local.prefix("a").estimate()
    assert keys == 1
    assert 1000 < size < 1100


def test_finding_a_namespace_creates_none(db: pentad.Store) -> None:
    assert db.find_namespace("archive") is None
    db.namespace("archive")["a"] = b"old"
    with db.snapshot() as snapshot:
        db.namespace("archive")["a"] = b"new"
        assert db.find_namespace("archive") == {b"a": b"new"}
        assert snapshot.find_namespace("archive") == {b"a": b"old"}
        assert snapshot.find_namespace("other") is None


def test_the_tables_of_a_rust_program_are_listed_and_dropped(local: pentad.Store) -> None:
    local.namespace("pentad-tables")[b"\xffusers\0"] = b"u64"
    local[b"users\0" + bytes(8)] = b"row"
    assert local.tables() == {"users": "u64"}
    assert local.drop_table("users") == 1
    assert local.tables() == {}


def test_f47_plain_ranges_spare_the_rows_of_a_table(db: pentad.Store) -> None:
    """`clear` and `delete_prefix("user")` emptied the table `users`, and iterations listed its rows."""
    row = b"users\0" + bytes(8)
    db.namespace("pentad-tables")[b"\xffusers\0"] = b"u64"
    db.update({row: b"row", b"user:1": b"page", b"v": b"last"})
    assert (len(db), list(db), len(db.prefix("user"))) == (2, [b"user:1", b"v"], 1)
    assert list(db.prefix("user")) == [(b"user:1", b"page")]
    with db.snapshot() as snapshot:
        assert snapshot.range().keys().page(2) == ([b"user:1", b"v"], None)
    with db.transaction() as transaction:
        assert transaction.last("user") == (b"user:1", b"page")
        transaction.delete_prefix("user")
        assert transaction[row] == b"row"
    assert db.popitem() == (b"v", b"last")
    db.clear()
    assert (len(db), db[row]) == (0, b"row")
    assert db.drop_table("users") == 1


def test_f47_namespaces_do_not_nest(db: pentad.Store) -> None:
    """Two tenants opened `orders` within their own namespaces, and got the same keys."""
    tenant = db.namespace("ada")
    for call in (tenant.namespace, tenant.find_namespace):
        with pytest.raises(pentad.InputError, match="ada/orders"):
            call("orders")
    assert db.namespaces() == ["ada"]
