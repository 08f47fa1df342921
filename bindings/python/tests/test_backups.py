"""Continuous backups, and the calls that verify and remove backups."""

import asyncio
import subprocess
import sys
from datetime import timedelta, timezone
from pathlib import Path

import pytest

import pentad
import pentad.aio
from conftest import HAS_BUCKETS, until


@pytest.mark.parametrize("scheme", ["", "file://"] if HAS_BUCKETS else [""])
def test_a_continuous_backup_restores_a_commit_and_a_time(
    with_engine: pentad.Store, tmp_path: Path, scheme: str
) -> None:
    to = f"{scheme}{tmp_path}/backups"
    with with_engine.backup_continuously(to, keep_for=timedelta(days=7), interval=1800) as backup:
        with_engine["price"] = b"10"
        backup.flush()
        good = pentad.backups(to)[-1]
        assert (backup.sequence, backup.last_error, good.continuous) == (good.sequence, None, True)
        with_engine["price"] = b"wrong"
    assert pentad.verify_backups(to) == {}
    time = (good.last_time + timedelta(microseconds=1)).astimezone(timezone(timedelta(hours=2)))
    pentad.restore(to, tmp_path / "commit", at=good.sequence)
    pentad.restore(to, tmp_path / "time", at=time)
    pentad.restore(to, tmp_path / "newest")
    for name, value in ("commit", b"10"), ("time", b"10"), ("newest", b"wrong"):
        with pentad.open(tmp_path / name) as restored:
            assert restored["price"] == value
    with pytest.raises(pentad.NotRetainedError):
        pentad.restore(to, tmp_path / "early", at=timedelta(days=30))
    with pytest.raises(ValueError, match="time zone"):
        pentad.restore(to, tmp_path / "naive", at=time.replace(tzinfo=None))


def test_a_backup_outlives_its_object_and_ends_with_the_interpreter(tmp_path: Path) -> None:
    program = "import pentad; db = pentad.open('data'); db.backup_continuously('backups'); db['last'] = b'1'"
    subprocess.run([sys.executable, "-c", program], cwd=tmp_path, check=True)
    pentad.restore(tmp_path / "backups", tmp_path / "restored")
    with pentad.open(tmp_path / "restored") as restored:
        assert restored["last"] == b"1"


def test_a_refusal_is_raised_and_a_later_failure_is_shown(local: pentad.Store, tmp_path: Path) -> None:
    to = tmp_path / "disk" / "backups"
    with pytest.raises(pentad.StorageError):
        local.backup_continuously(to)
    to.parent.mkdir()
    backup = local.backup_continuously(to, interval=0.02)
    backup.flush()
    to.parent.rename(tmp_path / "unmounted")
    local["key"] = b"1"
    until("a round fails", lambda: isinstance(backup.last_error, pentad.StorageError))
    assert backup.failures > 0
    with pytest.raises(pentad.StorageError):
        backup.stop()


def test_backups_are_limited_verified_and_removed(db: pentad.Store, tmp_path: Path) -> None:
    to = tmp_path / "backups"
    for value in b"1", b"2", b"3":
        db["key"] = value
        db.backup(to, keep=2)
    pentad.remove_backups(to, [2])
    assert [backup.number for backup in pentad.backups(to)] == [3]
    for file in [*to.glob("segments/*"), *to.glob("chunks/*")]:
        file.unlink()
    assert list(pentad.verify_backups(to)) == [3]
    with pytest.raises(pentad.InputError):
        db.backup(to, keep=0)


def test_asyncio_has_the_same_calls(tmp_path: Path) -> None:
    async def main() -> None:
        db = await pentad.aio.in_memory()
        async with await db.backup_continuously(tmp_path / "backups") as backup:
            await db.put("key", b"1")
        assert (await pentad.aio.restore(tmp_path / "backups", tmp_path / "new")).sequence == backup.sequence == 1
        await db.close()

    asyncio.run(main())
