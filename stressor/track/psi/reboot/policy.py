"""Decide whether a host may be rebooted and whether it is back, and build the host commands for that.

A reboot deliberately removes a node and perhaps an etcd member, so all others must report healthy first. An unknown
state blocks the reboot just as an unhealthy one does.
"""

import re
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass
from enum import StrEnum

from stressor.access.kube.nodes import is_same_node, match_nodes
from stressor.base.common.framing import HostQuery, build_script_argv, join_scripts, parse_facts
from stressor.base.model.hosts import Host, Role
from stressor.engine.controller.quorum import list_etcd_hosts
from stressor.safety.etcd.model.diagnosis import ClusterState, Diagnosis
from stressor.track.psi import status
from stressor.track.psi.status import is_psi_enabled


class BootLoader(StrEnum):
    """The tool that manages a host's kernel arguments."""

    GRUB = "grub"
    GRUBBY = "grubby"
    RPM_OSTREE = "rpm-ostree"


@dataclass(frozen=True, slots=True)
class BootState:
    """The state of a host in its current boot. None means unknown.

    `boot_id` changes with each boot (random(4)). `psi` is whether the pressure files can be read, and `has_psi` whether
    the kernel was built with PSI. `loaders` are those installed. `etcd_count` counts etcd processes.
    """

    boot_id: str
    psi: bool | None
    has_psi: bool | None = None
    root: bool = True
    systemd: bool = True
    loaders: frozenset[BootLoader] = frozenset()
    container: bool = False
    openshift: bool = False
    kubelet: bool = False
    etcd_count: int = 0


@dataclass(frozen=True, slots=True)
class NodeBootStatus:
    """A node as the API reports it. `boot_id` is the boot in which its kubelet last reported."""

    name: str
    boot_id: str
    ready: bool
    cordoned: bool = False
    control_plane: bool = False
    addresses: tuple[str, ...] = ()


@dataclass(frozen=True, slots=True)
class RebootClusterView:
    """The cluster state for a reboot decision.

    `hosts` is the whole inventory. `nodes` are all nodes, or the reason why they could not be listed. `local_boot_id`
    is that of the machine that runs stressor.
    """

    hosts: tuple[Host, ...]
    nodes: tuple[NodeBootStatus, ...] | str
    etcd: Diagnosis
    local_boot_id: str = ""

    def find_node(self, boot: BootState) -> NodeBootStatus | None:
        """Return the node whose kubelet runs in this boot.

        Names and addresses can mislead, and draining the wrong node means rebooting one that still has its pods.
        """
        matches = [node for node in self.listed_nodes if node.boot_id == boot.boot_id]
        return matches[0] if len(matches) == 1 else None

    @property
    def listed_nodes(self) -> tuple[NodeBootStatus, ...]:
        """The nodes, or none if the API did not respond."""
        return () if isinstance(self.nodes, str) else self.nodes


def order_for_reboot(hosts: Sequence[Host]) -> tuple[Host, ...]:
    """Put workers first: a host that fails to come back does less harm there."""
    return tuple(sorted(hosts, key=lambda host: bool(host.roles & {Role.CONTROL_PLANE, Role.ETCD})))


def find_cluster_problems(cluster: RebootClusterView) -> Iterator[str]:
    """Yield the reasons why no host may be rebooted now.

    Only inventory and control-plane nodes count: among thousands of others, one is always down.
    """
    if isinstance(cluster.nodes, str):
        yield f"cannot list nodes: {cluster.nodes}"
    listed = {node.name for node in match_nodes(cluster.hosts, cluster.listed_nodes).values()}
    for node in cluster.listed_nodes:
        if not node.ready and (node.control_plane or node.name in listed):
            yield f"node {node.name} is not Ready"
    if cluster.etcd.cluster is not ClusterState.HEALTHY:
        yield f"etcd is not healthy ({cluster.etcd.cluster}): run `stressor diagnose`"
        yield from (f"etcd: {cause}" for cause in cluster.etcd.causes)


