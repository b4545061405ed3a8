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
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any, BinaryIO

from stressor.access.net.tunnel import HostEndpoint, stream_endpoint_lines
from stressor.access.ssh.base import Completed, Remote
from stressor.access.ssh.command import get_last_line
from stressor.access.ssh.local import LocalRemote
from stressor.access.state.lifeline import replace_file
from stressor.base import wire
from stressor.base.common.fs import path_exists
from stressor.base.errors import NoSnapshot, Refused, RemoteError
from stressor.base.model.hosts import Host
from stressor.safety.etcd.model.facts import MemberFacts
from stressor.safety.etcd.model.readings import FREE_SPACE_FACTOR, ClientFiles
from stressor.safety.etcd.output import print_progress
from stressor.safety.etcd.probes.api import (
    CHECKSUM_BYTES,
    SNAPSHOT_PATH,
    SnapshotChunk,
    is_valid_snapshot_size,
    parse_snapshot_chunk,
)
from stressor.safety.etcd.probes.database import DatabaseError, read_local_database
from stressor.safety.etcd.recover.step_runner import LOCAL_HOST
from stressor.safety.etcd.tls import load_client_tls, resolve_host_paths
from stressor.safety.etcd.versions import is_older

PROGRESS_INTERVAL_S = 5.0
CHUNK_TIMEOUT_S = 60.0
"""Time limit between two chunks. A download that advances has no other limit."""
ETCDUTL_TIMEOUT_S = 900.0
"""Time limit for `etcdutl snapshot status`, which reads every key."""
VERSION_TIMEOUT_S = 10.0
_CHUNK_BYTES = 2**20


@wire.names()
@dataclass(frozen=True, slots=True)
class EtcdSnapshot:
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


@dataclass(slots=True)
class SnapshotProgress:
    """Prints the progress of a download, copy or check, at most once per PROGRESS_INTERVAL_S."""

    label: str = "downloaded"
    _last_s: float = field(default_factory=time.monotonic)

    def report_progress(self, done: int, total: int) -> None:
        if time.monotonic() - self._last_s >= PROGRESS_INTERVAL_S:
            self._last_s = time.monotonic()
            print_progress(f"          {done / 2**20:.0f} of {total / 2**20:.0f} MiB {self.label}")


def get_free_bytes(folder: Path) -> int:
    """Return the bytes available to an unprivileged user. Raises OSError."""
    return shutil.disk_usage(folder).free


