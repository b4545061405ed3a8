"""Download and verify etcd snapshots, and record where they are stored.

The snapshot is streamed from a member's JSON gateway over SSH, so nothing is installed on the host. The file gets its
final name only after verification, and never replaces an existing file.
"""

import contextlib
import hashlib
import json
import os
import shutil
import ssl
import time
from collections.abc import Callable, Iterator
from dataclasses import dataclass
from pathlib import Path
from typing import BinaryIO

from stressor import wire
from stressor.core.member import ClientFiles, MemberFacts
from stressor.core.room import SPARE_RATIO
from stressor.engine.etcd_tls import client_tls, resolve_host_paths
from stressor.engine.recover_crew import HERE
from stressor.errors import NoSnapshot, Refused, RemoteError
from stressor.model import Host
from stressor.probes import etcd_snapshot
from stressor.probes.etcd_snapshot import Piece, could_be, piece
from stressor.remote.base import Completed, Remote
from stressor.remote.command import get_last_line
from stressor.remote.endpoint import Endpoint, ask_for_lines
from stressor.remote.local import LocalRemote
from stressor.system import exists

BUDGET_S = 3600.0
"""Time limit for the download: 8 GiB, etcd's suggested maximum db size, at 3 MiB/s."""
SILENCE_S = 60.0
"""Time limit between two chunks."""
LOOK_S = 900.0
"""Time limit for `etcdutl snapshot status`, which reads every key."""
_CHUNK_BYTES = 2**20


@wire.names("path host at_unix_s size_bytes sha256 revision keys")
@dataclass(frozen=True, slots=True)
class Snapshot:
    """A verified snapshot.

    `revision` is exact if etcdutl read the file (`keys` is not None). Otherwise it is a lower bound; 0 is unknown.
    """

    path: str
    host: str
    at_unix_s: float
    size_bytes: int
    sha256: str
    revision: int
    keys: int | None = None


def free_bytes(folder: Path) -> int:
    """Return the bytes available to an unprivileged user. Raises OSError."""
    return shutil.disk_usage(folder).free


@dataclass(frozen=True, slots=True)
class Taker:
    """Downloads a snapshot from one member.

    `connect` opens a host by route index. `on_progress` gets the received and total bytes. `etcdutl` is the path of the
    local program, if it is installed.
    """

    connect: Callable[[Host, int], Remote]
    tell: Callable[[int, int], None]
    etcdutl: str | None = None
    free_bytes: Callable[[Path], int] = free_bytes
    unix_s: Callable[[], float] = time.time

    def take(self, host: Host, own: MemberFacts, path: Path) -> Snapshot:
        """Save a snapshot of `member` at `path`, readable only by its owner because it contains all Secrets.

        Raises Refused before anything is written, and NoSnapshot.
        """
        refuse_taken(path)
        began_unix_s = self.unix_s()
        with _part_of(path) as part:
            with part.open("wb") as file:
                self._fetch(host, own, file, path.parent)
                file.flush()
                os.fsync(file.fileno())
            size_bytes, digest = proven(part)
            revision, keys = self._looked_into(part)
            _named(part, path)
        known = own.status[-1].revision if own.status else 0
        revision = known if revision is None else revision
        return Snapshot(str(path), own.host, began_unix_s, size_bytes, digest, revision, keys)

    def _fetch(self, host: Host, own: MemberFacts, file: BinaryIO, folder: Path) -> None:
        files, gateway = own.client_files, own.gateway
        assert files is not None
        assert gateway is not None
        remote, tls = self._way_in(host, files)
        at = Endpoint(gateway.address, gateway.port, tls)
        lines = ask_for_lines(remote, at, etcd_snapshot.PATH, b"{}", deadline_s=BUDGET_S, silence_s=SILENCE_S)
        done = 0
        try:
            for got in _pieces(lines):
                total = done + len(got.data) + got.remaining_bytes
                if not done:
                    self._require_room(folder, total)
                file.write(got.data)
                done += len(got.data)
                self.tell(done, total)
        except (RemoteError, TimeoutError) as error:
            raise NoSnapshot(f"the download from {own.host} is incomplete: {error}{_by_hand(own)}") from error
        except OSError as error:
            raise NoSnapshot(f"{folder} cannot be written: {error.strerror}") from error
        finally:
            lines.close()
            remote.close()

    def _way_in(self, host: Host, files: ClientFiles) -> tuple[Remote, ssl.SSLContext]:
        """Return the first working connection and a TLS context with a client certificate."""
        problem = "no route"
        for route in range(max(1, len(host.routes))):
            remote = self.connect(host, route)
            found = client_tls(remote, files)
            if not isinstance(found, str):
                return remote, found
            remote.close()
            problem = found
        raise NoSnapshot(f"{host.name}: {problem}")

    def _require_room(self, folder: Path, total: int) -> None:
        free, needed = self.free_bytes(folder), int(total * SPARE_RATIO)
        if free < needed:
            told = f"{free / 2**20:.0f} MiB free, {needed / 2**20:.0f} MiB needed"
            raise Refused(f"{folder}: {told}. Choose another location with --out")

    def _looked_into(self, part: Path) -> tuple[int | None, int | None]:
        """Return the revision and key count from etcdutl, which also checks each page. None without etcdutl."""
        if self.etcdutl is None:
            return None, None
        argv = (self.etcdutl, "snapshot", "status", str(part), "-w", "json")
        outcome = LocalRemote(HERE).run(argv, deadline_s=LOOK_S)
        if not isinstance(outcome, Completed):
            raise NoSnapshot(f"`etcdutl snapshot status` timed out after {LOOK_S:.0f} s")
        try:
            said = json.loads(outcome.stdout)
            return int(said["revision"]), int(said["totalKey"])
        except (ValueError, KeyError, TypeError) as error:
            told = get_last_line(outcome.stderr) or f"exit {outcome.returncode}"
            raise NoSnapshot(f"etcdutl rejects the snapshot: {told}") from error


