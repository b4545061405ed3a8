"""Create one load on many nodes, several at a time, and track where it may exist."""

from collections.abc import Callable, Iterator, Mapping, Sequence
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass, field
from http import HTTPStatus

from stressor.access.kube.job import LoadRequirements
from stressor.access.kube.model import KubeRefused

MAX_CONCURRENT_CREATES = 8
"""The API server updates the namespace's quota once for all waiting requests, and that write is most of their time."""
CLIENT_CLOSED_REQUEST = 499
"""The status with which some proxies report a request that they cut off."""


@dataclass(frozen=True, slots=True)
class PacedOrder:
    """One Job of a step with paced pods. They run for `run_s`; the deadlines are on the run's clock."""

    number: int
    node: str
    pods: int
    run_s: float
    start_by_s: float
    end_by_s: float
    requests: tuple[float, int] | None = None
    """Cores and bytes, if they are not those of the step's parameters."""


@dataclass(slots=True)
class CreationAttempts:
    """The nodes on which load of one step may exist, in the order of the requests."""

    _nodes: list[str] = field(default_factory=list)

    def list_nodes(self) -> tuple[str, ...]:
        return tuple(dict.fromkeys(self._nodes))

    def create_batch(self, nodes: Sequence[str], create: Callable[[str], None]) -> None:
        """Call `create` for all nodes at once. When every call has ended, raise the first error."""
        self._nodes += nodes
        if len(nodes) == 1:
            self._create(nodes[0], create)
            return
        with ThreadPoolExecutor(len(nodes), thread_name_prefix="create") as pool:
            futures = [pool.submit(self._create, node, create) for node in nodes]
        for future in futures:
            future.result()

    def _create(self, node: str, create: Callable[[str], None]) -> None:
        try:
            create(node)
        except KubeRefused as error:
            if is_final_refusal(error):
                self._nodes.remove(node)
            raise


def split_waves(nodes: Sequence[str], needs: LoadRequirements) -> list[Sequence[str]]:
    """Split the nodes into groups whose pods need the addresses of earlier groups. The first node's pod is the server.

    With a Service, the nodes also form a ring. No two neighbours are in one wave, so one always knows the other.
    """
    waves = [nodes]
    if needs.has_service:
        waves = [nodes[:1], nodes[1::2], nodes[2::2]]
    elif needs.server:
        waves = [nodes[:1], nodes[1:]]
    return [wave for wave in waves if wave]


def format_neighbours(nodes: Sequence[str], node: str, addresses: Mapping[str, str]) -> str:
    """Return POSITION=ADDRESS for the nodes before and after `node` in the ring, if their pods have an address."""
    own = nodes.index(node)
    positions = sorted({(own - 1) % len(nodes), (own + 1) % len(nodes)})
    return " ".join(
        f"{position}={addresses[nodes[position]]}" for position in positions if nodes[position] in addresses
    )


def split_batches(nodes: Sequence[str]) -> Iterator[Sequence[str]]:
    """Yield batches of 1, 1, 2, 4 and then 8 nodes, so that a request that is always refused is sent once."""
    done = 0
    while done < len(nodes):
        size = min(max(done, 1), MAX_CONCURRENT_CREATES)
        yield nodes[done : done + size]
        done += size


def is_final_refusal(error: KubeRefused) -> bool:
    """With a slow etcd, the API server may time out although the Job was stored."""
    timed_out = error.status in (HTTPStatus.REQUEST_TIMEOUT, CLIENT_CLOSED_REQUEST)
    return error.status < HTTPStatus.INTERNAL_SERVER_ERROR and not timed_out
