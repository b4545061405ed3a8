from dataclasses import dataclass

from stressor import wire


@wire.names("created_unix_s scheduled_unix_s networked_unix_s started_unix_s")
@dataclass(frozen=True, slots=True)
class PodTimes:
    """Pod startup timestamps in whole Unix seconds; None if not reported.

    `created` and `scheduled` use an API server's clock; `networked` (sandbox and network ready) and `started` use the
    node's. Kubelets before 1.36 report `networked` only after `started` (kubernetes#134660).
    """

    created_unix_s: float | None = None
    scheduled_unix_s: float | None = None
    networked_unix_s: float | None = None
    started_unix_s: float | None = None


@dataclass(frozen=True, slots=True)
class NodeRequests:
    """Total requests of a node's unfinished pods, as the scheduler counts them; None if unparsable.

    `addresses` counts pods without hostNetwork. `containers` includes sidecars. `images` has (namespace/container,
    image) for system pods.
    """

    node: str
    cpu_cores: float | None
    memory_bytes: float | None
    pods: int
    addresses: int = 0
    containers: int = 0
    images: tuple[tuple[str, str], ...] = ()
