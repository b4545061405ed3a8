"""Create one load on many nodes, several at a time, and track where it may exist."""

from collections.abc import Callable, Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass, field
from http import HTTPStatus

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
