"""Libraries for Redis with their default settings. The arguments are two ports of one store on this machine."""

# Only `cargo xtask redis` installs these libraries.
# mypy: disable-error-code="import-not-found, import-untyped, untyped-decorator, no-untyped-call"

import sys
from concurrent.futures import ThreadPoolExecutor

import redis
from celery import Celery
from celery.contrib.testing.worker import start_worker
from django.conf import settings
from django.core.cache import caches
from flask import Flask, session
from flask_caching import Cache
from flask_limiter import Limiter
from flask_session import Session

PORTS = [int(port) for port in sys.argv[1:]]
# Nothing expires during a run.
DAY = 86_400


def redis_py(urls: list[str]) -> None:
    """Two clients increment a number under a lock."""

    def work(url: str) -> None:
        db = redis.Redis.from_url(url)
        for _ in range(5):
            with db.lock("lock", timeout=DAY) as lock:
                assert not db.lock("lock").acquire(blocking=False)
                assert lock.extend(DAY)
                assert lock.reacquire()
                db.set("number", int(db.get("number") or 0) + 1)

    with ThreadPoolExecutor() as pool:
        list(pool.map(work, urls))
    assert redis.Redis.from_url(urls[0]).mget("number", "lock") == [b"10", None]


def django_and_django_redis(urls: list[str]) -> None:
    """Both cache backends store, count and delete."""
    backends = ["django.core.cache.backends.redis.RedisCache", "django_redis.cache.RedisCache"]
    pairs = [(backend, str(node), url) for backend in backends for node, url in enumerate(urls)]
    settings.configure(CACHES={backend + node: {"BACKEND": backend, "LOCATION": url} for backend, node, url in pairs})
    for backend in backends:
        one, other = caches[backend + "0"], caches[backend + "1"]
        one.set_many({"user": {"name": "Ada"}, "visits": 1}, DAY)
        assert not other.add("visits", 5)
        assert other.incr("visits", 2) == 3
        assert other.touch("user", DAY)
        assert one.get_many(["user", "visits", "none"]) == {"user": {"name": "Ada"}, "visits": 3}
        other.clear()
        assert one.get("user") is None
    with one.lock("lock"):
        one.set_many({f"page:{number}": number for number in range(50)}, DAY)
    assert 0 < other.ttl("page:1") <= DAY
    assert other.delete_pattern("page:*") == 50


def flask_session(urls: list[str]) -> None:
    """A session moves from one application server to another."""

    def visit() -> str:
        session["visits"] = session.get("visits", 0) + 1
        return str(session["visits"])

    cookie = ""
    for visits, url in enumerate(urls, 1):
        app = Flask(__name__)
        app.config.update(SESSION_TYPE="redis", SESSION_REDIS=redis.Redis.from_url(url))
        Session(app)
        app.get("/")(visit)
        response = app.test_client(use_cookies=False).get("/", headers={"Cookie": cookie})
        assert response.text == str(visits)
        cookie = response.headers["Set-Cookie"].split(";")[0]


def flask_caching(urls: list[str]) -> None:
    """Two application servers share a cached page."""
    pages = iter(["first", "second"])
    for url in urls:
        app = Flask(__name__)
        cache = Cache(app, config={"CACHE_TYPE": "RedisCache", "CACHE_REDIS_URL": url})
        app.get("/")(cache.cached(DAY)(lambda: next(pages)))
        assert app.test_client().get("/").text == "first"
    assert cache.clear()
    assert app.test_client().get("/").text == "second"


def flask_limiter(urls: list[str]) -> None:
    """Two application servers share a limit."""
    statuses = []
    for url in urls:
        app = Flask(__name__)
        Limiter(lambda: "ada", app=app, storage_uri=url, default_limits=["3 per day"])
        app.get("/")(lambda: "hello")
        statuses += [app.test_client().get("/").status_code for _ in range(2)]
    assert statuses == [200, 200, 200, 429]


def celery_results(urls: list[str]) -> None:
    """A worker stores and publishes a result that a caller has subscribed to."""
    caller, worker = (Celery(broker="memory://", backend=url) for url in urls)

    @worker.task(name="add")
    def add(one: int, other: int) -> int:
        return one + other

    result = caller.send_task("add", (2, 3))
    with start_worker(worker, perform_ping_check=False, shutdown_timeout=120):
        assert result.get(timeout=120) == 5
    result.forget()
    assert caller.AsyncResult(result.id).state == "PENDING"


if __name__ == "__main__":
    programs = [redis_py, django_and_django_redis, flask_session, flask_caching, flask_limiter, celery_results]
    for database, program in enumerate(programs):
        program([f"redis://127.0.0.1:{port}/{database}" for port in PORTS])
        print("  ok", program.__name__)
