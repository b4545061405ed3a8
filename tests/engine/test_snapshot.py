"""Snapshot failures, without a real etcd. Each reports its reason and leaves no file."""

import hashlib
from collections.abc import Callable
from pathlib import Path

import pytest

from stressor.core.member import ClientFiles, Distro
from stressor.engine.snapshot import Taker, proven
from stressor.errors import NoSnapshot, Refused
from stressor.model import Host, Transport
from stressor.remote.base import LOOPBACK, Stream, TimedOut, Unreachable, UnreachableReason
from stressor.remote.http import HttpError, post_for_lines
from stressor.remote.local import LocalRemote
from stressor.testing.remote import FakeStream
from tests.etcds import authority, issued
from tests.recovery import clusters as c

HOST = Host("n2", (), transport=Transport.LOCAL)


class Closed(LocalRemote):
    """A host whose sshd forbids port forwarding."""

    def forward(self, port: int, *, deadline_s: float, address: str = LOOPBACK) -> Stream | Unreachable | TimedOut:
        return Unreachable("n2", UnreachableReason.FORBIDDEN, f"{port} within {deadline_s:.0f} s")


def take(folder: Path, files: ClientFiles, distro: Distro = Distro.KUBEADM) -> None:
    own = c.healthy("n2", distro, client_files=files)
    Taker(lambda host, _: Closed(host), lambda done, total: None).take(HOST, own, folder / "a.db")


def test_where_nothing_is_forwarded_the_hosts_own_command_is_named(tmp_path: Path) -> None:
    ca = authority(tmp_path)
    paper = issued(tmp_path, "client", ca)
    files = ClientFiles(str(ca.cert), str(paper.cert), str(paper.key))
    (tmp_path / "out").mkdir()
    with pytest.raises(NoSnapshot, match=f"forbidden(.|\n)*--cert {paper.cert} (.*) snapshot save"):
        take(tmp_path / "out", files)
    assert list((tmp_path / "out").iterdir()) == []


def test_openshift_certificates_are_read_through_the_process_root(tmp_path: Path) -> None:
    ca = authority(tmp_path)
    client = issued(tmp_path, "client", ca)
    inside = [f"/{path.relative_to(tmp_path)}" for path in (ca.cert, client.cert, client.key)]
    files = ClientFiles(*inside, root=str(tmp_path))
    with pytest.raises(NoSnapshot, match=f"forbidden(.|\n)*--cert {client.cert} "):
        take(tmp_path, files, Distro.OPENSHIFT)


def test_a_certificate_that_is_missing_or_none_is_named(tmp_path: Path) -> None:
    text = tmp_path / "text"
    text.write_text("hello\n")
    with pytest.raises(NoSnapshot, match="n2: not a certificate"):
        take(tmp_path, ClientFiles(str(text), str(text), str(text)))
    with pytest.raises(NoSnapshot, match="/none cannot be read"):
        take(tmp_path, ClientFiles(str(text), f"{tmp_path}/none", str(text)))


def test_a_folder_that_is_not_there_is_refused(tmp_path: Path) -> None:
    with pytest.raises(Refused, match="No such file"):
        take(tmp_path / "none", ClientFiles("a", "b", "c"))


@pytest.mark.parametrize(
    ("change", "reason"),
    [
        (lambda whole: whole[:-1], "incomplete snapshot"),
        (lambda whole: whole[:4096], "incomplete snapshot"),
        (lambda whole: whole[512:], "the checksum does not match"),
        (lambda whole: b"y" + whole[1:], "the checksum does not match"),
    ],
)
def test_what_is_cut_or_changed_is_not_proven(change: Callable[[bytes], bytes], reason: str, tmp_path: Path) -> None:
    db, file = b"x" * 8192, tmp_path / "a.db"
    digest = hashlib.sha256(db)
    file.write_bytes(db + digest.digest())
    assert proven(file) == (8224, digest.hexdigest())
    file.write_bytes(change(file.read_bytes()))
    with pytest.raises(NoSnapshot, match=reason):
        proven(file)


def lines(answer: bytes) -> list[bytes]:
    stream = FakeStream(lambda request: answer)
    return list(post_for_lines(stream, "/x", b"{}", host="h", deadline_s=9.0, silence_s=9.0))


CHUNKED = b"HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n"


def test_a_long_answer_comes_line_by_line_whatever_its_chunks() -> None:
    assert lines(CHUNKED + b"3\r\nab\n\r\n2\r\ncd\r\n2\r\n\ne\r\n0\r\n\r\n") == [b"ab", b"cd", b"e"]


@pytest.mark.parametrize(
    "answer",
    [
        CHUNKED + b"3\r\nab\n\r\n9\r\ncd",
        CHUNKED + b"3\r\nab\n\r\n",
        b"HTTP/1.1 200 OK\r\nContent-Length: 9\r\n\r\nab\n",
        b"HTTP/1.1 403 Forbidden\r\nContent-Length: 2\r\n\r\nno",
        b"",
    ],
)
def test_an_answer_that_ends_early_or_says_no_is_none(answer: bytes) -> None:
    with pytest.raises(HttpError):
        lines(answer)
