"""What is known of pods beside their state: when they came up, and what they ask of their node."""

from dataclasses import dataclass

from stressor import wire


@wire.names("created_unix_s scheduled_unix_s networked_unix_s started_unix_s")
@dataclass(frozen=True, slots=True)
class PodTimes:
    """How a pod came up, by the API's stamps: Unix seconds, cut to whole ones. None: not yet, or
    not said any more.

    `created` and `scheduled` are by an API server's clock, `networked` (its sandbox and network are
    ready) and `started` (its container) by the node's. Kubelets before 1.36 report `networked` only
    after `started` (kubernetes#134660).
    """

    created_unix_s: float | None = None
    scheduled_unix_s: float | None = None
    networked_unix_s: float | None = None
    started_unix_s: float | None = None


@dataclass(frozen=True, slots=True)
class NodeRequests:
    """What the unfinished pods of a node ask for, as the scheduler counts it. None: a quantity of
    one of them could not be read. `addresses`: how many are not on the host's own network.
    `containers`: how many they have together, side-cars among them. `images`: of the system's
    pods among them each container, as namespace/name, with its image."""

    node: str
    cpu_cores: float | None
    memory_bytes: float | None
    pods: int
    addresses: int = 0
    containers: int = 0
    images: tuple[tuple[str, str], ...] = ()
