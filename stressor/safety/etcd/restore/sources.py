"""Find what etcd can be restored from, and verify a snapshot."""

import shlex
import shutil
import time
import zipfile
import zlib
from collections.abc import Callable, Iterable, Iterator, Mapping
from contextlib import ExitStack, contextmanager
from dataclasses import dataclass, replace
from functools import partial
from pathlib import Path

from stressor.base.errors import NoSnapshot, RemoteError
from stressor.safety.etcd.maintenance.snapshot import (
    EtcdSnapshot,
    hash_prefix,
    list_recorded_snapshots,
    require_matching_checksum,
    require_snapshot_size,
    verify_snapshot,
)
from stressor.safety.etcd.model.facts import DatabaseSummary
from stressor.safety.etcd.probes.api import CHECKSUM_BYTES
from stressor.safety.etcd.probes.database import DatabaseError, read_database, read_local_database
from stressor.safety.etcd.recover.restore_steps.model import FileLocation
from stressor.safety.etcd.restore.connections import READ_LIMIT_S, HostConnections, map_in_parallel
from stressor.safety.etcd.restore.model import HostFile, HostInspection, RestoreRefused, RestoreSource
from stressor.safety.etcd.restore.scratch import ScratchSpace
from stressor.safety.etcd.restore.transfer import copy_file, hash_file

MAX_LISTED_SNAPSHOTS = 5
"""For each host, and for this machine. RKE2 and k3s keep five by default."""
QUICK_LEAVES = 16
"""The pages that a listing searches for the cluster's UID. The namespace is usually among the oldest keys."""
HOST_LEAVES = 64
"""The same for the chosen snapshot on a host. Each page can cost an SSH command."""
DATABASE_PAGE_BYTES = 4096
"""The smallest page size of bbolt. The others are multiples of it."""
_HEADER_BYTES = 512
_PACKED_FORMATS = (
    (0, b"\x1f\x8b", "gzip", "gunzip -k"),
    (0, b"PK\x03\x04", "zip", "unzip"),
    (0, b"\xfd7zXZ", "xz", "unxz -k"),
    (0, b"\x28\xb5\x2f\xfd", "zstd", "unzstd"),
    (0, b"BZh", "bzip2", "bunzip2 -k"),
    (257, b"ustar", "tar", "tar -xf"),
)
"""The offset and bytes of a format's signature, its name, and the command that unpacks it."""


@dataclass(frozen=True, slots=True)
class VerifiedSnapshot:
    """A snapshot whose checksum matches, or a database without one. `path` is the file or its copy here, if any."""

    source: RestoreSource
    path: Path | None


