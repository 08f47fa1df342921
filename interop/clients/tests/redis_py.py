"""An ordinary program for redis-py. Its argument is a port on this machine."""

import sys

import redis


def main(port: int) -> None:
    db = redis.Redis("127.0.0.1", port, db=2, decode_responses=True, client_name="shop")
    assert db.set("lock", "mine", nx=True, ex=600)
    assert not db.set("lock", "yours", nx=True)

    with db.pipeline(transaction=False) as pipeline:
        for number in range(500):
            pipeline.set(f"row:{number}", number)
        assert all(pipeline.execute())
    assert len(set(db.scan_iter("row:*", count=64))) == 500

    with db.pipeline() as pipeline:
        pipeline.watch("row:1")  # type: ignore[no-untyped-call]
        db.incr("row:1")
        pipeline.multi()
        pipeline.set("row:1", "lost")
        try:
            pipeline.execute()
        except redis.WatchError:
            assert db.get("row:1") == "2"
        else:
            raise AssertionError("a watched key changed, and the transaction ran")

    db.config_set("notify-keyspace-events", "KEA")
    events = db.pubsub()
    events.subscribe("__keyevent@2__:expired")
    assert events.get_message(timeout=60)
    db.set("session", "short", px=50)
    message = events.get_message(timeout=60)
    assert message
    assert message["data"] == "session"

    assert db.flushdb()
    assert db.dbsize() == 0


if __name__ == "__main__":
    main(int(sys.argv[1]))
