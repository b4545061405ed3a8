"""Nova and Cinder queries through the operator's `openstack`."""

from collections.abc import Callable, Iterable, Mapping
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass
from functools import partial

from stressor.engine.own_clients import Silent, ask
from stressor.model import Host, Plan
from stressor.probes import openstack as probe
from stressor.probes.openstack import RbdPool, Server, Volume
from stressor.remote.deadline import Deadline
from stressor.workloads import network

AT_ONCE = 4
"""Each call starts a Python process, which uses a core for a second or two."""
SEATS_LIMIT_S = 30.0


@dataclass(frozen=True, slots=True)
class Cloud:
    """Queries one entry of clouds.yaml until `deadline`. Every query may raise StorageQueryError."""

    name: str
    deadline: Deadline

    def server(self, number: str) -> Server:
        """Query Nova for a server."""
        words = (f"--os-compute-api-version={probe.API}", "server", "show", "-f", "json", number)
        return ask(self._argv(*words), partial(probe.server, cloud=self.name), self.deadline)

    def volume(self, number: str) -> Volume:
        """Query Cinder for a volume."""
        words = ("volume", "show", "-f", "json", number)
        return ask(self._argv(*words), probe.volume, self.deadline)

    def rbd_pools(self) -> Mapping[str, RbdPool | None]:
        """Return Cinder's backend pools. This needs the admin role."""
        words = ("volume", "backend", "pool", "list", "--long", "-f", "json")
        return ask(self._argv(*words), _parse_backend_pools, self.deadline)

    def _argv(self, *words: str) -> tuple[str, ...]:
        return ("openstack", f"--os-cloud={self.name}", *words)


def servers(hosts: Iterable[Host], deadline: Deadline) -> Mapping[str, Server | str]:
    """Return the server, or an error message, for each host that has a server id in the inventory."""
    named = [host for host in hosts if host.openstack_server]
    with ThreadPoolExecutor(AT_ONCE, thread_name_prefix="nova") as pool:
        found = pool.map(partial(_server, deadline=deadline), named)
        return {host.name: told for host, told in zip(named, found, strict=True)}


def seats(plan: Plan, hosts: Iterable[Host], say: Callable[[str], None]) -> Mapping[str, Mapping[str, str]]:
    """Return the hypervisors of the nodes under network load. `warn` gets a line for each failed query."""
    loaded = {node for step in plan.steps if step.kind == network.KIND for node in step.nodes}
    asked = servers((host for host in hosts if host.name in loaded), Deadline.after(SEATS_LIMIT_S))
    for name, told in asked.items():
        if isinstance(told, str):
            say(f"NOTE  the hypervisor of {name} is unknown: {told}")
    return {name: told.seats for name, told in asked.items() if isinstance(told, Server)}


def _parse_backend_pools(text: str) -> Mapping[str, RbdPool | None] | None:
    if probe.is_from_old_client(text):
        raise Silent(
            "`openstack volume backend pool list --long` printed no Capabilities column: install"
            f" python-openstackclient {probe.MIN_CLIENT_VERSION} or newer"
        )
    return probe.rbd_pools(text)


def _server(host: Host, deadline: Deadline) -> Server | str:
    if host.openstack_cloud is None or host.openstack_server is None:
        return "stressor_openstack_cloud is not set"
    try:
        return Cloud(host.openstack_cloud, deadline).server(host.openstack_server)
    except Silent as error:
        return str(error)
