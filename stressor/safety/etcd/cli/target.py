"""Select the etcd hosts from the lifeline file, the inventory or `--host`, without the API, DNS or a prompt (I6)."""

import os
import shlex
import time
from dataclasses import replace

import click
from click.core import ParameterSource

from stressor.access.ssh.options import SshOptions, build_hosts_from_options, list_proxy_args, require_usable_keys
from stressor.access.state.lifeline import Lifeline, check_file_permissions, read_lifeline
from stressor.access.state.lookup import list_possibly_active_runs
from stressor.base.common.parameters import combine_options, ssh_login_options
from stressor.base.errors import ConfigError
from stressor.base.model.hosts import Host, Role
from stressor.engine.controller.quorum import list_etcd_hosts
from stressor.safety.abort.cluster_selection import ClusterSelection, is_other_cluster, select_cluster
from stressor.safety.abort.inventory_client import read_inventory_hosts
from stressor.safety.etcd.output import print_progress
from stressor.safety.etcd.recover.target import EtcdTarget

UNNAMED_CLUSTER = "by-hand"
"""The cluster name used for hosts that were given with `--host`."""
INVENTORY_CHECK_S = 5.0
"""How long the comparison with the configured inventory may delay a command that has a lifeline file."""
cluster_option = click.option("--cluster", help="Cluster name. Required only if several clusters are known.")
confirm_option = click.option(
    "--confirm", metavar="CLUSTER", help="Apply the plan to this cluster. Without it, the plan is only shown."
)
set_aside_option = click.option(
    "--set-aside",
    multiple=True,
    metavar="HOST",
    help="Stop the member on this host, which has lost the cluster's data, and rename its data. Repeat for each host.",
)
inventory_option = click.option(
    "--inventory", envvar="STRESSOR_INVENTORY", help="Use the hosts of this inventory. Needs no lifeline file."
)
transport_options = combine_options(
    click.option("--via", type=click.Choice(["ssh", "ansible"]), default="ssh", help="How to connect to the hosts."),
    inventory_option,
)
host_options = combine_options(
    click.option(
        "--host",
        "hosts",
        multiple=True,
        metavar="IP",
        help="etcd host, if there is no lifeline file. Repeat for each member.",
    ),
    ssh_login_options,
)
"""The parameters of these options are fields of `SshOptions`."""


def get_named_inventory(inventory: str | None) -> str | None:
    """Return `--inventory` if it was typed. $STRESSOR_INVENTORY is only a default, which a lifeline file precedes."""
    source = click.get_current_context().get_parameter_source("inventory")
    return inventory if source is ParameterSource.COMMANDLINE else None


def parse_accepted_reason(option: str | None, check: str) -> str:
    """Return the reason of `--accept CHECK=REASON`, or an empty string without the option. Raises ConfigError."""
    name, _, reason = (option or "").partition("=")
    if option is not None and (name != check or not reason.strip()):
        raise ConfigError((f"--accept {option} is invalid. Give a reason: --accept '{check}=REASON'",))
    return reason.strip()


def resolve_etcd_target(cluster: str | None, ssh_options: SshOptions, inventory: str | None = None) -> EtcdTarget:
    """Return the members given with `--host`, or else those of the selected cluster. Raises ConfigError."""
    if ssh_options.hosts:
        if cluster is not None:
            raise ConfigError(("--cluster and --host both select the hosts. Use only one of them.",))
        return EtcdTarget(UNNAMED_CLUSTER, _build_hosts(ssh_options), _format_host_args(ssh_options))
    if _has_login_options(ssh_options):
        raise ConfigError(("--user, --port, --key, --host-key, --sudo, --jump and --proxy-command need --host",))
    selection = _select_etcd_cluster(cluster, inventory, ssh_options.command)
    lifeline = selection.lifeline
    may_have_load = bool(list_possibly_active_runs(lifeline.open_runs, time.time()))
    cli_args = ("--cluster", lifeline.cluster)
    if inventory is None and selection.inventory is not None and selection.path is None:
        # --cluster alone would select a lifeline file of that name, which may be another cluster's.
        inventory = selection.inventory.path
    inventory_args = () if inventory is None else ("--inventory", inventory)
    hosts = require_etcd_hosts(lifeline)
    control_plane = tuple(host.name for host in lifeline.hosts if Role.CONTROL_PLANE in host.roles)
    nodes = [host for host in lifeline.hosts if host.roles & {Role.CONTROL_PLANE, Role.WORKER}]
    return EtcdTarget(
        lifeline.cluster,
        hosts,
        (*cli_args, *inventory_args),
        may_have_load,
        control_plane,
        other_hosts=tuple(node for node in nodes if node not in hosts),
        cluster_uid=lifeline.cluster_uid,
    )


