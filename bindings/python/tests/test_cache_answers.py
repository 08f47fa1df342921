"""`Cache` gives the answers and the exceptions of diskcache. The last tests list the deliberate differences."""

import math
import random
import time
from collections import OrderedDict
from collections.abc import Callable, Iterator
from contextlib import suppress
from operator import methodcaller
from pathlib import Path
from typing import Any

import diskcache
import pytest

import pentad

Both = tuple[pentad.Cache, diskcache.Cache]

NUMBERS = [0, -0.0, 1, 1.0, True, False, -1, 1.5, 2**53 + 1, 2.0**53, 2**53, math.inf]
EXTREMES = [2**63 - 1, 2**63, 2.0**63, -(2**63), -(2.0**63), -(10**40), 1e300]
TEXTS = ["", b"", "1", b"1", "a\0b", "é€😀", "k" * 509, "k" * 510, "k" * 70_000, "k" * 70_000 + "!"]
SEQUENCES = [(), [], (1,), (1.0,), (True,), [1], ("a", ("b", None)), ["\ud83d\ude00"], ["😀"], (math.nan,)]
DICTIONARIES = [{}, {"a": 1, "b": 2}, {"b": 2, "a": 1}, {1: "x"}, {"1": "x"}, {None: [b"x"], (1, 2.5): {}}]
KEYS = [None, *NUMBERS, *EXTREMES, *TEXTS, *SEQUENCES, *DICTIONARIES]
VALUES = [None, *NUMBERS * 3, EXTREMES, *TEXTS, *SEQUENCES, *DICTIONARIES]
TAGS = [None, None, "", "a", "ab", b"a", 0, 1.5]
DAY = 86_400
EXPIRES = [None, None, 0, -1, DAY, 3.0 * DAY, math.nan, "soon"]


@pytest.fixture
def both(tmp_path: Path) -> Iterator[Both]:
    """The two caches, in one directory."""
    with diskcache.Cache(tmp_path, sqlite_synchronous=0) as theirs, pentad.Cache(tmp_path) as ours:
        yield ours, theirs


def answer(call: Callable[[pentad.Cache], object], cache: pentad.Cache) -> str:
    """As text, which tells 1 from 1.0 and shows the order of a dictionary."""
    try:
        return repr(call(cache))
    except KeyError as error:
        return repr(error)
    except TypeError:
        return "TypeError"


def random_call(dice: random.Random, key: object) -> Callable[[pentad.Cache], object]:
    value = dice.choice(VALUES)
    expire = dice.choice(EXPIRES)
    tag = dice.choice(TAGS)

    def in_days(pair: tuple[object, float | None]) -> object:
        return pair[0], pair[1] and round((pair[1] - time.time()) / DAY)

    def delete(cache: pentad.Cache) -> None:
        del cache[key]

    def plain(keys: Iterator[object]) -> list[object]:
        return [int(key) if isinstance(key, float) and key.is_integer() else key for key in keys]

    if dice.random() < 0.004:
        return methodcaller(dice.choice(["clear", "close"]))
    if dice.random() < 0.03:
        return methodcaller("evict", tag)
    calls: list[Callable[[pentad.Cache], object]] = [
        methodcaller("set", key, value, expire, tag=tag),
        methodcaller("add", key, value, expire=expire, tag=tag, retry=True),
        methodcaller(dice.choice(["get", "pop"]), key, tag=True),
        methodcaller("__setitem__", key, value),
        methodcaller(dice.choice(["incr", "decr"]), key, dice.choice([1, -7, 0.5]), dice.choice([0, 10, None])),
        methodcaller("touch", key, expire),
        methodcaller(dice.choice(["get", "pop"]), key, default=value),
        methodcaller(dice.choice(["get", "pop", "delete", "touch", "incr"]), key, retry=True),
        methodcaller(dice.choice(["__getitem__", "__contains__"]), key),
        lambda cache: in_days(cache.get(key, expire_time=True)),
        dice.choice([delete, lambda cache: in_days(cache.pop(key, value, expire_time=True))]),
        lambda cache: (len(cache), bool(cache), plain(iter(cache)), plain(reversed(cache))),
    ]
    return dice.choice(calls)


