"""Certificates and tokens, as the other programs have them."""

import pickle
import subprocess
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path

import pytest

import pentad
from conftest import free_port, start_node, stop_node, the_command


@dataclass
class SecureNode:
    """A node with certificates, and a token for the keys that begin with "shop:"."""

    address: str
    certs: Path
    token: str


@pytest.fixture(scope="module")
def secure(tmp_path_factory: pytest.TempPathFactory) -> Iterator[SecureNode]:
    """A node that asks its clients for a certificate authority and a token."""
    command, place = the_command(), tmp_path_factory.mktemp("secure")
    address = f"127.0.0.1:{free_port()}"

    def run(*arguments: str) -> str:
        return subprocess.run([command, *arguments], check=True, capture_output=True, text=True).stdout

    run("certs", "ca", str(place / "ca"))
    run("certs", "node", "--ca", str(place / "ca"), "--out", str(place / "node"), "127.0.0.1")
    node = start_node(command, place / "n1", address, "--certs", str(place / "node"))
    as_node = ("--certs", str(place / "node"), "--endpoints", address)
    token = run(*as_node, "token", "create", "--name", "shop", "--scope", "read,write", "--prefix", "shop:")
    (place / "client").mkdir()
    (place / "client" / "ca.crt").write_bytes((place / "node" / "ca.crt").read_bytes())
    yield SecureNode(address, place / "client", token.strip())
    stop_node(node)


def test_a_token_opens_what_it_is_for(secure: SecureNode) -> None:
    with pentad.connect(secure.address, certs=secure.certs, token=secure.token) as db:
        db["shop:tea"] = b"3"
        assert db["shop:tea"] == b"3"
        with pytest.raises(pentad.AccessError, match="shop:"):
            db["other"] = b""
    with pentad.open(f"pentad://{secure.address}", certs=secure.certs, token=secure.token) as db:
        db.transact(lambda transaction: transaction.put("shop:tea", transaction["shop:tea"] + b"0"))
        assert list(db.prefix("shop:")) == [(b"shop:tea", b"30")]
        assert db.snapshot()["shop:tea"] == b"30"


def test_the_environment_names_them_too(secure: SecureNode, monkeypatch: pytest.MonkeyPatch, tmp_path: Path) -> None:
    (tmp_path / "token").write_text(secure.token + "\n")
    monkeypatch.setenv("PENTAD_CERTS", str(secure.certs))
    monkeypatch.setenv("PENTAD_TOKEN_FILE", str(tmp_path / "token"))
    with pentad.connect(secure.address) as db:
        assert "shop:salt" not in db


def test_a_pickle_contains_no_token(secure: SecureNode, monkeypatch: pytest.MonkeyPatch, tmp_path: Path) -> None:
    with pytest.raises(TypeError, match="token_file"):
        pickle.dumps(pentad.connect(secure.address, certs=secure.certs, token=secure.token))
    monkeypatch.chdir(tmp_path)
    Path("token").write_text(secure.token)
    pickled = pickle.dumps(pentad.connect(secure.address, certs=secure.certs, token_file="token"))
    assert secure.token.encode() not in pickled
    monkeypatch.chdir(tmp_path.parent)
    with pickle.loads(pickled) as db:
        assert "shop:salt" not in db


def test_a_client_without_them_is_refused(secure: SecureNode) -> None:
    with pytest.raises(pentad.Error, match="pass a token"):
        pentad.connect(secure.address, certs=secure.certs)
    with pytest.raises(pentad.Error):
        pentad.connect(secure.address, deadline=2)
