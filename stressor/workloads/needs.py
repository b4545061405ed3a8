"""What a workload's pod may use on its node."""

from dataclasses import dataclass

from stressor import wire

MIB = 1024 * 1024
PEER = "PEER"
"""Stands in a command line for the address of the pod that serves it."""


@wire.names(
    "cpu_limit_cores cpu_request_cores memory_limit_bytes memory_request_bytes held_bytes",
    "scratch_bytes host_path host_path_bytes ios_per_s storage_class claim_bytes claim_file_bytes",
    "host_network server on_host from_here pods may_wait",
)
@dataclass(frozen=True, slots=True)
class Needs:
    """Requests and limits of one load container.

    Requests are small on purpose: they are the load's weight against everything else on the node,
    and load should lose. `held_bytes` is what it fills of the node's memory on purpose, however
    little it requests: preflight looks whether the node has it. `scratch_bytes` bounds the run's
    emptyDir. `host_path` is an existing directory of the node, mounted at /scratch, that uid 65534
    may write to.

    `host_path_bytes` is the most that the load keeps there, and `ios_per_s` what it asks of a
    disk at most; None: as fast as the disk takes it. Both are the tool's own limits, for a plan to
    show; Kubernetes does not enforce them.

    `storage_class` names the StorageClass of a volume of `claim_bytes` that is made for the pod,
    goes with it, and is mounted at /scratch; `claim_file_bytes` is the most that the load keeps in
    it. Not together with `host_path`.

    `host_network`: the pod has no network of its own, but its node's. `server`, where the load has
    one, is the command line of the pod on the step's first node. The others start when that one has
    an address, which they get in the place of PEER.

    `on_host`: no pod at all. The load is a program on the node itself, in a transient scope of the
    run (engine.host_load), and nothing else here holds for it. With `from_here` nothing runs there
    either: the run itself sends requests to the node's API server (engine.api_load), or to its
    etcd (engine.gateway_load).

    `pods` of them run on each node at once. `may_wait`: there may be more of them than the node has
    room for; the others wait for it, and never run.
    """

    cpu_limit_cores: float = 1.0
    cpu_request_cores: float = 0.05
    memory_limit_bytes: int = 256 * MIB
    memory_request_bytes: int = 32 * MIB
    held_bytes: int = 0
    scratch_bytes: int = 16 * MIB
    host_path: str | None = None
    host_path_bytes: int = 0
    ios_per_s: int | None = None
    storage_class: str | None = None
    claim_bytes: int = 0
    claim_file_bytes: int = 0
    host_network: bool = False
    server: tuple[str, ...] = ()
    on_host: bool = False
    from_here: bool = False
    pods: int = 1
    may_wait: bool = False

    @property
    def of_host(self) -> str:
        """What the pod has of its node that only the privileged level allows; empty: nothing."""
        if self.host_path is not None:
            return "hostPath"
        return "hostNetwork" if self.host_network else ""