@dataclass(frozen=True, slots=True)
class SnapshotDownloader:
    """Downloads a snapshot from one member.

    `connect` opens a host by route index. `on_progress` gets the received and total bytes. `etcdutl` is the path of the
    local program, if it is installed.
    """

    connect: Callable[[Host, int], Remote]
    on_progress: Callable[[int, int], None]
    etcdutl: str | None = None
    free_bytes: Callable[[Path], int] = get_free_bytes
    unix_s: Callable[[], float] = time.time

    def download_snapshot(self, host: Host, member: MemberFacts, path: Path) -> EtcdSnapshot:
        """Save a snapshot of `member` at `path`, readable only by its owner because it contains all Secrets.

        Raises Refused before anything is written, and NoSnapshot.
        """
        require_unused_path(path)
        start_unix_s = self.unix_s()
        with _create_partial_file(path) as part:
            _require_hard_links(part)
            with part.open("wb") as file:
                self._stream_to_file(host, member, file, path.parent)
                file.flush()
                os.fsync(file.fileno())
            size_bytes, digest = verify_snapshot(part)
            revision, keys = self._inspect_with_etcdutl(part)
            _link_final_name(part, path)
        min_revision = member.status[-1].revision if member.status else 0
        revision = min_revision if revision is None else revision
        return EtcdSnapshot(str(path), member.host, start_unix_s, size_bytes, digest, revision, keys)

    def _stream_to_file(self, host: Host, member: MemberFacts, file: BinaryIO, folder: Path) -> None:
        files, gateway = member.client_files, member.gateway
        assert files is not None
        assert gateway is not None
        remote, tls = self._connect_with_tls(host, files)
        endpoint = HostEndpoint(gateway.address, gateway.port, tls)
        lines = stream_endpoint_lines(remote, endpoint, SNAPSHOT_PATH, b"{}", silence_s=CHUNK_TIMEOUT_S)
        done = 0
        try:
            for chunk in _parse_chunks(lines):
                total = done + len(chunk.data) + chunk.remaining_bytes
                if not done:
                    self._require_free_space(folder, total)
                file.write(chunk.data)
                done += len(chunk.data)
                self.on_progress(done, total)
        except (RemoteError, TimeoutError) as error:
            raise NoSnapshot(
                f"the download from {member.host} is incomplete: {error}{_format_manual_command(member)}"
            ) from error
        except OSError as error:
            raise NoSnapshot(f"{folder} cannot be written: {error.strerror}") from error
        finally:
            lines.close()
            remote.close()

    def _connect_with_tls(self, host: Host, files: ClientFiles) -> tuple[Remote, ssl.SSLContext]:
        """Return the first working connection and a TLS context with a client certificate."""
        problem = "no route"
        for route in range(max(1, len(host.routes))):
            remote = self.connect(host, route)
            tls = load_client_tls(remote, files)
            if not isinstance(tls, str):
                return remote, tls
            remote.close()
            problem = tls
        raise NoSnapshot(f"{host.name}: {problem}")

    def _require_free_space(self, folder: Path, total: int) -> None:
        free, needed = self.free_bytes(folder), int(total * FREE_SPACE_FACTOR)
        if free < needed:
            detail = f"{free / 2**20:.0f} MiB free, {needed / 2**20:.0f} MiB needed"
            raise Refused(f"{folder}: {detail}. Choose another location with --out", code="snapshot-no-space")

    def _inspect_with_etcdutl(self, part: Path) -> tuple[int | None, int | None]:
        """Return the revision and key count from etcdutl, which also checks each page. None without etcdutl."""
        if self.etcdutl is None:
            return None, None
        argv = (self.etcdutl, "snapshot", "status", str(part), "-w", "json")
        outcome = LocalRemote(LOCAL_HOST).run(argv, deadline_s=ETCDUTL_TIMEOUT_S)
        if not isinstance(outcome, Completed):
            raise NoSnapshot(f"`etcdutl snapshot status` timed out after {ETCDUTL_TIMEOUT_S:.0f} s")
        try:
            status = json.loads(outcome.stdout)
            return int(status["revision"]), int(status["totalKey"])
        except (ValueError, KeyError, TypeError) as error:
            # The checksum matches, so a good backup is not thrown away for a tool that is too old to judge it.
            if is_older(read_tool_version(self.etcdutl), read_snapshot_version(part)):
                return None, None
            detail = get_last_line(outcome.stderr) or f"exit {outcome.returncode}"
            raise NoSnapshot(f"etcdutl rejects the snapshot: {detail}") from error


def read_tool_version(program: str) -> str:
    """Return the version of etcd, etcdctl or etcdutl on this machine, or an empty string."""
    option = "--version" if Path(program).name == "etcd" else "version"
    # An ETCD_ variable of the operator's shell can make the program exit with an error.
    outcome = LocalRemote(LOCAL_HOST).run(("env", "-i", program, option), deadline_s=VERSION_TIMEOUT_S)
    if not isinstance(outcome, Completed):
        return ""
    first_line = outcome.stdout.decode("utf-8", "replace").partition("\n")[0]
    return first_line.rpartition(" ")[2]


def read_snapshot_version(path: Path) -> str:
    """Return the oldest version of etcd that opens the snapshot, or an empty string."""
    try:
        return read_local_database(path, max_leaves=0).version
    except OSError, DatabaseError:
        return ""


def require_unused_path(path: Path) -> None:
    """Raise Refused if `path` exists."""
    if path_exists(path) or path.is_symlink():
        raise Refused(
            f"{path} already exists and is not overwritten. Choose another path with --out", code="snapshot-path-exists"
        )


def verify_snapshot(path: Path) -> tuple[int, str]:
    """Verify the SHA-256 that etcd appends to a snapshot, and return the file size and the digest.

    Raises NoSnapshot if the file is truncated or corrupt.
    """
    size_bytes = path.stat().st_size
    require_snapshot_size(size_bytes)
    with path.open("rb") as file:
        digest = hash_prefix(file, size_bytes - CHECKSUM_BYTES)
        require_matching_checksum(file.read(), digest)
    return size_bytes, digest


def hash_prefix(file: BinaryIO, size_bytes: int) -> str:
    """Return the SHA-256 of the next `size_bytes`."""
    digest, remaining = hashlib.sha256(), size_bytes
    while remaining > 0 and (data := file.read(min(remaining, _CHUNK_BYTES))):
        digest.update(data)
        remaining -= len(data)
    return digest.hexdigest()


