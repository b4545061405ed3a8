"""Nova and Cinder queries through the operator's `openstack`."""

from collections.abc import Callable, Iterable, Mapping
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass
from functools import partial

from stressor.common.concurrency import Deadline
from stressor.engine.own_clients import StorageQueryError, run_client_query
from stressor.model import Host, Plan
from stressor.probes import openstack as probe
from stressor.probes.openstack import CinderVolume, NovaServer, RbdPool
from stressor.workloads import network

OPENSTACK_CONCURRENCY = 4
"""Each call starts a Python process, which uses a core for a second or two."""
HYPERVISOR_QUERY_TIMEOUT_S = 30.0


@dataclass(frozen=True, slots=True)
class OpenStackClient:
    """Queries one entry of clouds.yaml until `deadline`. Every query may raise StorageQueryError."""

    name: str
    deadline: Deadline

    def get_server(self, server_id: str) -> NovaServer:
        """Query Nova for a server."""
        args = (f"--os-compute-api-version={probe.NOVA_API_VERSION}", "server", "show", "-f", "json", server_id)
        return run_client_query(self._build_command(*args), partial(probe.parse_server, cloud=self.name), self.deadline)

    def get_volume(self, volume_id: str) -> CinderVolume:
        """Query Cinder for a volume."""
        args = ("volume", "show", "-f", "json", volume_id)
        return run_client_query(self._build_command(*args), probe.parse_volume, self.deadline)

    def list_backend_pools(self) -> Mapping[str, RbdPool | None]:
        """Return Cinder's backend pools. This needs the admin role."""
        args = ("volume", "backend", "pool", "list", "--long", "-f", "json")
        return run_client_query(self._build_command(*args), _parse_backend_pools, self.deadline)

    def _build_command(self, *args: str) -> tuple[str, ...]:
        return ("openstack", f"--os-cloud={self.name}", *args)


def query_servers(hosts: Iterable[Host], deadline: Deadline) -> Mapping[str, NovaServer | str]:
    """Return the server, or an error message, for each host that has a server id in the inventory."""
    named = [host for host in hosts if host.openstack_server]
    with ThreadPoolExecutor(OPENSTACK_CONCURRENCY, thread_name_prefix="nova") as pool:
        results = pool.map(partial(_query_server, deadline=deadline), named)
        return {host.name: server for host, server in zip(named, results, strict=True)}


def query_hypervisors(
    plan: Plan, hosts: Iterable[Host], warn: Callable[[str], None]
) -> Mapping[str, Mapping[str, str]]:
    """Return the hypervisors of the nodes under network load. `warn` gets a line for each failed query."""
    loaded = {node for step in plan.steps if step.kind == network.KIND for node in step.nodes}
    results = query_servers((host for host in hosts if host.name in loaded), Deadline.after(HYPERVISOR_QUERY_TIMEOUT_S))
    for name, server in results.items():
        if isinstance(server, str):
            warn(f"NOTE  the hypervisor of {name} is unknown: {server}")
    return {name: server.hypervisors for name, server in results.items() if isinstance(server, NovaServer)}


def _parse_backend_pools(text: str) -> Mapping[str, RbdPool | None] | None:
    if probe.is_from_old_client(text):
        raise StorageQueryError(
            "`openstack volume backend pool list --long` printed no Capabilities column: install"
            f" python-openstackclient {probe.MIN_CLIENT_VERSION} or newer"
        )
    return probe.parse_rbd_backends(text)


def _query_server(host: Host, deadline: Deadline) -> NovaServer | str:
    if host.openstack_cloud is None or host.openstack_server is None:
        return "stressor_openstack_cloud is not set"
    try:
        return OpenStackClient(host.openstack_cloud, deadline).get_server(host.openstack_server)
    except StorageQueryError as error:
        return str(error)
