"""Query a node's container runtime over SSH, and stream an image archive into it."""

import json
import queue
import select
import threading
import time
from collections.abc import Callable, Mapping, Sequence
from contextlib import closing, suppress
from dataclasses import dataclass, replace
from pathlib import Path

from stressor.access.kube.images import normalize_image_name
from stressor.access.ssh.base import Channel, CommandOutcome, Completed, Remote, TimedOut, Unreachable
from stressor.access.ssh.command import get_last_line
from stressor.access.ssh.query import QueryFailure, run_query
from stressor.base.common.concurrency import Deadline, DeadlineExceeded
from stressor.base.common.framing import HostQuery
from stressor.base.common.fs import write_atomically
from stressor.base.common.host_scripts import load_scripts
from stressor.base.errors import ChannelClosed
from stressor.load.image.model import TOOLS, ImageError, ImportAborted, RuntimeState, RuntimeUnknown
from stressor.load.image.parse import MIB, parse_runtime_state

QUERY_DEADLINE_S = 20.0
CHUNK_BYTES = 2 * MIB
CHUNK_DEADLINE_S = 120.0
UNPACK_DEADLINE_S = 600.0
POLL_S = 0.1
_READ_ARGUMENTS = "root=$1 runtime=$2 image=$3 read_tools=$4; shift 4\n"
_WRITE_CHUNK = """\
[ -p "$1" ] || exit 1
exec 3<>"$1" 4>"$1" 3>&-
cat >&4 || exit 1
sync -d "$2"/ingest/*/data 2>/dev/null || true
"""
"""Descriptor 3 keeps the open from blocking if the importer has exited. Flushing containerd's partial blobs after each
chunk avoids one large flush, which would delay etcd's fsyncs."""
CACHE_FILE = "image-tools.json"
MAX_CACHED_IMAGES = 20


@dataclass(frozen=True, slots=True)
class NodeRuntime:
    """The container runtime of one node. `version` is the Node's containerRuntimeVersion, such as containerd://2.1.

    `deadline_s` limits each query. `root` is a prefix for the paths on the node.
    """

    remote: Remote
    version: str
    deadline_s: float = QUERY_DEADLINE_S
    root: str = ""

    def query_image(
        self, image: str, *, read_tools: bool = False, known_ids: Sequence[str] = ()
    ) -> RuntimeState | RuntimeUnknown:
        """Look up `image`. With `read_tools`, also run its tools for their versions, unless its ID is known."""
        argv = self._build_command("query", image, "yes" if read_tools else "", *known_ids)
        reading = run_query(self.remote, HostQuery(argv, parse_runtime_state), self.deadline_s)
        if not isinstance(reading, QueryFailure):
            return reading
        outcome = reading.outcome
        return RuntimeUnknown(_describe_failure(outcome), is_unreachable=isinstance(outcome, Unreachable))

    def import_archive(
        self,
        image: str,
        archive: Path,
        bytes_per_s: float,
        check_gates: Callable[[], None],
        *,
        run: str = "image",
        last_abort: str = "",
    ) -> None:
        """Stream a gzipped archive into the runtime, at no more than `bytes_per_s` of that file. Raises ImageError.

        `check_gates` is called every POLL_S. Any exception, including its own, ends the import on the node. So does an
        abort of `run`, or one of all runs after `last_abort`, which raises ImportAborted.
        """
        argv = self._build_command("import", image, "", run, last_abort)
        channel = self.remote.open_channel(argv, deadline_s=QUERY_DEADLINE_S)
        if isinstance(channel, Unreachable | TimedOut):
            raise ImageError(_describe_failure(channel))
        try:
            with closing(channel):
                fifo, _, store = _wait_for_reply(channel, "ready", QUERY_DEADLINE_S, check_gates).partition(" ")
                failure = self._send_archive(archive, (fifo, store), bytes_per_s, check_gates)
                if failure:
                    # If the importer has exited, its message says more than a broken pipe.
                    with suppress(DeadlineExceeded):
                        _wait_for_reply(channel, "done", 1.0, check_gates)
                    raise ImageError(f"sending the image failed: {failure}")
                # The importer may exit as soon as it has read the last entry.
                with suppress(ChannelClosed):
                    channel.send("end")
                _wait_for_reply(channel, "done", UNPACK_DEADLINE_S, check_gates)
        except ChannelClosed as error:
            raise ImageError(f"the import was interrupted: {error}") from error
        except DeadlineExceeded as error:
            raise ImageError(f"the import timed out: {error}") from error

    def _send_archive(
        self, archive: Path, target: tuple[str, str], bytes_per_s: float, check_gates: Callable[[], None]
    ) -> str:
        """Return why a chunk could not be written, or ""."""
        argv = ("sh", "-c", _WRITE_CHUNK, "sh", *target)
        with archive.open("rb") as file:
            while chunk := file.read(CHUNK_BYTES):
                pace = Deadline.after(len(chunk) / bytes_per_s)
                outcome = self._write_chunk(argv, chunk, check_gates)
                if not isinstance(outcome, Completed) or outcome.returncode != 0:
                    return _describe_failure(outcome)
                while not pace.is_expired():
                    check_gates()
                    time.sleep(min(POLL_S, pace.remaining_s()))
        return ""

    def _write_chunk(self, argv: Sequence[str], chunk: bytes, check_gates: Callable[[], None]) -> CommandOutcome:
        """Write in another thread, because a slow disk blocks the write just when the gates matter."""
        check_gates()
        outcomes = queue.SimpleQueue[CommandOutcome]()
        threading.Thread(
            target=lambda: outcomes.put(self.remote.run(argv, deadline_s=CHUNK_DEADLINE_S, stdin=chunk)), daemon=True
        ).start()
        deadline = Deadline.after(CHUNK_DEADLINE_S)
        while not deadline.is_expired():
            with suppress(queue.Empty):
                return outcomes.get(timeout=POLL_S)
            check_gates()
        return TimedOut(self.remote.host.name, deadline.elapsed_s())

    def _build_command(self, script: str, image: str, *arguments: str) -> tuple[str, ...]:
        text = _READ_ARGUMENTS + load_scripts("stressor.load.image", "runtime", script)
        runtime = self.version.partition(":")[0]
        return ("sh", "-c", text, "sh", self.root, runtime, normalize_image_name(image), *arguments)


