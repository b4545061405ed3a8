"""Snapshot failures, without a real etcd. Each reports its reason and leaves no file."""

import errno
import hashlib
import itertools
import os
from collections.abc import Callable
from pathlib import Path

import pytest

from stressor.access.net.http import HttpError, stream_post_lines
from stressor.access.ssh.base import LOOPBACK, Stream, TimedOut, Unreachable, UnreachableReason
from stressor.access.ssh.local import LocalRemote
from stressor.base.common import concurrency
from stressor.base.errors import NoSnapshot, Refused
from stressor.base.model.hosts import Host, Transport
from stressor.safety.etcd.maintenance.snapshot import SnapshotDownloader, verify_snapshot
from stressor.safety.etcd.model.readings import ClientFiles, Distro
from tests.support import etcd_clusters
from tests.support.etcd_cluster import create_ca, issue_certificate
from tests.support.fake_ssh import FakeStream

HOST = Host("n2", (), transport=Transport.LOCAL)


class NoForwardingRemote(LocalRemote):
    """A host whose sshd forbids port forwarding."""

    def forward(self, port: int, *, deadline_s: float, address: str = LOOPBACK) -> Stream | Unreachable | TimedOut:
        return Unreachable("n2", UnreachableReason.FORBIDDEN, f"{port} within {deadline_s:.0f} s")


def take_snapshot(folder: Path, files: ClientFiles, distro: Distro = Distro.KUBEADM) -> None:
    facts = etcd_clusters.healthy("n2", distro, client_files=files)
    SnapshotDownloader(lambda host, _: NoForwardingRemote(host), lambda done, total: None).download_snapshot(
        HOST, facts, folder / "a.db"
    )


def test_forbidden_forwarding_suggests_the_etcdctl_command(tmp_path: Path) -> None:
    ca = create_ca(tmp_path)
    certificate = issue_certificate(tmp_path, "client", ca)
    files = ClientFiles(str(ca.cert), str(certificate.cert), str(certificate.key))
    (tmp_path / "out").mkdir()
    with pytest.raises(NoSnapshot, match=f"forbidden(.|\n)*--cert {certificate.cert} (.*) snapshot save"):
        take_snapshot(tmp_path / "out", files)
    assert list((tmp_path / "out").iterdir()) == []


def test_openshift_certificates_are_read_through_the_process_root(tmp_path: Path) -> None:
    ca = create_ca(tmp_path)
    client = issue_certificate(tmp_path, "client", ca)
    inside = [f"/{path.relative_to(tmp_path)}" for path in (ca.cert, client.cert, client.key)]
    files = ClientFiles(*inside, root=str(tmp_path))
    with pytest.raises(NoSnapshot, match=f"forbidden(.|\n)*--cert {client.cert} "):
        take_snapshot(tmp_path, files, Distro.OPENSHIFT)


def test_missing_or_invalid_certificate_is_reported(tmp_path: Path) -> None:
    text = tmp_path / "text"
    text.write_text("hello\n")
    with pytest.raises(NoSnapshot, match="n2: invalid certificate or key"):
        take_snapshot(tmp_path, ClientFiles(str(text), str(text), str(text)))
    with pytest.raises(NoSnapshot, match="/none cannot be read"):
        take_snapshot(tmp_path, ClientFiles(str(text), f"{tmp_path}/none", str(text)))


def test_file_system_without_hard_links_is_refused_before_the_download(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    def refuse_link(*_paths: Path) -> None:
        raise OSError(errno.EPERM, "Operation not permitted")

    monkeypatch.setattr(os, "link", refuse_link)
    with pytest.raises(Refused, match=r"hard link.*--out"):
        take_snapshot(tmp_path, ClientFiles("a", "b", "c"))
    assert list(tmp_path.iterdir()) == []


def test_missing_directory_is_refused(tmp_path: Path) -> None:
    with pytest.raises(Refused, match="No such file"):
        take_snapshot(tmp_path / "none", ClientFiles("a", "b", "c"))


@pytest.mark.parametrize(
    ("change", "reason"),
    [
        (lambda whole: whole[:-1], "incomplete snapshot"),
        (lambda whole: whole[:4096], "incomplete snapshot"),
        (lambda whole: whole[512:], "the checksum does not match"),
        (lambda whole: b"y" + whole[1:], "the checksum does not match"),
    ],
)
def test_truncated_or_modified_snapshot_fails_verification(
    change: Callable[[bytes], bytes], reason: str, tmp_path: Path
) -> None:
    db, file = b"x" * 8192, tmp_path / "a.db"
    digest = hashlib.sha256(db)
    file.write_bytes(db + digest.digest())
    assert verify_snapshot(file) == (8224, digest.hexdigest())
    file.write_bytes(change(file.read_bytes()))
    with pytest.raises(NoSnapshot, match=reason):
        verify_snapshot(file)


def read_lines(answer: bytes) -> list[bytes]:
    stream = FakeStream(lambda request: answer)
    return list(stream_post_lines(stream, "/x", b"{}", host="h", silence_s=9.0))


CHUNKED = b"HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n"


def test_response_that_takes_hours_is_read_to_its_end(monkeypatch: pytest.MonkeyPatch) -> None:
    clock_s = itertools.count(step=7200)
    monkeypatch.setattr(concurrency, "now_s", lambda: next(clock_s))
    assert read_lines(CHUNKED + b"3\r\nab\n\r\n0\r\n\r\n") == [b"ab"]


def test_chunked_response_is_split_into_lines() -> None:
    assert read_lines(CHUNKED + b"3\r\nab\n\r\n2\r\ncd\r\n2\r\n\ne\r\n0\r\n\r\n") == [b"ab", b"cd", b"e"]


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
def test_truncated_or_error_response_raises(answer: bytes) -> None:
    with pytest.raises(HttpError):
        read_lines(answer)