@dataclass(frozen=True, slots=True)
class SourceFinder:
    """Reads sources on the hosts and on this machine. `records_dir` holds the records of `stressor etcd snapshot`."""

    connections: HostConnections
    records_dir: Path | None
    cluster_uid: str | None = None

    def list_sources(self, survivors: Iterable[str], inspections: Mapping[str, HostInspection]) -> list[RestoreSource]:
        """Return the survivors' databases, the snapshots on the hosts, and the recorded snapshots."""
        hosts = list(inspections)
        read_host = partial(self._read_host_sources, inspections, frozenset(survivors))
        sources = []
        for host_sources in map_in_parallel(read_host, hosts):
            sources += host_sources
        for record in self.list_records()[:MAX_LISTED_SNAPSHOTS]:
            age_s = max(0.0, time.time() - record.at_unix_s)
            source = RestoreSource(FileLocation("", record.path), False, record.size_bytes, age_s)
            try:
                database = read_local_database(Path(record.path), QUICK_LEAVES, self.cluster_uid)
                sources.append(replace(source, database=self._drop_other_uid(database)))
            except (OSError, DatabaseError) as error:
                sources.append(replace(source, problem=str(error)))
        return sources

    def list_records(self) -> list[EtcdSnapshot]:
        """Return the snapshots that were taken from these hosts, newest first.

        All clusters that are selected with `--host` share one directory of records.
        """
        records = [] if self.records_dir is None else list_recorded_snapshots(self.records_dir)
        return [record for record in records if record.host in self.connections.hosts]

    def _read_host_sources(
        self, inspections: Mapping[str, HostInspection], survivors: frozenset[str], host: str
    ) -> list[RestoreSource]:
        inspection, sources = inspections[host], []
        if host in survivors and inspection.database is not None:
            sources.append(self._read_host_file(host, inspection.database, is_member=True))
        newest_first = sorted(inspection.snapshots, key=lambda file: file.age_s)
        for file in newest_first[:MAX_LISTED_SNAPSHOTS]:
            sources.append(self._read_host_file(host, file, is_member=False))
        return sources

    def _read_host_file(self, host: str, file: HostFile, *, is_member: bool) -> RestoreSource:
        source = RestoreSource(FileLocation(host, file.path), is_member, file.size_bytes, file.age_s)
        if file.path.endswith(".zip"):
            # It is read once it is chosen.
            return source
        try:
            read = self.connections.open_reader(source.location)
            database = read_database(read, file.size_bytes, QUICK_LEAVES, self.cluster_uid)
        except (RemoteError, DatabaseError) as error:
            return replace(source, problem=str(error))
        # Only a snapshot is searched in full once it is chosen, so a member keeps the UID that counts against it.
        return replace(source, database=database if is_member else self._drop_other_uid(database))

    def _drop_other_uid(self, database: DatabaseSummary) -> DatabaseSummary:
        """Another UID in the first pages proves nothing: in a shared etcd, this cluster's may follow."""
        if self.cluster_uid in (None, database.cluster_uid):
            return database
        return replace(database, cluster_uid=None)

    @contextmanager
    def open_snapshot(
        self, location: FileLocation, scratch: ScratchSpace, *, needs_local_copy: bool = False
    ) -> Iterator[VerifiedSnapshot]:
        """Verify a snapshot, where it is if possible, or else as a copy in `scratch`. Raises RestoreRefused."""
        with ExitStack() as copies:

            def create_file(size_bytes: int) -> Path:
                return copies.enter_context(scratch.create_file(size_bytes))

            try:
                snapshot = self._verify_snapshot(location, create_file, needs_local_copy)
            except (NoSnapshot, DatabaseError, zipfile.BadZipFile, zlib.error, EOFError) as error:
                reason = f"{location} cannot be restored: {error}"
                raise RestoreRefused("snapshot-damaged", reason, next_step="choose another source") from error
            except (OSError, RemoteError) as error:
                reason = f"{location} cannot be read: {getattr(error, 'strerror', None) or error}"
                raise RestoreRefused("snapshot-unreadable", reason, next_step="check the path") from error
            yield snapshot

    def _verify_snapshot(
        self, location: FileLocation, create_file: Callable[[int], Path], needs_local_copy: bool
    ) -> VerifiedSnapshot:
        is_archive = location.path.endswith(".zip")
        if not is_archive:
            self._require_unpacked(location)
        if location.host:
            size_bytes, age_s = self._read_size_and_age(location)
            if not is_archive and not needs_local_copy:
                source = self._verify_on_host(location, size_bytes, age_s)
                if source is not None:
                    return VerifiedSnapshot(source, None)
            path = create_file(size_bytes)
            copy_file(self.connections, location, [FileLocation("", str(path))])
        else:
            path = Path(location.path)
            age_s = time.time() - path.stat().st_mtime
        if is_archive:
            path = _unpack_snapshot(path, create_file)
        size_bytes = path.stat().st_size
        if _is_bare_database(size_bytes):
            with path.open("rb") as file:
                digest = hash_prefix(file, size_bytes)
        else:
            size_bytes, digest = verify_snapshot(path)
        database = read_local_database(path, wanted_uid=self.cluster_uid)
        return VerifiedSnapshot(self._build_source(location, size_bytes, age_s, database, digest), path)

    def _require_unpacked(self, location: FileLocation) -> None:
        """The printed steps unpack only a file named .zip. With another, they would fail after the servers stop."""
        if location.host:
            header = self.connections.open_reader(location)(0, _HEADER_BYTES)
        else:
            with Path(location.path).open("rb") as file:
                header = file.read(_HEADER_BYTES)
        for offset, signature, name, command in _PACKED_FORMATS:
            if header.startswith(signature, offset):
                machine = location.host or "this machine"
                unpack = f"{command} {shlex.quote(location.path)}"
                next_step = f"run `{unpack}` on {machine}, and name the unpacked file with --snapshot"
                raise RestoreRefused("snapshot-unreadable", f"{location} is packed with {name}", next_step=next_step)

    def _verify_on_host(self, location: FileLocation, size_bytes: int, age_s: float) -> RestoreSource | None:
        """Return None if the first pages do not show which cluster the snapshot is from."""
        if not _is_bare_database(size_bytes):
            require_snapshot_size(size_bytes)
        read = self.connections.open_reader(location)
        database = self._drop_other_uid(read_database(read, size_bytes, HOST_LEAVES, self.cluster_uid))
        if database.cluster_uid is None and not database.lacks_namespace:
            # A later page may prove that it is another cluster's, so the whole file must be searched.
            return None
        if _is_bare_database(size_bytes):
            digest = hash_file(self.connections, location, size_bytes)
        else:
            database_bytes = size_bytes - CHECKSUM_BYTES
            digest = hash_file(self.connections, location, database_bytes)
            require_matching_checksum(read(database_bytes, CHECKSUM_BYTES), digest)
        return self._build_source(location, size_bytes, age_s, database, digest)

    def _build_source(
        self, location: FileLocation, size_bytes: int, age_s: float, database: DatabaseSummary, digest: str
    ) -> RestoreSource:
        records = [record for record in self.list_records() if record.sha256 == digest]
        if records:
            # A file's own time may be that of a copy.
            age_s = time.time() - records[0].at_unix_s
        source = RestoreSource(location, False, size_bytes, max(0.0, age_s), database, "", digest, bool(records))
        return replace(source, is_database_only=_is_bare_database(size_bytes))

    def _read_size_and_age(self, location: FileLocation) -> tuple[int, float]:
        argv = ("sh", "-c", 'stat -L -c "%s %Y" -- "$1" && date +%s', "sh", location.path)
        output = self.connections.read_output(location.host, argv, READ_LIMIT_S)
        size_bytes, written_unix_s, now_unix_s = map(int, output.split())
        return size_bytes, now_unix_s - written_unix_s


def _is_bare_database(size_bytes: int) -> bool:
    """A copy of a member's db is whole pages, with no checksum after them. Reading it shows whether any are missing."""
    return size_bytes > 0 and size_bytes % DATABASE_PAGE_BYTES == 0


def _unpack_snapshot(archive_path: Path, create_file: Callable[[int], Path]) -> Path:
    """RKE2 and k3s compress a snapshot into an archive of one file."""
    with zipfile.ZipFile(archive_path) as archive:
        entries = archive.infolist()
        if len(entries) != 1:
            raise NoSnapshot(f"the archive holds {len(entries)} files, and a compressed snapshot holds one")
        target = create_file(entries[0].file_size)
        with archive.open(entries[0]) as packed, target.open("wb") as file:
            shutil.copyfileobj(packed, file)
    return target