@pytest.mark.parametrize("seed", range(2))
def test_random_calls(both: Both, seed: int) -> None:
    ours, theirs = both
    dice = random.Random(seed)
    for step in range(2000):
        call = random_call(dice, dice.choice(KEYS))
        assert answer(call, ours) == answer(call, theirs), (step, call)
        # Until then, diskcache counts and lists the expired keys.
        theirs.expire()


def test_random_calls_in_transactions(both: Both) -> None:
    ours, theirs = both
    dice = random.Random(2)
    for step in range(150):
        # The new keys of one block have no order, so each block writes one key.
        key = dice.choice(["a", 1, ("b",), "k" * 600])
        with suppress(InterruptedError), ours.transact(), theirs.transact(), ours.transact():
            for _ in range(8):
                call = random_call(dice, key)
                # The close of diskcache would end its transaction.
                if "close" not in repr(call):
                    assert answer(call, ours) == answer(call, theirs), (step, call)
                theirs.expire()
            if dice.random() < 0.3:
                raise InterruptedError
        assert repr(ours.pop(key)) == repr(theirs.pop(key))


def test_random_calls_of_an_index(tmp_path: Path) -> None:
    ours: Any = pentad.Index(tmp_path, {"a": 0})
    theirs = diskcache.Index.fromcache(diskcache.Cache(tmp_path, sqlite_synchronous=0), {"a": 0})
    dice = random.Random(3)
    for step in range(300):
        key = dice.choice(["a", "b", 1, None, (1, 2), "k" * 600])
        calls = [
            methodcaller(dice.choice(["__setitem__", "setdefault"]), key, step),
            methodcaller(dice.choice(["get", "pop", "__getitem__", "__delitem__", "__contains__"]), key),
            methodcaller("popitem", last=dice.choice([False, True])),
            methodcaller("__eq__", dice.choice([dict, OrderedDict])(list(theirs.items())[::-1])),
            methodcaller("clear"),
        ]
        [call] = dice.choices(calls, weights=[20, 20, 5, 5, 1])
        assert answer(call, ours) == answer(call, theirs), (step, call)
        assert list(ours.items()) == list(theirs.items())


@pytest.mark.parametrize("opener", [pentad.Cache, diskcache.Cache, pentad.FanoutCache, diskcache.FanoutCache])
def test_statistics_count_the_gets_of_all_users(tmp_path: Path, opener: type[pentad.Cache]) -> None:
    cache = opener(tmp_path, retry=True) if "Fanout" in opener.__name__ else opener(tmp_path)
    cache["a"] = None
    cache.get("a")
    with cache.transact(retry=True):
        assert cache.stats() == (0, 0)
        cache.get("a", tag=True)
    other = opener(tmp_path)
    double = other.memoize("double")(lambda number: 2 * number)
    assert [double(1), double(1), other.get("b", 7), "a" in other, other.pop("a")] == [2, 2, 7, True, None]
    assert (cache.stats(enable=False, reset=True), len(cache)) == ((2, 2), 1)
    cache.get("a")
    assert opener(tmp_path, statistics=True).get("a") is None
    assert cache.stats() == (0, 1)


def test_iterkeys_sorts(both: Both) -> None:
    for cache in both:
        for key in "b", 10, b"a", "aa", -1.5, (1, 2), 2, "é":
            cache[key] = 0
        assert (cache.expire(), cache.cull()) == (0, 0)
    for reverse in False, True:
        assert list(both[0].iterkeys(reverse)) == list(both[1].iterkeys(reverse))


@pytest.mark.parametrize("opener", [pentad.Cache, diskcache.Cache, pentad.FanoutCache, diskcache.FanoutCache])
def test_a_cache_without_eviction_keeps_everything(tmp_path: Path, opener: type[pentad.Cache]) -> None:
    opener(tmp_path, size_limit=1e5, eviction_policy="none", cull_limit=0, sqlite_synchronous=0).close()
    with opener(tmp_path) as cache:
        for number in range(10):
            cache.set(number, bytes(100_000), retry=True)
        assert len(cache) == 10