def _wait_for_reply(channel: Channel, word: str, limit_s: float, check_gates: Callable[[], None]) -> str:
    """Return the rest of the line that starts with `word`. Raises ImageError, ChannelClosed or DeadlineExceeded."""
    deadline = Deadline.after(limit_s)
    while not deadline.is_expired():
        check_gates()
        for line in channel.receive():
            first, _, rest = line.partition(" ")
            if first == word:
                return rest
            if first == "aborted":
                raise ImportAborted("stopped by stressor abort")
            if first == "failed":
                raise ImageError(rest)
        select.select((channel,), (), (), POLL_S)
    raise DeadlineExceeded(f"the container runtime did not answer within {limit_s:g} s")


def _describe_failure(outcome: CommandOutcome) -> str:
    if isinstance(outcome, Unreachable):
        return f"SSH failed ({outcome.reason}): {outcome.detail}"
    if isinstance(outcome, TimedOut):
        return f"no answer over SSH within {outcome.after_s:.0f} s"
    return get_last_line(outcome.stderr) or f"exit code {outcome.returncode}"


def read_tool_versions(
    runtime: NodeRuntime, image: str, state_dir: Path, *, may_start_container: bool
) -> RuntimeState | RuntimeUnknown:
    """Query the runtime for the image, with `tool_versions` from a short-lived container, cached by image ID."""
    path = state_dir / CACHE_FILE
    cache = _read_cache(path)
    state = runtime.query_image(image, read_tools=may_start_container, known_ids=tuple(cache))
    if isinstance(state, RuntimeUnknown):
        return state
    if state.image_id in cache:
        return replace(state, tool_versions=cache[state.image_id])
    # A tool without output may have timed out, so only complete answers are kept.
    if all(state.tool_versions.get(tool) for tool in (*TOOLS, *state.tool_versions)):
        entries = [*cache.items(), (state.image_id, state.tool_versions)][-MAX_CACHED_IMAGES:]
        with suppress(OSError):
            write_atomically(path, json.dumps(dict(entries)).encode())
    return state


def _read_cache(path: Path) -> dict[str, Mapping[str, str]]:
    """A missing or damaged cache is empty."""
    try:
        entries = json.loads(path.read_bytes()).items()
        return {image_id: {tool: str(versions[tool]) for tool in (*TOOLS, *versions)} for image_id, versions in entries}
    except OSError, ValueError, AttributeError, LookupError, TypeError:
        return {}
