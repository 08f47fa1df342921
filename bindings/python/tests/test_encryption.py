"""Encrypted backups and buckets, and their format as Google's Tink reads it."""

import hmac
import io
import pickle
import zlib
from pathlib import Path

import pytest

import pentad
from conftest import HAS_BUCKETS

GOLDEN = Path(__file__).parents[3] / "crates" / "object-backend" / "tests" / "golden" / "encrypted"


def decrypt(key: bytes, name: str, stored: bytes) -> bytes:
    streaming = pytest.importorskip("tink.streaming_aead")
    streaming.register()
    formats = pytest.importorskip("tink.proto.aes_gcm_hkdf_streaming_pb2")
    template = streaming.streaming_aead_key_templates.AES256_GCM_HKDF_4KB
    parameters = formats.AesGcmHkdfStreamingKeyFormat.FromString(template.value).params
    value = formats.AesGcmHkdfStreamingKey(params=parameters, key_value=key).SerializeToString()
    data = {"type_url": template.type_url, "value": value, "key_material_type": "SYMMETRIC"}
    keyset = pytest.importorskip("tink.proto.tink_pb2").Keyset(primary_key_id=1)
    keyset.key.add(key_data=data, status="ENABLED", key_id=1, output_prefix_type="RAW")
    handle = pytest.importorskip("tink.cleartext_keyset_handle").from_keyset(keyset)
    with handle.primitive(streaming.StreamingAead).new_decrypting_stream(io.BytesIO(stored), name.encode()) as plain:
        return bytes(plain.read())


def test_tink_decrypts_the_golden_objects() -> None:
    files = [path for path in GOLDEN.rglob("*") if path.is_file()]
    stored = {path.relative_to(GOLDEN).as_posix(): path.read_bytes() for path in files}
    name = "keys/000000000001"
    wrapped = stored.pop(name)
    data_key = decrypt(bytes([1] * 32), name, wrapped[:-36].removeprefix(b"Pentad key, format 1\n"))
    assert wrapped[-36:-4] == hmac.digest(data_key[32:], name.encode() + wrapped[:-36], "sha256")
    assert wrapped[-4:] == zlib.crc32(name.encode() + wrapped[:-4]).to_bytes(4, "little")

    plain = {name: decrypt(data_key[:32], name, value) for name, value in stored.items()}
    assert plain["pentad-store"] == b"Pentad store on object storage, format 3\n"
    assert b"" in plain.values()
    assert max(map(len, plain.values())) > 2 * 4096


if not HAS_BUCKETS:

    def test_a_package_without_buckets_refuses_a_key(local: pentad.Store, tmp_path: Path) -> None:
        for call in (local.backup, local.backup_continuously, pentad.backups):
            with pytest.raises(pentad.UnsupportedError, match="encryption"):
                call(tmp_path / "saved", encryption_key_file="key")
        assert not (tmp_path / "saved").exists()


def test_a_directory_refuses_a_key(tmp_path: Path) -> None:
    with pytest.raises(pentad.InputError, match="is for a bucket"):
        pentad.open(tmp_path / "store", encryption_key_file="key")


if HAS_BUCKETS:

    def test_backups_come_back_with_the_changed_key(local: pentad.Store, tmp_path: Path) -> None:
        old = tmp_path / "old.key"
        new = tmp_path / "new.key"
        saved = tmp_path / "saved"
        pentad.new_encryption_key(old)
        pentad.new_encryption_key(new)
        local.backup(saved, encryption_key_file=old)
        with local.backup_continuously(saved, encryption_key_file=old):
            pentad.change_encryption_key(saved, encryption_key_file=old, new_key_file=new)
            local["Marzipan"] = b"Marzipan"
        assert not any(b"Marzipan" in path.read_bytes() for path in saved.glob("*/*"))
        with pytest.raises(pentad.InputError, match="wrong encryption key"):
            pentad.backups(saved, encryption_key_file=old)
        pentad.remove_backups(saved, [1], encryption_key_file=new)
        assert pentad.verify_backups(saved, encryption_key_file=new) == {}
        pentad.restore(saved, tmp_path / "restored", encryption_key_file=new)
        with pentad.open(tmp_path / "restored") as restored:
            assert restored["Marzipan"] == b"Marzipan"

    def test_a_bucket_passes_its_key_to_backups_but_not_to_pickles(tmp_path: Path) -> None:
        key = tmp_path / "key"
        pentad.new_encryption_key(key)
        digits = key.read_text().strip().removeprefix("pentad_key_")
        with pentad.open((tmp_path / "bucket").as_uri(), encryption_key_file=key) as store:
            store["tea"] = b"green"
            pickled = pickle.dumps(store)
            assert digits.encode() not in pickled
            assert bytes.fromhex(digits) not in pickled
            assert pickle.loads(pickled)["tea"] == b"green"
            store.backup(tmp_path / "saved")
        with pytest.raises(pentad.InputError, match="no encryption key"):
            pentad.backups(tmp_path / "saved")
