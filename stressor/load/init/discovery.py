"""Read the inputs of `stressor init`: a host list or inventory, the Kubernetes API and known_hosts files.

Missing information is returned with a reason, which the draft reports.
"""

import os
from collections.abc import Callable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from pathlib import Path
from urllib.parse import urlsplit

from stressor.access.config.values import parse_cluster_uid
from stressor.access.inventory.loader import AnsibleRunner, read_foreign_groups
from stressor.access.kube.kubeconfig import Kubeconfig, build_login, load_kubeconfig
from stressor.access.kube.model import Kube, KubeLogin, NodeFacts
from stressor.access.state.lifeline import get_state_dir
from stressor.base.common import userfile
from stressor.base.errors import ConfigError, KubeError
from stressor.base.model.hosts import Inventory
from stressor.load.init.adoption import GroupOverrides, import_ansible_inventory
from stressor.load.init.distros import API_PORT, detect_unsupported_distro
from stressor.load.init.hosts import HostEntry, describe_ambiguous_users, describe_host_format, parse_hosts
from stressor.load.init.matching import DraftHost, KnownHostsFile, parse_as_variables

API_DEADLINE_S = 10.0
"""Timeout for one API request."""

_GLOBAL_KNOWN_HOSTS = "/etc/ssh/ssh_known_hosts"

OpenApi = Callable[[KubeLogin], Kube]


@dataclass(frozen=True, slots=True)
class InitOptions:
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
    key_dir: Path | None = None
    become: bool | None = None
    ssh_config: str | None = None
    jump: tuple[str, ...] = ()
    cluster: str | None = None
    distro: str | None = None
    workers_only: bool = False
    bystander: tuple[str, ...] = ()
    no_bystanders: str | None = None
    health_check: tuple[str, ...] = ()
    inventory: Path | None = None
    refresh: bool = False
    out: Path = Path()
    offline: bool = False
    dry_run: bool = False


@dataclass(frozen=True, slots=True)
class HostSource:
    """Hosts read from a file. `hosts` is None to use the API's nodes.

    `cluster` holds the source's cluster variables. `keep_all` makes a host without a role an error.
    """

    hosts: tuple[HostEntry, ...] | None
    cluster: Mapping[str, object] = field(default_factory=dict)
    notes: tuple[str, ...] = ()
    labels: tuple[str, ...] = ()
    keep_all: bool = True
    is_kubespray: bool = False


@dataclass(frozen=True, slots=True)
class ApiDiscovery:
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

    @property
    def is_rancher_proxy(self) -> bool:
        return self.kubeconfig is not None and "/k8s/clusters/" in self.kubeconfig.cluster.server

    def guess_apiserver_port(self, hosts: Sequence[DraftHost]) -> int:
        """Return the kubeconfig's port if its server is one of the hosts, otherwise the distribution's default.

        A server with a path is a proxy, even if it runs on one of the hosts.
        """
        unsupported = detect_unsupported_distro(self.nodes or ())
        default_port = unsupported.api_port if unsupported else API_PORT
        try:
            parts = urlsplit(self.kubeconfig.cluster.server if self.kubeconfig else "")
            is_cluster_host = not parts.path.strip("/") and any(
                host.apiserver and parts.hostname in (host.address, *host.candidates) for host in hosts
            )
            return (parts.port or 443) if is_cluster_host else default_port
        except ValueError:
            return default_port


def read_host_source(options: InitOptions, env: Mapping[str, str], run_ansible: AnsibleRunner | None) -> HostSource:
    """Read the hosts from the selected source. Raises ConfigError."""
    is_set = {
        "--hosts": options.hosts is not None,
        "--from-ansible": options.from_ansible is not None,
        "--from-lab": options.from_lab,
    }
    selected = [option for option, is_given in is_set.items() if is_given]
    if len(selected) > 1:
        raise ConfigError((f"{' and '.join(selected)}: choose one source of hosts",))
    overrides = GroupOverrides(options.control_plane_group, options.worker_group)
    if overrides != GroupOverrides() and options.from_ansible is None:
        raise ConfigError(("--control-plane-group and --worker-group need --from-ansible FILE",))
    if options.hosts is not None:
        text = userfile.load_text(options.hosts)
        hosts = parse_hosts(str(options.hosts), text)
        notes = (*describe_host_format(text), *describe_ambiguous_users(hosts))
        return HostSource(hosts, notes=notes, labels=(str(options.hosts),))
    if options.from_ansible is not None:
        return _import_ansible_source(options.from_ansible, run_ansible, overrides)
    if options.from_lab:
        return _import_ansible_source(_find_lab_inventory(env), run_ansible, overrides)
    if options.offline:
        message = "no hosts: pass --hosts FILE or --from-ansible FILE, or drop --offline"
        raise ConfigError((message,))
    return HostSource(None)


