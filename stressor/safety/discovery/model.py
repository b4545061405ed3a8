"""The result of discovery on one host."""

from dataclasses import dataclass, field
from enum import StrEnum

from stressor.safety.etcd.model.readings import Distro


class EtcdStatus(StrEnum):
    """Whether a host has an etcd member. `STOPPED`: it has a manifest or a database, but no process."""

    RUNNING = "running"
    STOPPED = "stopped"
    ABSENT = "absent"
    UNKNOWN = "unknown"


@dataclass(frozen=True, slots=True)
class HostDiscovery:
    """What was read from a host. None means unknown, and `problem` gives the reason.

    `distro` is `SYSTEMD` for kubespray. `metrics_url` has returned the member's metrics, using the three certificate
    files if it is https. All paths are valid on the host, outside etcd's container. `has_tls_client` is whether the
    host has a program with which its guard can read an https URL.

    `configured_data_dir` and `listening_ports` describe the running process, even if its directory was not found or its
    metrics did not answer. They show whether earlier results are outdated, and are empty if unknown.
    """

    etcd: EtcdStatus = EtcdStatus.UNKNOWN
    distro: Distro | None = None
    metrics_url: str | None = None
    ca_file: str | None = None
    cert_file: str | None = None
    key_file: str | None = None
    data_dir: str | None = None
    election_timeout_s: float | None = None
    has_tls_client: bool | None = None
    problem: str = ""
    configured_data_dir: str = field(default="", compare=False)
    listening_ports: frozenset[int] = field(default=frozenset(), compare=False)
