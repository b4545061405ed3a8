"""Read the inputs of `stressor init`: a host list or inventory, the Kubernetes API and known_hosts files.

Missing information is returned with a reason, which the draft reports.
"""

import os
from collections.abc import Callable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from pathlib import Path
from urllib.parse import urlsplit

from stressor import userfile
from stressor.config.adoption import Chosen, adopt
from stressor.config.ansible_inventory import Ask, read_foreign_groups
from stressor.config.distros import API_PORT, DISTROS_BY_NAME, detect_node_os, distro_of
from stressor.config.draft_hosts import DraftHost
from stressor.config.draft_trust import KnownHosts
from stressor.config.draft_values import readable
from stressor.config.hostlist import Described, describe_ambiguous_users, parse_hosts
from stressor.config.kubeconfig import Kubeconfig, load_kubeconfig
from stressor.config.login import build_login
from stressor.config.values import cluster_uid
from stressor.core.member import Distro
from stressor.errors import ConfigError, KubeError
from stressor.kube.base import Kube, NodeFacts
from stressor.kube.login import KubeLogin
from stressor.lifeline import get_state_dir

API_DEADLINE_S = 10.0
"""Timeout for one API request."""

_GLOBAL_KNOWN_HOSTS = "/etc/ssh/ssh_known_hosts"

OpenApi = Callable[[KubeLogin], Kube]


@dataclass(frozen=True, slots=True)
class Asked:
    """Options of `stressor init`."""

    kubeconfig: str | None = None
    context: str | None = None
    hosts: Path | None = None
    from_ansible: Path | None = None
    from_lab: bool = False
    control_plane_group: tuple[str, ...] = ()
    worker_group: tuple[str, ...] = ()
    user: str | None = None
    key: str | None = None
    become: bool | None = None
    cluster: str | None = None
    distro: str | None = None
    out: Path = Path()
    offline: bool = False
    dry_run: bool = False


@dataclass(frozen=True, slots=True)
class Source:
    """Hosts read from a file. `hosts` is None to use the API's nodes.

    `cluster` holds the source's cluster variables. `keep_all` makes a host without a role an error.
    """

    hosts: tuple[Described, ...] | None
    cluster: Mapping[str, object] = field(default_factory=dict)
    notes: tuple[str, ...] = ()
    shown: tuple[str, ...] = ()
    keep_all: bool = True
    is_kubespray: bool = False


@dataclass(frozen=True, slots=True)
class Api:
    """What the kubeconfig and the API returned. If `nodes` or `uid` is None, `problem` says why."""

    kubeconfig: Kubeconfig | None = None
    nodes: tuple[NodeFacts, ...] | None = None
    uid: str | None = None
    problem: str = ""

    @property
    def path(self) -> str | None:
        """The kubeconfig file, or None unless exactly one was read."""
        paths = self.kubeconfig.paths if self.kubeconfig else ()
        return paths[0] if len(paths) == 1 else None

    @property
    def context(self) -> str | None:
        return self.kubeconfig.context.name if self.kubeconfig else None

    def port(self, hosts: Sequence[DraftHost]) -> int:
        """Return the kubeconfig's port if its server is one of the hosts, otherwise the default."""
        try:
            parts = urlsplit(self.kubeconfig.cluster.server if self.kubeconfig else "")
            own = any(parts.hostname == host.address for host in hosts)
            return (parts.port or 443) if own else API_PORT
        except ValueError:
            return API_PORT


def source_of(asked: Asked, env: Mapping[str, str], ask: Ask | None) -> Source:
    """Read the hosts from the selected source. Raises ConfigError."""
    given = {
        "--hosts": asked.hosts is not None,
        "--from-ansible": asked.from_ansible is not None,
        "--from-lab": asked.from_lab,
    }
    named = [option for option, is_given in given.items() if is_given]
    if len(named) > 1:
        raise ConfigError((f"{' and '.join(named)}: choose one source of hosts",))
    chosen = Chosen(asked.control_plane_group, asked.worker_group)
    if chosen != Chosen() and asked.from_ansible is None:
        raise ConfigError(("--control-plane-group and --worker-group need --from-ansible FILE",))
    if asked.hosts is not None:
        hosts = parse_hosts(str(asked.hosts), userfile.load_text(asked.hosts))
        return Source(hosts, notes=describe_ambiguous_users(hosts), shown=(str(asked.hosts),))
    if asked.from_ansible is not None:
        return _adopted(asked.from_ansible, ask, chosen)
    if asked.from_lab:
        return _adopted(_lab(env), ask, chosen)
    if asked.offline:
        told = "no hosts: pass --hosts FILE or --from-ansible FILE, or drop --offline"
        raise ConfigError((told,))
    return Source(None)


