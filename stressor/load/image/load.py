"""Import the load image into the nodes' container runtimes, one node at a time, while watching etcd."""

import secrets
import time
from collections.abc import Callable, Iterator, Mapping, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, closing, contextmanager
from dataclasses import dataclass, field
from pathlib import Path

from stressor.access.config.load_image import compute_default_image
from stressor.access.kube.images import normalize_image_name
from stressor.access.kube.model import Kube, NodeFacts
from stressor.access.ssh.connect import connect_with_fallback
from stressor.base.errors import Refused
from stressor.base.model.hosts import Inventory
from stressor.load.image.archive import ArchiveError, ImageArchive, verify_image_file
from stressor.load.image.build import build_if_needed, export_checked_image, require_tagged_name
from stressor.load.image.builder import select_builder
from stressor.load.image.etcd_watch import EtcdWatch, GateBreached, list_watched_members, watch_etcd
from stressor.load.image.model import (
    DEFAULT_RATE_BYTES,
    ImageError,
    ImportAborted,
    LoadResult,
    LoadStatus,
    RuntimeState,
    RuntimeUnknown,
)
from stressor.load.image.parse import MIB, describe_space_shortage
from stressor.load.image.runtime import QUERY_DEADLINE_S, NodeRuntime
from stressor.safety.cluster.lock import MAX_PARALLEL_HOSTS, ClusterLock, get_lock_holder_id, verify_hosts_unlocked


@contextmanager
def open_runtime(
    inventory: Inventory, host: str, node: NodeFacts, deadline_s: float = QUERY_DEADLINE_S
) -> Iterator[NodeRuntime]:
    with closing(connect_with_fallback(inventory.get_host(host))) as remote:
        yield NodeRuntime(remote, node.runtime, deadline_s)


def query_runtimes(
    inventory: Inventory, nodes: Mapping[str, NodeFacts], image: str, deadline_s: float = QUERY_DEADLINE_S
) -> dict[str, RuntimeState | RuntimeUnknown]:
    """Ask the runtime of each of `nodes` (by inventory host) for the image. A Node's status lags behind it."""

    def query_runtime(host: str) -> RuntimeState | RuntimeUnknown:
        with open_runtime(inventory, host, nodes[host], deadline_s) as runtime:
            return runtime.query_image(image)

    with ThreadPoolExecutor(max_workers=MAX_PARALLEL_HOSTS) as pool:
        return dict(zip(nodes, pool.map(query_runtime, nodes), strict=True))