def resolve_diagnosis_target(
    cluster: str | None, ssh_options: SshOptions, data_dir: str | None, inventory: str | None = None
) -> tuple[Lifeline | None, tuple[Host, ...]]:
    """Return the cluster and the hosts to diagnose. Raises ConfigError.

    `--host` may also name hosts of the lifeline file. If that has none of them, they are connected to directly, and
    the cluster is None.
    """
    names = set(ssh_options.hosts)
    if data_dir is not None or _has_login_options(ssh_options):
        if cluster is not None or not names:
            options = "--user, --port, --key, --host-key, --sudo, --jump, --proxy-command and --data-dir"
            raise ConfigError((f"{options} need --host, without --cluster",))
        return None, tuple(replace(host, etcd_data_dir=data_dir) for host in _build_hosts(ssh_options))
    try:
        selection = _select_etcd_cluster(cluster, inventory, ssh_options.command)
    except ConfigError:
        if not names or cluster is not None:
            raise
        return None, _build_hosts(ssh_options)
    lifeline = selection.lifeline
    if not names:
        return lifeline, require_etcd_hosts(lifeline)
    hosts = tuple(host for host in lifeline.hosts if names & _list_names(host))
    missing = names.difference(*map(_list_names, hosts))
    if not missing:
        return lifeline, hosts
    if (hosts and selection.inventory is None) or cluster is not None:
        raise ConfigError((f"cluster {lifeline.cluster} has no host {', '.join(sorted(missing))}",))
    return None, _build_hosts(ssh_options)


def find_cluster_uid(inventory: str | None) -> str | None:
    """Return the UID that the inventory, or its cluster's lifeline file, has for kube-system."""
    try:
        return select_cluster(None, None, inventory, "diagnose").lifeline.cluster_uid
    except ConfigError:
        # Ansible also runs inventories that stressor rejects. The verdict's scope then names the missing check.
        return None


def require_etcd_hosts(lifeline: Lifeline) -> tuple[Host, ...]:
    """Return the hosts that run this cluster's etcd. Raises ConfigError if there are none."""
    members = list_etcd_hosts(lifeline.hosts)
    if not members and any(Role.WORKER in host.roles for host in lifeline.hosts):
        # Only an inventory in workers-only mode can have workers and no control plane.
        raise ConfigError(
            (
                f"the provider runs the etcd of {lifeline.cluster} (workers-only mode), so stressor cannot diagnose,"
                " recover or maintain it. Stop any load with `stressor abort`, then contact the provider",
            )
        )
    if not members:
        line = f"the lifeline file of {lifeline.cluster} lists no control-plane host. Name the hosts:"
        raise ConfigError((line, "  stressor diagnose --host IP"))
    return members


def _select_etcd_cluster(cluster: str | None, inventory: str | None, command: str) -> ClusterSelection:
    selection = select_cluster(cluster, None, inventory, command)
    if selection.path is None:
        assert selection.inventory is not None
        for note in (f"hosts from {selection.inventory.path}", *selection.inventory.notes):
            print_progress(f"NOTE      {note}")
        return selection
    if (warning := check_file_permissions(selection.path)) is not None:
        print_progress(f"WARNING   lifeline file {warning}")
    if selection.inventory is not None:
        # Only the stored hosts: a member with a stored and a new address must not count twice towards the quorum.
        stored = read_lifeline(selection.path)
        cluster_uid = selection.lifeline.cluster_uid or selection.inventory.lifeline.cluster_uid
        return replace(selection, lifeline=replace(stored, cluster_uid=cluster_uid))
    if cluster is None:
        _compare_with_inventory(selection.lifeline, command)
    return selection


def _compare_with_inventory(stored: Lifeline, command: str) -> None:
    """Raise ConfigError if the configured inventory is another cluster of the same name. No output would show that."""
    try:
        inventory = read_inventory_hosts(None, INVENTORY_CHECK_S)
    except ConfigError as error:
        print_progress(f"WARNING   using only the lifeline file: {error.problems[0]}")
        return
    if inventory is None:
        return
    option = f"--inventory {shlex.quote(inventory.path)}"
    if inventory.lifeline.cluster != stored.cluster:
        print_progress(f"WARNING   this is cluster {stored.cluster}. For {inventory.lifeline.cluster}, add {option}")
    elif is_other_cluster(stored, inventory.lifeline):
        problem = f"the lifeline file and the inventory may describe two clusters named {stored.cluster}. Choose one:"
        raise ConfigError(
            (problem, f"  stressor {command} --cluster {stored.cluster}", f"  stressor {command} {option}")
        )


def _list_names(host: Host) -> set[str]:
    return {host.name, *(route.address for route in host.routes)}


def _has_login_options(ssh_options: SshOptions) -> bool:
    return ssh_options != SshOptions(ssh_options.hosts, command=ssh_options.command)


def _build_hosts(ssh_options: SshOptions) -> tuple[Host, ...]:
    hosts = build_hosts_from_options(ssh_options, os.environ)
    require_usable_keys(ssh_options, hosts)
    return hosts


def _format_host_args(ssh_options: SshOptions) -> tuple[str, ...]:
    args = [arg for host in ssh_options.hosts for arg in ("--host", host)]
    args += ["--user", ssh_options.user, "--port", str(ssh_options.port)]
    args += ["--key", ssh_options.key] if ssh_options.key is not None else []
    args += [arg for key in ssh_options.host_keys for arg in ("--host-key", key)]
    args += list_proxy_args(ssh_options)
    return (*args, *(("--sudo",) if ssh_options.sudo else ()))