def api_of(asked: Asked, source: Source, env: Mapping[str, str], open_api: OpenApi) -> Api:
    """Read the kubeconfig and query the API.

    Raises ConfigError if an explicit kubeconfig is unusable, or if the API is the only host source and fails.
    """
    try:
        kubeconfig = _kubeconfig(asked, source, env)
    except ConfigError as error:
        if source.hosts is None or asked.kubeconfig or asked.context:
            raise
        return Api(problem="; ".join(error.problems))
    if asked.offline:
        return Api(kubeconfig, problem="--offline: the API was not queried")
    api = _answers(kubeconfig, open_api)
    if source.hosts is None and not api.nodes:
        told = api.problem or "the API returned no nodes"
        raise ConfigError((f"no hosts: {told}: list them with --hosts FILE",))
    return api


def pin_of(source: Source, api: Api) -> tuple[str | None, str]:
    """Return the cluster UID, or None and a reason. Raises ConfigError if the source pins another UID."""
    told = source.cluster.get("stressor_cluster_uid")
    if told is not None and api.uid is not None and told != api.uid:
        raise ConfigError(
            (
                f"{', '.join(source.shown)}: stressor_cluster_uid is {told}, but the API reports "
                f"{api.uid}: select the cluster with --kubeconfig or --context",
            )
        )
    found = api.uid or (None if told is None else str(told))
    return found, "" if found else api.problem


def distro_of_nodes(
    asked: str | None, nodes: Sequence[NodeFacts] | None, *, is_kubespray: bool = False
) -> tuple[Distro | None, str]:
    """Return the distribution, or None, and the evidence."""
    if asked is not None:
        return DISTROS_BY_NAME[asked], "--distro"
    if by_os := detect_node_os(nodes or ()):
        return by_os
    found = distro_of(node.kubelet_version for node in nodes or ())
    if is_kubespray and (not nodes or found is Distro.KUBEADM):
        return DISTROS_BY_NAME["kubespray"], "the inventory has kubespray's groups"
    if not nodes:
        return None, "the distribution is unknown because no nodes were read"
    versions = ", ".join(sorted({node.kubelet_version or "unknown" for node in nodes}))
    if found is None:
        return None, f"the kubelet versions ({versions}) do not identify a distribution"
    return found, f"kubelet {versions}"


def known_hosts(env: Mapping[str, str]) -> Iterator[KnownHosts]:
    """Yield the user's and the system's known_hosts files, if readable."""
    home = env.get("HOME")
    places = [("~/.ssh/known_hosts", f"{home}/.ssh/known_hosts")] if home else []
    for shown, path in (*places, (_GLOBAL_KNOWN_HOSTS, _GLOBAL_KNOWN_HOSTS)):
        try:
            yield KnownHosts(shown, userfile.decode_text(userfile.read_bytes(path), "replace"))
        except OSError:
            continue


def _lab(env: Mapping[str, str]) -> Path:
    # This package must not import the lab. A test checks that the two paths agree.
    path = get_state_dir(env) / "lab" / "inventory.yaml"
    if not path.exists():
        raise ConfigError((f"{path}: no lab is running: start one with `stressor lab up`",))
    return path


def _adopted(path: Path, ask: Ask | None, chosen: Chosen) -> Source:
    found = adopt(path, read_foreign_groups(path, ask), chosen)
    return Source(
        found.hosts,
        found.cluster,
        found.notes,
        (str(path),),
        keep_all=False,
        is_kubespray=found.is_kubespray,
    )


def _kubeconfig(asked: Asked, source: Source, env: Mapping[str, str]) -> Kubeconfig:
    told = source.cluster.get("stressor_kubeconfig")
    path = asked.kubeconfig or (None if told is None else os.path.expanduser(str(told)))
    # The source's context does not apply to another kubeconfig.
    own = None if asked.kubeconfig else source.cluster.get("stressor_context")
    context = asked.context or (None if own is None else str(own))
    found = load_kubeconfig(path, env, context=context)
    readable((f"{found.context.defined_at}: context", "stressor_context", name) for name in (found.context.name,))
    return found


def _answers(kubeconfig: Kubeconfig, open_api: OpenApi) -> Api:
    """Request nodes and UID separately, because RBAC may allow only one of them."""
    problems: list[str] = []
    uid: str | None = None
    nodes: tuple[NodeFacts, ...] | None = None
    try:
        kube = open_api(build_login(kubeconfig))
    except (ConfigError, KubeError) as error:
        return Api(kubeconfig, problem=f"the API request failed ({error})")
    try:
        nodes = kube.list_nodes(deadline_s=API_DEADLINE_S)
    except KubeError as error:
        problems.append(f"the API request failed ({error})")
    try:
        uid = cluster_uid(kube.get_cluster_uid(deadline_s=API_DEADLINE_S))
    except (KubeError, ValueError) as error:
        problems.append(f"the API request failed ({error})")
    return Api(kubeconfig, nodes, uid, "; ".join(dict.fromkeys(problems)))