def refuse_taken(path: Path) -> None:
    """Raise Refused if `path` exists."""
    if exists(path) or path.is_symlink():
        raise Refused(f"{path} already exists and is not overwritten. Choose another path with --out")


def proven(path: Path) -> tuple[int, str]:
    """Verify the SHA-256 that etcd appends to a snapshot, and return the file size and the digest.

    Raises NoSnapshot if the file is truncated or corrupt.
    """
    size_bytes = path.stat().st_size
    if not could_be(size_bytes):
        raise NoSnapshot(f"incomplete snapshot: {size_bytes} bytes is not the size of a db plus its checksum")
    digest, left = hashlib.sha256(), size_bytes - etcd_snapshot.SUM_BYTES
    with path.open("rb") as file:
        while left > 0 and (data := file.read(min(left, _CHUNK_BYTES))):
            digest.update(data)
            left -= len(data)
        if file.read() != digest.digest():
            raise NoSnapshot("corrupt snapshot: the checksum does not match the content")
    return size_bytes, digest.hexdigest()


def _pieces(lines: Iterator[bytes]) -> Iterator[Piece]:
    for line in filter(bytes.strip, lines):
        found = piece(line)
        if isinstance(found, str):
            raise RemoteError(found)
        yield found


@contextlib.contextmanager
def _part_of(path: Path) -> Iterator[Path]:
    """Create a temporary file next to `path`, and remove it afterwards."""
    part = path.with_name(f".{path.name}.{os.getpid()}.part")
    try:
        os.close(os.open(part, os.O_WRONLY | os.O_CREAT | os.O_EXCL | os.O_CLOEXEC, 0o600))
    except OSError as error:
        raise Refused(f"{part}: cannot be written: {error.strerror}") from error
    try:
        yield part
    finally:
        part.unlink(missing_ok=True)


def _named(part: Path, path: Path) -> None:
    """Give the file its final name. Unlike a rename, a link never replaces a file that was created meanwhile."""
    try:
        os.link(part, path)
        folder = os.open(path.parent, os.O_RDONLY | os.O_DIRECTORY | os.O_CLOEXEC)
        try:
            os.fsync(folder)
        finally:
            os.close(folder)
    except OSError as error:
        raise NoSnapshot(f"cannot create {path}: {error.strerror}") from error


def _by_hand(own: MemberFacts) -> str:
    """Return the equivalent etcdctl command, for hosts whose sshd forbids forwarding."""
    files = own.client_files
    assert files is not None
    ca, cert, key = resolve_host_paths(files, own.distro)
    return (
        f"\n  or run on {own.host}: etcdctl --endpoints https://{own.gateway}"
        f" --cacert {ca} --cert {cert} --key {key} snapshot save FILE"
    )
