"""A snapshot of an etcd, taken through a member over SSH, and proven before it has its name.

It comes through the member's JSON gateway, so that nothing has to be installed on the host. What is
not whole never lies under the name that was asked for, and nothing that lay there is written over.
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
from stressor.remote.command import last_line
from stressor.remote.endpoint import Endpoint, ask_for_lines
from stressor.remote.local import LocalRemote
from stressor.system import exists

BUDGET_S = 3600.0
"""For all of it: 8 GiB, the largest db that etcd's makers suggest, at 3 MiB/s."""
SILENCE_S = 60.0
"""Between two pieces: a member's disk may be busy, but not for so long."""
LOOK_S = 900.0
"""For `etcdutl snapshot status`, which reads every key."""
_CHUNK_BYTES = 2**20


@wire.names("path host at_unix_s size_bytes sha256 revision keys")
@dataclass(frozen=True, slots=True)
class Snapshot:
    """A proven one. `revision` is exact where etcdutl has looked into it (`keys` is not None); else
    the snapshot has this revision or a later one, 0: not known."""

    path: str
    host: str
    at_unix_s: float
    size_bytes: int
    sha256: str
    revision: int
    keys: int | None = None


def free_bytes(folder: Path) -> int:
    """What an ordinary user may still write there. Raises OSError."""
    return shutil.disk_usage(folder).free


@dataclass(frozen=True, slots=True)
class Taker:
    """`connect` makes a Remote of a host and the number of its route. `tell` hears how many bytes
    have come, and of how many. `etcdutl`: the program on this machine, where there is one."""

    connect: Callable[[Host, int], Remote]
    tell: Callable[[int, int], None]
    etcdutl: str | None = None
    free_bytes: Callable[[Path], int] = free_bytes
    unix_s: Callable[[], float] = time.time

    def take(self, host: Host, own: MemberFacts, path: Path) -> Snapshot:
        """The snapshot of the member that `own` tells of, at `path`, for its owner's eyes alone: it
        holds all Secrets of the cluster. Raises Refused before anything is written, NoSnapshot."""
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
        """All pieces, in their order, into `file`."""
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
            raise NoSnapshot(f"{own.host} did not send all of it: {error}{_by_hand(own)}") from error
        except OSError as error:
            raise NoSnapshot(f"{folder} cannot be written: {error.strerror}") from error
        finally:
            lines.close()
            remote.close()

    def _way_in(self, host: Host, files: ClientFiles) -> tuple[Remote, ssl.SSLContext]:
        """The first route that works, and what shows us to etcd."""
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
            told = f"{free / 2**20:.0f} MiB are free, {needed / 2**20:.0f} MiB are needed"
            raise Refused(f"{folder}: {told}; name another place by --out")

    def _looked_into(self, part: Path) -> tuple[int | None, int | None]:
        """Revision and number of keys by etcdutl, which also checks each page; unknown without."""
        if self.etcdutl is None:
            return None, None
        argv = (self.etcdutl, "snapshot", "status", str(part), "-w", "json")
        outcome = LocalRemote(HERE).run(argv, deadline_s=LOOK_S)
        if not isinstance(outcome, Completed):
            raise NoSnapshot(f"`etcdutl snapshot status` did not end within {LOOK_S:.0f} s")
        try:
            said = json.loads(outcome.stdout)
            return int(said["revision"]), int(said["totalKey"])
        except (ValueError, KeyError, TypeError) as error:
            told = last_line(outcome.stderr) or f"exit {outcome.returncode}"
            raise NoSnapshot(f"etcdutl does not take it for a snapshot: {told}") from error


def refuse_taken(path: Path) -> None:
    """Raise Refused where something lies at `path`."""
    if exists(path) or path.is_symlink():
        raise Refused(f"{path} is there already: nothing is written over it")


def proven(path: Path) -> tuple[int, str]:
    """Size and SHA-256 of the db in a snapshot, read from the disk and compared with the sum that
    etcd has put at its end. Raises NoSnapshot when it is cut or changed."""
    size_bytes = path.stat().st_size
    if not could_be(size_bytes):
        raise NoSnapshot(f"not whole: {size_bytes} bytes are no db with a sum at its end")
    digest, left = hashlib.sha256(), size_bytes - etcd_snapshot.SUM_BYTES
    with path.open("rb") as file:
        while left > 0 and (data := file.read(min(left, _CHUNK_BYTES))):
            digest.update(data)
            left -= len(data)
        if file.read() != digest.digest():
            raise NoSnapshot("not whole: its end is not the sum of what is before it")
    return size_bytes, digest.hexdigest()


def _pieces(lines: Iterator[bytes]) -> Iterator[Piece]:
    for line in filter(bytes.strip, lines):
        found = piece(line)
        if isinstance(found, str):
            raise RemoteError(found)
        yield found


@contextlib.contextmanager
def _part_of(path: Path) -> Iterator[Path]:
    """A new file beside `path`, which is gone afterwards."""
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
    """Give it its name. A link, unlike a rename, never replaces what somebody else has put there
    meanwhile."""
    try:
        os.link(part, path)
        folder = os.open(path.parent, os.O_RDONLY | os.O_DIRECTORY | os.O_CLOEXEC)
        try:
            os.fsync(folder)
        finally:
            os.close(folder)
    except OSError as error:
        raise NoSnapshot(f"{path}: cannot be given its name: {error.strerror}") from error


def _by_hand(own: MemberFacts) -> str:
    """What does the same on the host itself, for where sshd forbids to forward."""
    files = own.client_files
    assert files is not None
    ca, cert, key = resolve_host_paths(files, own.distro)
    return (
        f"\n  by hand, on {own.host}: etcdctl --endpoints https://{own.gateway}"
        f" --cacert {ca} --cert {cert} --key {key} snapshot save FILE"
    )
