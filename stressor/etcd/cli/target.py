"""Select the etcd hosts from the lifeline file or from `--host`, without the API server, DNS or a prompt (I6)."""

import os
import time
from dataclasses import replace

import click

from stressor.common.parameters import combine_options, ssh_login_options
from stressor.controller.quorum import list_etcd_hosts
from stressor.errors import ConfigError
from stressor.etcd.output import print_progress
from stressor.etcd.recover.target import EtcdTarget
from stressor.model import Host, Role
from stressor.ssh.options import SshOptions, build_hosts_from_options, list_proxy_args, require_usable_keys
from stressor.state.lifeline import Lifeline, check_file_permissions, get_state_dir
from stressor.state.lookup import list_possibly_active_runs, select_lifeline

UNNAMED_CLUSTER = "by-hand"
"""The cluster name used for hosts that were given with `--host`."""
cluster_option = click.option("--cluster", help="Cluster name. Required only if several clusters are known.")
confirm_option = click.option(
    "--confirm", metavar="CLUSTER", help="Apply the plan to this cluster. Without it, the plan is only shown."
)
transport_options = combine_options(
    click.option("--via", type=click.Choice(["ssh", "ansible"]), default="ssh", help="How to connect to the hosts."),
    click.option("--inventory", envvar="STRESSOR_INVENTORY", help="Inventory file (with --via ansible)."),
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


def resolve_etcd_target(cluster: str | None, ssh_options: SshOptions) -> EtcdTarget:
    """Return the members given with `--host`, or else those in the lifeline file. Raises ConfigError."""
    if ssh_options.hosts:
        if cluster is not None:
            raise ConfigError(("--cluster and --host both select the hosts. Use only one of them.",))
        return EtcdTarget(UNNAMED_CLUSTER, _build_hosts(ssh_options), _format_host_args(ssh_options))
    if _has_login_options(ssh_options):
        raise ConfigError(("--user, --port, --key, --host-key, --sudo, --jump and --proxy-command need --host",))
    lifeline = _load_lifeline(cluster, ssh_options.command)
    may_have_load = bool(list_possibly_active_runs(lifeline.open_runs, time.time()))
    return EtcdTarget(lifeline.cluster, require_etcd_hosts(lifeline), ("--cluster", lifeline.cluster), may_have_load)


def resolve_diagnosis_target(
    cluster: str | None, ssh_options: SshOptions, data_dir: str | None
) -> tuple[str | None, tuple[Host, ...]]:
    """Return the cluster's name and the hosts to diagnose. Raises ConfigError.

    `--host` may also name hosts of the lifeline file. If that has none of them, they are connected to directly, and
    the cluster's name is None.
    """
    names = set(ssh_options.hosts)
    if data_dir is not None or _has_login_options(ssh_options):
        if cluster is not None or not names:
            options = "--user, --port, --key, --host-key, --sudo, --jump, --proxy-command and --data-dir"
            raise ConfigError((f"{options} need --host, without --cluster",))
        return None, tuple(replace(host, etcd_data_dir=data_dir) for host in _build_hosts(ssh_options))
    try:
        lifeline = _load_lifeline(cluster, ssh_options.command)
    except ConfigError:
        if not names or cluster is not None:
            raise
        return None, _build_hosts(ssh_options)
    if not names:
        return lifeline.cluster, require_etcd_hosts(lifeline)
    hosts = tuple(host for host in lifeline.hosts if names & _list_names(host))
    missing = names.difference(*map(_list_names, hosts))
    if not missing:
        return lifeline.cluster, hosts
    if hosts or cluster is not None:
        raise ConfigError((f"cluster {lifeline.cluster} has no host {', '.join(sorted(missing))}",))
    return None, _build_hosts(ssh_options)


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


def _load_lifeline(cluster: str | None, command: str) -> Lifeline:
    chosen = select_lifeline(get_state_dir(os.environ), cluster, None, time.time(), command)
    if (warning := check_file_permissions(chosen.path)) is not None:
        print_progress(f"WARNING   lifeline file {warning}")
    return chosen.lifeline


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
