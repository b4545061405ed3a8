from dataclasses import dataclass

from stressor import wire

MIB = 1024 * 1024
PEER = "PEER"
"""Command-line placeholder for the server pod's address."""


@wire.names(
    "cpu_limit_cores cpu_request_cores memory_limit_bytes memory_request_bytes held_bytes",
    "scratch_bytes host_path host_path_bytes ios_per_s storage_class claim_bytes claim_file_bytes",
    "host_network server on_host from_here pods may_wait",
)
@dataclass(frozen=True, slots=True)
class LoadRequirements:
    """Requests, limits and placement of one load container.

    Requests are small so that load loses to other pods under contention. `held_bytes` is the memory that the load
    deliberately fills; preflight checks that the node has it. `scratch_bytes` bounds the emptyDir.

    /scratch is either `host_path`, an existing directory writable by UID 65534, or an ephemeral `storage_class` volume
    of `claim_bytes`. The load stores at most `host_path_bytes` or `claim_file_bytes` there, at up to `ios_per_s` (None:
    unlimited). Kubernetes does not enforce these three limits.

    `server` is the command for the pod on the step's first node. The other pods start once it has an address, which
    replaces PEER.

    With `on_host` there is no pod: the load runs on the node in a transient scope, and the other fields do not apply.
    With `from_here`, stressor itself sends requests to the node's API server or etcd.

    `pods` run on each node at once. With `may_wait`, pods that do not fit may stay Pending.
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
    def privileged_feature(self) -> str:
        """The feature that requires the privileged Pod Security level, or ""."""
        if self.host_path is not None:
            return "hostPath"
        return "hostNetwork" if self.host_network else ""