def query_api(options: InitOptions, source: HostSource, env: Mapping[str, str], open_api: OpenApi) -> ApiDiscovery:
    """Read the kubeconfig and query the API.

    Raises ConfigError if an explicit kubeconfig is unusable, or if the API is the only host source and fails.
    """
    try:
        kubeconfig = _load_selected_kubeconfig(options, source, env)
    except ConfigError as error:
        if source.hosts is None or options.kubeconfig or options.context:
            raise
        return ApiDiscovery(problem="; ".join(error.problems))
    if options.offline:
        return ApiDiscovery(kubeconfig, problem="--offline: the API was not queried")
    api = _fetch_nodes_and_uid(kubeconfig, open_api)
    if source.hosts is None and not api.nodes:
        problem = api.problem or "the API returned no nodes"
        raise ConfigError((f"no hosts: {problem}: list them with --hosts FILE",))
    return api


def query_inventory_api(
    inventory: Inventory, options: InitOptions, env: Mapping[str, str], open_api: OpenApi
) -> ApiDiscovery:
    """Query the API that an existing inventory names."""
    variables = {"stressor_kubeconfig": inventory.kubeconfig_path, "stressor_context": inventory.context}
    return query_api(options, HostSource((), variables), env, open_api)


def resolve_cluster_uid(source: HostSource, api: ApiDiscovery) -> tuple[str | None, str]:
    """Return the cluster UID, or None and a reason. Raises ConfigError if the source pins another UID."""
    pinned = source.cluster.get("stressor_cluster_uid")
    if pinned is not None and api.uid is not None and pinned != api.uid:
        raise ConfigError(
            (
                f"{', '.join(source.labels)}: stressor_cluster_uid is {pinned}, but the API reports "
                f"{api.uid}: select the cluster with --kubeconfig or --context",
            )
        )
    uid = api.uid or (None if pinned is None else str(pinned))
    return uid, "" if uid else api.problem


def read_known_hosts_files(env: Mapping[str, str]) -> Iterator[KnownHostsFile]:
    """Yield the user's and the system's known_hosts files, if readable."""
    home = env.get("HOME")
    user_files = [("~/.ssh/known_hosts", f"{home}/.ssh/known_hosts")] if home else []
    for display_path, path in (*user_files, (_GLOBAL_KNOWN_HOSTS, _GLOBAL_KNOWN_HOSTS)):
        try:
            yield KnownHostsFile(display_path, userfile.decode_text(userfile.read_bytes(path), "replace"))
        except OSError:
            continue


def _find_lab_inventory(env: Mapping[str, str]) -> Path:
    # This package must not import the lab. A test checks that the two paths agree.
    path = get_state_dir(env) / "lab" / "inventory.yaml"
    if not path.exists():
        raise ConfigError((f"{path}: no lab is running: start one with `stressor lab up`",))
    return path


def _import_ansible_source(path: Path, run_ansible: AnsibleRunner | None, overrides: GroupOverrides) -> HostSource:
    imported = import_ansible_inventory(path, read_foreign_groups(path, run_ansible), overrides)
    return HostSource(
        imported.hosts,
        imported.cluster,
        imported.notes,
        (str(path),),
        keep_all=False,
        is_kubespray=imported.is_kubespray,
    )


def _load_selected_kubeconfig(options: InitOptions, source: HostSource, env: Mapping[str, str]) -> Kubeconfig:
    source_path = source.cluster.get("stressor_kubeconfig")
    path = options.kubeconfig or (None if source_path is None else os.path.expanduser(str(source_path)))
    # The source's context does not apply to another kubeconfig.
    source_context = None if options.kubeconfig else source.cluster.get("stressor_context")
    context = options.context or (None if source_context is None else str(source_context))
    kubeconfig = load_kubeconfig(path, env, context=context)
    parse_as_variables([(f"{kubeconfig.context.defined_at}: context", "stressor_context", kubeconfig.context.name)])
    return kubeconfig


def _fetch_nodes_and_uid(kubeconfig: Kubeconfig, open_api: OpenApi) -> ApiDiscovery:
    """Request nodes and UID separately, because RBAC may allow only one of them."""
    problems: list[str] = []
    uid: str | None = None
    nodes: tuple[NodeFacts, ...] | None = None
    try:
        kube = open_api(build_login(kubeconfig))
    except (ConfigError, KubeError) as error:
        return ApiDiscovery(kubeconfig, problem=f"the API request failed ({error})")
    try:
        nodes = kube.list_nodes(deadline_s=API_DEADLINE_S)
    except KubeError as error:
        problems.append(f"the API request failed ({error})")
    try:
        uid = parse_cluster_uid(kube.get_cluster_uid(deadline_s=API_DEADLINE_S))
    except (KubeError, ValueError) as error:
        problems.append(f"the API request failed ({error})")
    return ApiDiscovery(kubeconfig, nodes, uid, "; ".join(dict.fromkeys(problems)))
