"""Find the etcd in which a host's API server stores its objects.

kOps and kubespray can run a second etcd cluster for events on the same hosts. The API server names the main one in
`--etcd-servers`, and the others in `--etcd-servers-overrides`. kOps's ports are from its etcdmanager component.
"""

from collections.abc import Sequence
from dataclasses import dataclass

from stressor.safety.etcd.probes.flags import EtcdFlags, parse_etcd_args
from stressor.safety.etcd.probes.host import ProcessScan, ScannedEtcd

_LOOPBACK_HOSTS = ("127.0.0.1", "localhost", "::1")
_DEFAULT_PREFIX = "/registry"


@dataclass(frozen=True, slots=True)
class ApiDatastore:
    """The API server's `--etcd-servers`, and the client ports of its overrides. Empty if unknown."""

    urls: tuple[str, ...] = ()
    ports: frozenset[int] = frozenset()
    is_loopback: bool = False
    override_ports: frozenset[int] = frozenset()
    prefix: str = _DEFAULT_PREFIX
    """`--etcd-prefix`, as the API server normalizes it: with a leading slash, and none at the end."""


def parse_api_datastore(scan: ProcessScan | None, manifest_args: Sequence[str]) -> ApiDatastore:
    """Read the running API server's flags, or else its manifest's: an API server without its etcd keeps exiting."""
    argv = () if scan is None or scan.apiserver is None else scan.apiserver.argv
    flags = parse_etcd_args(argv or manifest_args)
    urls = flags.get_urls("etcd-servers")
    # Overrides are separated by commas, and each is `group/resource#URL;URL`.
    override_urls = [override.partition("#")[2] for override in flags.get("etcd-servers-overrides").split(",")]
    overrides = EtcdFlags({"urls": ",".join(override_urls).replace(";", ",")})
    prefix = flags.values.get("etcd-prefix", _DEFAULT_PREFIX).strip("/")
    return ApiDatastore(
        tuple(url.geturl() for url in urls),
        flags.get_ports("etcd-servers"),
        all(url.hostname in _LOOPBACK_HOSTS for url in urls),
        overrides.get_ports("urls"),
        f"/{prefix}" if prefix else "",
    )


def select_api_etcds(
    datastore: ApiDatastore, scan: ProcessScan, flags_by_process: Sequence[tuple[ScannedEtcd, EtcdFlags]]
) -> list[ScannedEtcd] | None:
    """Return the processes that serve the API server's objects. None if its flags do not tell which.

    An empty list means that the host's etcd processes all belong to other clusters.
    """
    if not datastore.ports or not flags_by_process:
        return None
    selected, data_dirs = [], set()
    are_all_overrides = True
    for process, flags in flags_by_process:
        # An etcd that is starting has no listener yet, and one that is stuck may have unreadable flags.
        ports = flags.get_ports("listen-client-urls") | scan.list_ports(process)
        if ports & datastore.ports:
            selected.append(process)
            data_dirs.add(flags.get("data-dir"))
        if not ports & datastore.override_ports:
            are_all_overrides = False
    if selected:
        # Two clusters can use one port on different addresses.
        return selected if len(data_dirs) == 1 else None
    # A remote address, or another program on the port, may be a proxy in front of one of these processes.
    is_port_free = not any(socket.port in datastore.ports for socket in scan.sockets)
    are_all_known = all(flags for _, flags in flags_by_process)
    if are_all_overrides or (datastore.is_loopback and is_port_free and are_all_known):
        return []
    return None
