"""Copy and hash large files, on the hosts and on this machine. The only time limit is one on silence."""

from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import ExitStack, closing, contextmanager
from functools import partial

from stressor.access.ssh.base import LineBuffer
from stressor.base.common.host_scripts import load_scripts
from stressor.base.errors import RemoteError
from stressor.safety.etcd.maintenance.snapshot import SnapshotProgress
from stressor.safety.etcd.output import print_progress, sanitize_text
from stressor.safety.etcd.recover.restore_steps.model import FileLocation, HostGroup
from stressor.safety.etcd.restore.connections import READ_LIMIT_S, HostConnections, map_in_parallel

SILENCE_LIMIT_S = 60.0
_CHUNK_BYTES = 256 * 1024

Offsets = Mapping[FileLocation, int]
"""For each unfinished target, the number of bytes that it already has."""


def copy_file(connections: HostConnections, source: FileLocation, targets: Sequence[FileLocation]) -> None:
    """Copy a file, or continue an earlier copy, and print the progress. Raises RemoteError.

    Between hosts, the data passes through this machine's memory, not its disk.
    """
    size_bytes = _read_size(connections, source)
    if size_bytes == 0:
        raise RemoteError(f"{source} is missing or empty")
    on_same_host = [target for target in targets if target.host == source.host]
    on_other_hosts = [target for target in targets if target.host != source.host]
    for group, copy in ((on_same_host, _copy_within_host), (on_other_hosts, _copy_between_hosts)):
        find_offsets = partial(_find_offsets, connections, source, size_bytes, group)
        _repeat_while_advancing(connections, find_offsets, partial(copy, connections, source, size_bytes))


def hash_file(connections: HostConnections, file: FileLocation, size_bytes: int) -> str:
    """Return the SHA-256 of a file's first `size_bytes`, computed on its host. Raises RemoteError."""
    with closing(_FileCommand(connections, "hash", file, 0, size_bytes)) as command:
        return command.wait_for_result(SnapshotProgress(f"checked on {file.host or 'this machine'}"))


def _repeat_while_advancing(
    connections: HostConnections, find_offsets: Callable[[], Offsets], copy: Callable[[Offsets], None]
) -> None:
    offsets = find_offsets()
    while offsets:
        start = min(offsets.values())
        if start:
            print_progress(f"          continuing the copy at {start / 2**20:.0f} MiB")
        try:
            copy(offsets)
            return
        except RemoteError as error:
            print_progress(sanitize_text(f"          the copy stopped: {error}"))
            # A silent connection still looks open. A new one may also take another route.
            connections.close()
            offsets = find_offsets()
            if offsets and min(offsets.values()) <= start:
                raise


def _read_size(connections: HostConnections, file: FileLocation) -> int:
    """Return 0 for a missing file."""
    argv = ("sh", "-c", 'if [ -e "$1" ]; then stat -L -c %s -- "$1"; else echo 0; fi', "sh", file.path)
    return int(connections.read_output(file.host or HostGroup.OPERATOR, argv, READ_LIMIT_S))


def _find_offsets(
    connections: HostConnections, source: FileLocation, size_bytes: int, targets: Sequence[FileLocation]
) -> Offsets:
    def find_offset(target: FileLocation) -> int:
        length = _read_size(connections, target)
        if not 0 < length <= size_bytes:
            return 0
        # The length alone proves nothing: an earlier attempt may have used another source.
        is_prefix = hash_file(connections, target, length) == hash_file(connections, source, length)
        return length if is_prefix else 0

    offsets = zip(targets, map_in_parallel(find_offset, targets), strict=True)
    return {target: offset for target, offset in offsets if offset < size_bytes}


def _copy_within_host(connections: HostConnections, source: FileLocation, size_bytes: int, offsets: Offsets) -> None:
    for target, offset in offsets.items():
        with closing(_FileCommand(connections, "copy", source, offset, size_bytes, target.path)) as command:
            command.wait_for_result(SnapshotProgress(f"copied within {source.host}"))


def _copy_between_hosts(connections: HostConnections, source: FileLocation, size_bytes: int, offsets: Offsets) -> None:
    """Read the source once for all targets. SSH's windows are the only buffers, so the slowest host sets the pace."""
    position, progress = min(offsets.values()), SnapshotProgress("copied")
    with ExitStack() as stack:
        sender = stack.enter_context(closing(_FileCommand(connections, "send", source, position, size_bytes)))
        receivers = []
        for target, offset in offsets.items():
            receiver = _FileCommand(connections, "receive", target, offset, size_bytes)
            stack.callback(receiver.close)
            receivers.append(receiver)
        while position < size_bytes:
            chunk = sender.read_chunk()
            for receiver in receivers:
                existing_bytes = max(0, receiver.start - position)
                receiver.send_chunk(chunk[existing_bytes:])
            position += len(chunk)
            progress.report_progress(position, size_bytes)
        for receiver in receivers:
            receiver.wait_for_result(progress)


class _FileCommand:
    """A running action of transfer.sh. Every failure is a RemoteError that names the host."""

    def __init__(
        self, connections: HostConnections, action: str, file: FileLocation, start: int, end: int, target: str = ""
    ) -> None:
        self._file, self.start, self._end = file, start, end
        shell = ("sh", "-c", load_scripts("stressor.safety.etcd.restore", "transfer"), "stressor-transfer")
        argv = (*shell, action, file.path, str(start), str(end), target)
        self._stream = connections.open_stream(file.host or HostGroup.OPERATOR, argv, SILENCE_LIMIT_S)

    def read_chunk(self) -> bytes:
        with self._convert_errors():
            return self._stream.recv(_CHUNK_BYTES)

    def send_chunk(self, chunk: bytes) -> None:
        with self._convert_errors():
            self._stream.sendall(chunk)

    def wait_for_result(self, progress: SnapshotProgress) -> str:
        lines, position = LineBuffer(), self.start
        while True:
            for line in lines.feed(self.read_chunk()):
                key, _, value = line.partition(" ")
                if key == "at":
                    position = int(value)
                    progress.report_progress(position, self._end)
                # A failed read looks like the end of the input to the next program, so the position must agree (I4).
                elif key == "done" and position == self._end:
                    return value

    def close(self) -> None:
        self._stream.close()

    @contextmanager
    def _convert_errors(self) -> Iterator[None]:
        try:
            yield
        except TimeoutError as error:
            problem = f"no progress for {SILENCE_LIMIT_S:.0f} s. Check the host's disk and network"
            raise RemoteError(f"{self._file}: {problem}") from error
        except RemoteError as error:
            raise RemoteError(f"{self._file}: {error}") from error