def find_unsupported_hosts(boots: Mapping[Host, BootState | str], loader: BootLoader) -> Iterator[str]:
    """Yield the reasons why the kernel argument cannot be set. A string in `boots` is a probe error."""
    for host, boot in boots.items():
        reasons = (boot,) if isinstance(boot, str) else _check_host_support(boot, loader)
        yield from (f"{host.name}: {reason}" for reason in reasons)


def find_reboot_blockers(host: Host, boot: BootState, cluster: RebootClusterView) -> Iterator[str]:
    """Return the reasons why this host must not be rebooted, even in a healthy cluster."""
    reasons = [*_check_node_blockers(host, boot, cluster), *_check_etcd_blockers(host, boot, cluster)]
    if boot.boot_id == cluster.local_boot_id:
        reasons.append("stressor itself is running on this host")
    return (f"{host.name}: {reason}" for reason in reasons)


def find_pending_recovery(node: NodeBootStatus | None, boot: BootState, cluster: RebootClusterView) -> Iterator[str]:
    """Yield what has not recovered since the host of `node` (None if it is not a node) came up as `boot`.

    The API reports a silent node as Ready for 50 s, so only a status from the new boot counts.
    """
    current = cluster.find_node(boot)
    if node is not None and (current is None or current.name != node.name or not current.ready):
        yield f"node {node.name} has not reported Ready since the reboot"
    yield from find_cluster_problems(cluster)


def _check_host_support(boot: BootState, loader: BootLoader) -> Iterator[str]:
    if boot.openshift:
        yield "OpenShift's operator manages its kernel arguments: use --for openshift"
    elif boot.container:
        yield "it is a container and shares another host's kernel"
    elif loader not in boot.loaders:
        alternatives = " or ".join(f"--for {installed}" for installed in sorted(boot.loaders))
        yield f"it has no {loader}" + (f": use {alternatives}" if alternatives else "")
    if not boot.root:
        yield "the SSH user is not root: set ansible_become"
    if not boot.systemd:
        yield "it has no systemd to reboot it"
    if boot.has_psi is False:
        yield "its kernel was built without PSI"
    elif boot.psi is None:
        yield "cannot tell whether PSI is enabled: run `stressor psi status`"


def _check_node_blockers(host: Host, boot: BootState, cluster: RebootClusterView) -> Iterator[str]:
    node = cluster.find_node(boot)
    if node is None:
        if boot.kubelet or any(is_same_node(host, other.name, other.addresses) for other in cluster.listed_nodes):
            yield "it seems to be a node, but its boot ID does not match exactly one, so it cannot be drained"
        return
    if not node.ready:
        yield f"its node {node.name} is not Ready"
    if node.control_plane and Role.CONTROL_PLANE not in host.roles:
        yield "it is a control-plane node, but not in the inventory's control-plane group"
    elif node.control_plane and sum(other.control_plane for other in cluster.listed_nodes) == 1:
        yield "it is the only control-plane node"


def _check_etcd_blockers(host: Host, boot: BootState, cluster: RebootClusterView) -> Iterator[str]:
    is_member = host in list_etcd_hosts(cluster.hosts)
    if boot.etcd_count > is_member:
        yield "it runs an etcd whose quorum stressor cannot check; if that is a pod, drain it first"
    pause = cluster.etcd.get_pause_check(host.name)
    if is_member and not pause.is_safe:
        yield f"etcd may lose its quorum: {pause.reason}"


_BOOT_ID = re.compile(r"[0-9a-f]{8}(-[0-9a-f]{4}){3}-[0-9a-f]{12}")
_LOADER_PROGRAMS = {"update-grub": BootLoader.GRUB, "grubby": BootLoader.GRUBBY, "rpm-ostree": BootLoader.RPM_OSTREE}