def require_snapshot_size(size_bytes: int) -> None:
    """Raises NoSnapshot."""
    if not is_valid_snapshot_size(size_bytes):
        raise NoSnapshot(f"incomplete snapshot: {size_bytes} bytes is not the size of a db plus its checksum")


def require_matching_checksum(checksum: bytes, digest: str) -> None:
    """Raises NoSnapshot."""
    if checksum.hex() != digest:
        raise NoSnapshot("corrupt snapshot: the checksum does not match the content")


def _parse_chunks(lines: Iterator[bytes]) -> Iterator[SnapshotChunk]:
    for line in filter(bytes.strip, lines):
        chunk = parse_snapshot_chunk(line)
        if isinstance(chunk, str):
            raise RemoteError(chunk)
        yield chunk


@contextlib.contextmanager
def _create_partial_file(path: Path) -> Iterator[Path]:
    """Create a temporary file next to `path`, and remove it afterwards."""
    part = path.with_name(f".{path.name}.{os.getpid()}.part")
    try:
        os.close(os.open(part, os.O_WRONLY | os.O_CREAT | os.O_EXCL | os.O_CLOEXEC, 0o600))
    except OSError as error:
        raise Refused(f"{part}: cannot be written: {error.strerror}", code="snapshot-path-unwritable") from error
    try:
        yield part
    finally:
        part.unlink(missing_ok=True)


def _require_hard_links(part: Path) -> None:
    """Refuse before the download if the file could not get its final name after it."""
    link = part.with_suffix(".link")
    try:
        os.link(part, link)
        link.unlink()
    except OSError as error:
        problem = f"{part.parent}: a hard link cannot be created: {error.strerror}"
        advice = "Choose another file system with --out, and move the snapshot afterwards"
        raise Refused(f"{problem}. {advice}", code="snapshot-path-unwritable") from error


def _link_final_name(part: Path, path: Path) -> None:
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


def _format_manual_command(member: MemberFacts) -> str:
    """Return the equivalent etcdctl command, for hosts whose sshd forbids forwarding."""
    files = member.client_files
    assert files is not None
    ca, cert, key = resolve_host_paths(files, member.distro)
    return (
        f"\n  or run on {member.host}: etcdctl --endpoints https://{member.gateway}"
        f" --cacert {ca} --cert {cert} --key {key} snapshot save FILE"
    )


SCHEMA_VERSION = 1
_RECORD_ERRORS = (ValueError, KeyError, TypeError, OverflowError, RecursionError)


def get_snapshot_dir(state: Path, cluster: str) -> Path:
    """Return the directory of a cluster's snapshot records, which is also the default snapshot location."""
    return state / "snapshots" / cluster


def record_snapshot(folder: Path, snapshot: EtcdSnapshot) -> None:
    """Write a record, so that preflight finds the snapshot wherever it was saved. Raises OSError."""
    name = f"{snapshot.at_unix_s:.3f}-{os.getpid()}.json"
    text = json.dumps({"schema_version": SCHEMA_VERSION, **wire.to_dict(snapshot)}, indent=2)
    replace_file(folder / name, f"{text}\n".encode())


def _read_intact_records(folder: Path) -> Iterator[dict[str, Any]]:
    """Yield the records whose snapshot still exists with its full size. Unreadable records are skipped."""
    for path in folder.glob("*.json"):
        try:
            record = json.loads(path.read_text())
            record["at_unix_s"] = float(record["at_unix_s"])
            is_intact = Path(record["path"]).stat().st_size == int(record["size_bytes"])
        except (OSError, *_RECORD_ERRORS):
            continue
        if is_intact:
            yield record


def find_latest_snapshot_time(folder: Path) -> float | None:
    """Return the time of the newest snapshot that still exists."""
    return max((record["at_unix_s"] for record in _read_intact_records(folder)), default=None)


def list_recorded_snapshots(folder: Path) -> list[EtcdSnapshot]:
    """Return the snapshots that still exist, newest first."""
    snapshots = []
    for record in _read_intact_records(folder):
        record.pop("schema_version", None)
        with contextlib.suppress(TypeError):
            snapshots.append(wire.from_dict(EtcdSnapshot, record))
    return sorted(snapshots, key=lambda snapshot: snapshot.at_unix_s, reverse=True)