def test_keywords_that_change_answers_are_refused_by_name(tmp_path: Path) -> None:
    pentad.Cache(tmp_path, **diskcache.DEFAULT_SETTINGS).close()
    refused: dict[str, Any] = {
        "eviction_policy": "least-recently-used",
        "cull_limit": 0,
        "disk": diskcache.JSONDisk,
        "sqlite_query_only": 1,
    }
    for name, value in refused.items():
        with pytest.raises((TypeError, ValueError), match=name):
            pentad.Cache(tmp_path, **{name: value})


STEP = [0]


def first(*_: object, **__: object) -> int:
    return STEP[0]


def second(*_: object, **__: object) -> int:
    return -STEP[0]


@pytest.mark.parametrize("options", [{}, {"typed": True}, {"ignore": {0, "x"}}, {"expire": 0}, {"name": "same"}])
def test_memoize_runs_the_same_calls(both: Both, options: dict[str, object]) -> None:
    def results(cache: pentad.Cache) -> list[int]:
        dice = random.Random(1)
        seen: list[int] = []
        functions = list(map(methodcaller("memoize", **options)(cache), [first, second, first]))
        for step in range(600):
            STEP[:] = [step]
            function = dice.choice(functions)
            args = dice.sample([1, 1.0, True, None, (1,), [1], "k" * 600], dice.randrange(3))
            kwargs = dict.fromkeys(dice.sample(["x", "y"], dice.randrange(3)), 2)
            seen.append(function(*args, **kwargs))
            if dice.random() < 0.1:
                seen.append(cache.delete(function.__cache_key__(*args, **kwargs)))
        return seen

    assert results(both[0]) == results(both[1])


@pytest.mark.parametrize("opener", [pentad.Cache, diskcache.Cache])
def test_a_value_beyond_the_limit_is_evicted_at_once(tmp_path: Path, opener: type[pentad.Cache]) -> None:
    opener(tmp_path, size_limit=1e6).close()
    with opener(tmp_path) as cache:
        assert cache.size_limit == 1e6
        cache["a"] = "old"
        assert not cache.add("a", bytes(2_000_000))
        assert cache.set("a", bytes(2_000_000))
        assert cache.add("b", bytes(2_000_000)) == (opener is diskcache.Cache)
        assert list(cache) == []


def test_the_limits_of_sqlite_do_not_apply(both: Both) -> None:
    ours, theirs = both
    for cache in both:
        cache["nan"] = cache[math.nan] = math.nan
        cache["n"] = 2**63 - 1
    assert (theirs["nan"], math.nan in theirs) == (None, False)
    assert (math.isnan(ours["nan"]), math.nan in ours) == (True, True)
    with pytest.raises(OverflowError):
        theirs.incr("n")
    assert ours.incr("n", 10**5000) == ours["n"] == 2**63 - 1 + 10**5000
    with pytest.raises(UnicodeEncodeError):
        theirs["\udc80"] = 1
    ours["\udc80"] = "\udc81"
    assert ours["\udc80"] == "\udc81"


def test_memoize_confuses_no_calls(both: Both) -> None:
    def count(*args: object, **_: object) -> int:
        return len(args)

    def take(items: list[int]) -> int:
        return items.pop()

    def results(cache: pentad.Cache) -> list[int]:
        memoize = cache.memoize()
        return [memoize(count)(None, "a"), memoize(count)(a=None), memoize(take)([1, 2]), memoize(take)([1])]

    assert results(both[0]) == [2, 0, 2, 1]
    assert results(both[1]) == [2, 2, 2, 2]
    with pytest.raises(TypeError, match="no name"):
        both[0].memoize()(lambda: 1)


@pytest.mark.parametrize("opener", [pentad.Cache, diskcache.Cache])
@pytest.mark.parametrize("settings", [{}, {"eviction_policy": "none"}])
def test_an_assigned_limit_applies(tmp_path: Path, opener: type[pentad.Cache], settings: dict[str, Any]) -> None:
    with opener(tmp_path, size=1, sqlite_synchronous=0, **settings) as cache:
        cache["first"] = bytes(2 << 20)
        assert list(cache) == ["first"]
        cache.size_limit = 1 << 20
        cache["second"] = 1
        assert ("first" in cache) == bool(settings)
        cache.size_limit = 8 << 20
        cache["third"] = bytes(2 << 20)
        assert "third" in cache