# A kubelet that is down has left its pods running, and their directory.
_BOOT_PROBE_SCRIPT = """\
read -r id </proc/sys/kernel/random/boot_id && echo "boot_id=$id"
echo "uid=$(id -u)"
for program in "$@"; do command -v "$program" >/dev/null 2>&1 && echo "program=$program"; done
[ -d /run/systemd/system ] && echo has=systemd
[ -e /run/systemd/container ] && echo has=container
[ -d /etc/machine-config-daemon ] && echo has=openshift
[ -d /var/lib/kubelet/pods ] && echo has=kubelet
for file in /proc/[0-9]*/comm; do
    read -r name 2>/dev/null <"$file" || continue
    case $name in
    etcd) echo has=etcd ;;
    kubelet | kubelite | k3s* | rke2*) echo has=kubelet ;;
    esac
done
"""

SET_PSI_SCRIPTS: Mapping[BootLoader, str] = frozendict(
    {
        BootLoader.GRUB: """\
mkdir -p /etc/default/grub.d
cat >/etc/default/grub.d/90-psi.cfg <<'END'
GRUB_CMDLINE_LINUX_DEFAULT="$GRUB_CMDLINE_LINUX_DEFAULT psi={bit}"
END
update-grub
""",
        BootLoader.GRUBBY: "grubby --update-kernel=ALL --args=psi={bit}\n",
        BootLoader.RPM_OSTREE: ("rpm-ostree kargs --delete-if-present=psi={other} --append-if-missing=psi={bit}\n"),
    }
)
"""The printed commands are the ones that run. Only 0 and 1 are substituted. Sources: grubby(8), rpm-ostree(1), and
Debian's grub-mkconfig, which reads /etc/default/grub.d."""

# A command that arrives late, twice or on another machine sees another boot ID and does nothing.
_REQUIRE_SAME_BOOT = """\
set -e
read -r id </proc/sys/kernel/random/boot_id
[ "$id" = "$1" ] || { echo "the boot ID has changed since the host was inspected" >&2; exit 78; }
"""


def build_boot_query() -> HostQuery[BootState]:
    """Build the read-only query for a host's boot state."""
    scripts = (build_script_argv("boot", _BOOT_PROBE_SCRIPT, *_LOADER_PROGRAMS), status.build_support_query().argv)
    return HostQuery(join_scripts(scripts), parse_boot_state, requires_success=True)


def parse_boot_state(text: str) -> BootState | None:
    """Return None if the output is truncated or has no boot ID."""
    facts, support = parse_facts("boot", text), status.build_support_query().parse(text)
    if facts is None or support is None or not _BOOT_ID.fullmatch(boot_id := facts.get_last("boot_id") or ""):
        return None
    features = facts.get_all("has")
    return BootState(
        boot_id=boot_id,
        psi=is_psi_enabled(support),
        has_psi=support.built_in,
        root=facts.get_last("uid") == "0",
        systemd="systemd" in features,
        loaders=frozenset(loader for name, loader in _LOADER_PROGRAMS.items() if name in facts.get_all("program")),
        container="container" in features,
        openshift="openshift" in features,
        kubelet="kubelet" in features,
        etcd_count=features.count("etcd"),
    )


def build_abort_query(state_dir: str, run: str) -> HostQuery[set[str]]:
    """Build the query for the time of the last kill of `run`, and of all runs, on a host.

    guard/kill.sh rewrites these proof files on every kill.
    """
    script = 'for file; do [ ! -e "$file" ] || stat -c "%n %y" "$file" || exit; done'
    argv = ("sh", "-c", script, "sh", *(f"{state_dir}/{name}/proof" for name in (run, "all")))
    return HostQuery(argv, lambda output: set(output.splitlines()), requires_success=True)


def build_set_psi_argv(boot: BootState, loader: BootLoader, *, on: bool) -> tuple[str, ...]:
    """Build the command that turns PSI on or off from the next boot. It acts only during `boot`."""
    setting = SET_PSI_SCRIPTS[loader].format(bit=int(on), other=int(not on))
    return build_script_argv("boot", _REQUIRE_SAME_BOOT + setting, boot.boot_id)


def build_reboot_argv(boot: BootState) -> tuple[str, ...]:
    """Build the command for an orderly reboot. Its response may be lost."""
    return build_script_argv("boot", _REQUIRE_SAME_BOOT + "systemctl --no-block reboot", boot.boot_id)
