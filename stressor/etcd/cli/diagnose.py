"""`stressor diagnose`: report the state of each etcd member and the next step. Read-only.

An emergency command (I6): it uses the lifeline file or `--host`, and SSH. It needs no API server, DNS or prompt.
"""

import os
import sys
import time
from dataclasses import dataclass, replace

import click

from stressor.common.options import output_option
from stressor.controller.quorum import list_etcd_hosts
from stressor.errors import ConfigError
from stressor.etcd.cli.output import print_diagnosis_and_exit
from stressor.model import Host
from stressor.ssh.options import SshOptions, build_hosts_from_options, require_usable_keys
from stressor.state.lifeline import Lifeline, check_file_permissions, get_state_dir
from stressor.state.lookup import select_lifeline


@dataclass(frozen=True, slots=True)
class DiagnosisTarget:
    """The hosts to diagnose. `cluster` is None if they were given with `--host`."""

    hosts: tuple[Host, ...]
    cluster: str | None


@click.command("diagnose")
@click.option("--cluster", help="Cluster name. Required only if several clusters are known.")
@click.option(
    "--host",
    "names",
    multiple=True,
    metavar="NAME|IP",
    help="Diagnose only this host. An IP address works without a lifeline file. Repeatable.",
)
@click.option("--prove", is_flag=True, help="Observe for up to 60 s to confirm that an unresponsive member is wedged.")
@click.option("--user", default="root", show_default=True, help="SSH user (with --host).")
@click.option("--port", default=22, type=click.IntRange(1, 65535), help="SSH port (with --host).")
@click.option("--key", help="SSH private key file (with --host). Default: ~/.ssh/id_*.")
@click.option(
    "--host-key",
    "host_keys",
    multiple=True,
    metavar="SHA256:...",
    help="Accepted SSH host key fingerprint (with --host). Repeatable. Default: known_hosts.",
)
@click.option("--sudo", is_flag=True, help="Run commands with sudo -n (with --host).")
@click.option(
    "--data-dir", metavar="DIR", help="Select the etcd by data directory if a host runs several (with --host)."
)
@click.option("--via", type=click.Choice(["ssh", "ansible"]), default="ssh", help="How to connect to the hosts.")
@click.option("--inventory", envvar="STRESSOR_INVENTORY", help="Inventory file (with --via ansible).")
@click.option("--command", metavar="QUESTION", help="For playbooks: print the command for QUESTION, given --answers.")
@click.option("--answers", metavar="FILE", help="Diagnose from a playbook's output file. Use - for stdin.")
@output_option
def diagnose(
    cluster: str | None,
    names: tuple[str, ...],
    prove: bool,
    user: str,
    port: int,
    key: str | None,
    host_keys: tuple[str, ...],
    sudo: bool,
    data_dir: str | None,
    via: str,
    inventory: str | None,
    command: str | None,
    answers: str | None,
    output: str,
) -> None:
    """Diagnose each etcd member over SSH. Read-only; the Kubernetes API is not used.

    Reports what it has collected after at most 20 s. Exit codes: 0 all members are healthy, 7 a member
    is unhealthy, 6 the state is unknown.

    \b
    Example:
      stressor diagnose
      stressor diagnose --host 10.0.0.11 --user ops --sudo
    """
    if via == "ansible" and (prove or names):
        raise ConfigError(("--via ansible always queries all members. Remove --host and --prove.",))
    if command is not None or answers is not None or via == "ansible":
        # Imported late: a diagnosis over SSH does not need it.
        from stressor.etcd.cli import ansible

        if command is not None:
            ansible.print_playbook_command(command, answers or "-")
        ansible.diagnose_via_ansible(inventory, answers, output)
    ssh_options = SshOptions(names, user, port, key, host_keys, sudo, command="diagnose")
    has_ssh_options = data_dir is not None or ssh_options != SshOptions(names, command="diagnose")
    if has_ssh_options and (cluster is not None or not names):
        raise ConfigError(("--user, --port, --key, --host-key, --sudo and --data-dir need --host, without --cluster",))
    target = (
        _resolve_manual_target(ssh_options, data_dir)
        if has_ssh_options
        else _resolve_lifeline_target(cluster, names, ssh_options)
    )
    count = len(target.hosts)
    scope = f"{count} host{'s' if count > 1 else ''} over SSH"
    _print_progress(f"DIAGNOSE  {target.cluster or '(--host)'}  {scope}")
    _print_progress(f"          read-only, up to {60 if prove else 20} s, API not used")
    # Imported late to keep --help fast.
    from stressor.etcd.diagnose.collector import create_diagnoser

    start_s = time.monotonic()
    diagnosis, facts = create_diagnoser(prove).diagnose(target.hosts)
    print_diagnosis_and_exit(diagnosis, facts, target.cluster, output, time.monotonic() - start_s)


def _resolve_lifeline_target(cluster: str | None, names: tuple[str, ...], ssh_options: SshOptions) -> DiagnosisTarget:
    """Select hosts from the lifeline file. If it has none of `names`, connect to them directly."""
    try:
        chosen = select_lifeline(get_state_dir(os.environ), cluster, None, time.time(), "diagnose")
    except ConfigError:
        if not names or cluster is not None:
            raise
        return _resolve_manual_target(ssh_options)
    warning = check_file_permissions(chosen.path)
    if warning is not None:
        _print_progress(f"WARNING   lifeline file {warning}")
    if not names:
        return DiagnosisTarget(require_etcd_hosts(chosen.lifeline), chosen.lifeline.cluster)
    matching_hosts = [host for host in chosen.lifeline.hosts if _matches_name(host, names)]
    matched_names = {name for name in names for host in matching_hosts if _matches_name(host, (name,))}
    if matched_names == set(names):
        return DiagnosisTarget(tuple(matching_hosts), chosen.lifeline.cluster)
    if matched_names or cluster is not None:
        missing = ", ".join(sorted(set(names) - matched_names))
        raise ConfigError((f"cluster {chosen.lifeline.cluster} has no host {missing}",))
    return _resolve_manual_target(ssh_options)


def _matches_name(host: Host, names: tuple[str, ...]) -> bool:
    return host.name in names or any(route.address in names for route in host.routes)


def _resolve_manual_target(ssh_options: SshOptions, data_dir: str | None = None) -> DiagnosisTarget:
    hosts = build_hosts_from_options(ssh_options, os.environ)
    require_usable_keys(ssh_options, hosts)
    return DiagnosisTarget(tuple(replace(host, etcd_data_dir=data_dir) for host in hosts), None)


def require_etcd_hosts(lifeline: Lifeline) -> tuple[Host, ...]:
    """Return the hosts that run this cluster's etcd. Raises ConfigError if there are none."""
    members = list_etcd_hosts(lifeline.hosts)
    if not members:
        line = f"the lifeline file of {lifeline.cluster} lists no control-plane host. Name the hosts:"
        raise ConfigError((line, "  stressor diagnose --host IP"))
    return members


def _print_progress(line: str) -> None:
    """Print a progress line to stderr; stdout carries the result."""
    print(line[:80], file=sys.stderr, flush=True)