@dataclass(frozen=True, slots=True)
class ImageLoader:
    """Loads `image` on `nodes` (by inventory host). `builder` is None to choose one. `echo` receives progress."""

    inventory: Inventory
    kube: Kube
    nodes: Mapping[str, NodeFacts]
    image: str
    election_timeout_s: float
    echo: Callable[[str], None]
    builder: str | None = None
    rate_bytes: int = DEFAULT_RATE_BYTES
    run: str = field(default_factory=lambda: f"image-{secrets.token_hex(3)}")
    """The ID in the cluster lock, which `stressor abort --run` accepts."""

    def load_on_nodes(self) -> Iterator[LoadResult]:
        """Yield each node's result. The first failure skips the remaining nodes.

        Raises ConfigError, Refused, LockHeld, KubeError or ImageError before anything is imported.
        """
        require_tagged_name(self.image)
        missing = dict[str, RuntimeState]()
        for host, state in query_runtimes(self.inventory, self.nodes, self.image).items():
            if isinstance(state, RuntimeUnknown):
                yield LoadResult(host, LoadStatus.FAILED, state.reason)
            elif state.image_id:
                yield LoadResult(host, LoadStatus.PRESENT, "already present")
            else:
                missing[host] = state
        if not missing:
            return
        members = list_watched_members(self.inventory)
        with ExitStack() as stack:
            if self.inventory.load_image_file:
                archives = self._read_image_file(Path(self.inventory.load_image_file), missing)
            else:
                archives = self._export_archives(sorted({state.architecture for state in missing.values()}), stack)
            verify_hosts_unlocked(self.inventory.hosts, connect_with_fallback)
            lock = ClusterLock.acquire(
                self.kube, get_lock_holder_id(), self.run, lambda _, text: self.echo(f"lock {text}")
            )
            stack.callback(lock.release)
            watched = ", ".join(host.name for host in members)
            self.echo(f"watching etcd on {watched}" if members else "etcd is not watched: the inventory has no member")
            watch = stack.enter_context(watch_etcd(members, self.election_timeout_s))
            yield from self._import_in_turn(missing, archives, watch)

    def _read_image_file(self, path: Path, nodes: Mapping[str, RuntimeState]) -> dict[str, ImageArchive]:
        """Check the whole file against every node, before the first one gets it. Raises Refused."""
        try:
            archive = verify_image_file(path, self.image)
        except ArchiveError as error:
            remedy = "Copy it again, or write it with this release of stressor: stressor image build --output FILE"
            raise Refused(f"REFUSED: {path} is not imported: {error}. {remedy}", code="image-file-unusable") from error
        for host, state in nodes.items():
            if problem := archive.describe_wrong_architecture(state.architecture):
                raise Refused(
                    f"REFUSED: {path} is not imported: {problem}, and {host} is {state.architecture}. Write a file "
                    f"for it with `stressor image build --arch {state.architecture} --output FILE`, and pass each "
                    "file to `stressor image load` with its nodes in --host",
                    code="image-architecture-differs",
                )
        return {state.architecture: archive for state in nodes.values()}

    def _export_archives(self, architectures: Sequence[str], stack: ExitStack) -> dict[str, ImageArchive]:
        """Only the default image is built here. Another name may be an image that its owner has customized."""
        builder, archives = select_builder(self.builder, self.image), dict[str, ImageArchive]()
        for architecture in architectures:
            if self.image == compute_default_image():
                build_if_needed(builder, self.image, architecture, self.echo)
            elif (stored := builder.inspect_image(self.image)) is None or stored.architecture != architecture:
                raise Refused(
                    f"REFUSED: {builder.program} has no image {self.image} for {architecture}. Pull it with "
                    f"{builder.program}, or run: stressor image build --image {self.image} --arch {architecture}",
                    code="image-not-built",
                )
            archives[architecture] = stack.enter_context(export_checked_image(builder, self.image, architecture))
        return archives

    def _import_in_turn(
        self, missing: Mapping[str, RuntimeState], archives: Mapping[str, ImageArchive], watch: EtcdWatch
    ) -> Iterator[LoadResult]:
        failed = ""
        for host, state in missing.items():
            if failed:
                yield LoadResult(host, LoadStatus.SKIPPED, f"not tried after {failed}")
                continue
            try:
                summary = self._import_on_node(host, archives[state.architecture], watch, state.last_abort)
                result = LoadResult(host, LoadStatus.LOADED, summary)
            except ImportAborted as error:
                result = LoadResult(host, LoadStatus.STOPPED, f"import {error}")
            except GateBreached as breach:
                remedy = "check etcd with `stressor diagnose`, then try a lower --rate"
                result = LoadResult(host, LoadStatus.STOPPED, f"import stopped: {breach}; {remedy}")
            except ImageError as error:
                result = LoadResult(host, LoadStatus.FAILED, str(error))
            failed = "" if result.has_image else host
            yield result

    def _import_on_node(self, host: str, archive: ImageArchive, watch: EtcdWatch, last_abort: str) -> str:
        """Return a summary of the import. Raises GateBreached or ImageError."""
        with open_runtime(self.inventory, host, self.nodes[host]) as runtime:
            if shortage := describe_space_shortage(_require_state(runtime, self.image), archive.image_bytes):
                raise ImageError(shortage)
            watch.wait_until_healthy()
            started_s = time.monotonic()
            file_bytes_per_s = self.rate_bytes * archive.path.stat().st_size / archive.image_bytes
            runtime.import_archive(
                self.image, archive.path, file_bytes_per_s, watch.check_gates, run=self.run, last_abort=last_abort
            )
            if not _require_state(runtime, self.image).image_id:
                raise ImageError(f"the import ended, but the runtime does not list {normalize_image_name(self.image)}")
        return f"loaded {archive.image_bytes / MIB:.0f} MiB in {time.monotonic() - started_s:.1f} s"


def _require_state(runtime: NodeRuntime, image: str) -> RuntimeState:
    state = runtime.query_image(image)
    if isinstance(state, RuntimeUnknown):
        raise ImageError(state.reason)
    return state
