"""Decide whether a draft without a control-plane host is in workers-only mode, or is refused. No I/O.

The mode turns off the etcd gates. A list of only workers is no evidence for it: k0s controllers and agentless k3s
servers are not nodes, and role labels can be missing. It takes a provider's mark, or the operator's declaration.
"""

from collections.abc import Sequence

from stressor.access.kube.model import NodeFacts
from stressor.access.kube.nodes import detect_provider
from stressor.base.common.text import format_name_list
from stressor.base.errors import ConfigError
from stressor.load.init.distros import detect_unsupported_distro
from stressor.load.init.providers import COMMANDS_WITHOUT_LOAD

_NAME_THE_HOSTS = (
    "list all hosts with --hosts FILE and give those of the control plane group=control_plane, "
    "or pass --control-plane-group with --from-ansible"
)
_DECLARE_WORKERS_ONLY = "if a provider runs the control plane, pass --workers-only: etcd is then not watched"


def decide_workers_only(
    control_plane_hosts: Sequence[str], nodes: Sequence[NodeFacts] | None, *, is_declared: bool
) -> bool:
    """Return whether the draft is in workers-only mode. Raises ConfigError if it can be in neither mode.

    `control_plane_hosts` names the draft's hosts in the group control_plane. `nodes` is None if the API was not read.
    """
    control_plane_nodes = [node.name for node in nodes or () if node.is_control_plane_or_etcd]
    if is_declared:
        if control_plane_hosts or control_plane_nodes:
            names = format_name_list(control_plane_hosts or control_plane_nodes)
            problem = f"workers-only mode is for a control plane that a provider runs, but this one runs on {names}"
            raise ConfigError((f"{problem}: leave out --workers-only and stressor_workers_only",))
        return True
    if control_plane_hosts:
        return False
    if control_plane_nodes:
        names = format_name_list(control_plane_nodes)
        raise ConfigError((f"no control-plane host found: the API lists {names}: add each to the hosts",))
    if nodes is None:
        problem = "no control-plane host found, and a provider is recognised only if its API answers"
        raise ConfigError((f"{problem}: {_NAME_THE_HOSTS}", _DECLARE_WORKERS_ONLY))
    unsupported = detect_unsupported_distro(nodes)
    if unsupported is None and detect_provider(nodes) is not None:
        return True
    problems = [
        "no control-plane host found: the API lists only workers, and nothing shows that a provider runs etcd",
        f"if you run the control plane, {_NAME_THE_HOSTS}",
        _DECLARE_WORKERS_ONLY,
    ]
    if unsupported is not None:
        problems.insert(1, unsupported.describe_limitation())
        problems.append(f"these commands apply no load, and still work: {', '.join(COMMANDS_WITHOUT_LOAD)}")
    raise ConfigError(tuple(problems))
