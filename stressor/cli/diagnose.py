"""`stressor diagnose`: what each member of the etcd is, and what to type next. Read-only.

On the emergency side (I6): the lifeline file, or hosts from the command line, and SSH; no API, no
DNS, no prompt.
"""

import os
import sys
import time
from collections.abc import Sequence
from dataclasses import dataclass, replace
from typing import TYPE_CHECKING, NoReturn

import click

from stressor.cli.abort_hosts import Asked, hosts_of, require_usable_keys
from stressor.cli.lifelines import choose
from stressor.cli.output import output_option
from stressor.core.quorum import etcd_hosts
from stressor.errors import ConfigError
from stressor.lifeline import Lifeline, permission_warning, state_dir
from stressor.model import Host

if TYPE_CHECKING:
    from stressor.core.member import Diagnosis, MemberFacts


@dataclass(frozen=True, slots=True)
class Patients:
    """Who is asked; `cluster` None: hosts by hand."""

    hosts: tuple[Host, ...]
    cluster: str | None


@click.command()
@click.option("--cluster", help="The cluster; needed only when several are known.")
@click.option("--host", "names", multiple=True, metavar="NAME|IP", help="Only this one; without a file, too.")
@click.option("--prove", is_flag=True, help="Take up to 60 s: may a silent member be ended?")
@click.option("--user", default="root", show_default=True, help="Without a file: the user.")
@click.option("--port", default=22, type=click.IntRange(1, 65535), help="Without a file: sshd's.")
@click.option("--key", help="Without a file: the private key. Default: ~/.ssh/id_*.")
@click.option(
    "--host-key",
    "host_keys",
    multiple=True,
    metavar="SHA256:...",
    help="Without a file: each host must show one of these. Default: known_hosts.",
)
@click.option("--sudo", is_flag=True, help="Without a file: become root by sudo -n.")
@click.option("--data-dir", metavar="FOLDER", help="Without a file: which etcd, of several.")
@click.option("--via", type=click.Choice(["ssh", "ansible"]), default="ssh", help="Who logs in.")
@click.option("--inventory", envvar="STRESSOR_INVENTORY", help="With --via ansible.")
@click.option("--command", metavar="QUESTION", help="What a playbook runs next, by --answers.")
@click.option("--answers", metavar="FILE", help="Judge what a playbook has brought. -: stdin.")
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
    """Say what is wrong with each member of the etcd, over SSH alone. It changes nothing.

    Exit 0: all are healthy. 7: some is sick. 6: not known. After 20 s it says what it has.
    """
    if via == "ansible" and (prove or names):
        raise ConfigError(("--via ansible asks all members, and cannot --prove",))
    if command is not None or answers is not None or via == "ansible":
        # Here and not above: who logs in by himself has nothing to do with it.
        from stressor.cli import by_ansible

        if command is not None:
            by_ansible.print_command(command, answers or "-")
        by_ansible.diagnose(inventory, answers, output)
    asked = Asked(names, user, port, key, host_keys, sudo, verb="diagnose")
    by_hand = data_dir is not None or asked != Asked(names, verb="diagnose")
    if by_hand and (cluster is not None or not names):
        raise ConfigError(("--user, --port, --key, --host-key, --sudo, --data-dir go with --host",))
    patients = _by_hand(asked, data_dir) if by_hand else _known(cluster, names, asked)
    count = len(patients.hosts)
    what = f"{count} host{'s' if count > 1 else ''} over SSH"
    _say(f"DIAGNOSE  {patients.cluster or 'by hand'}  {what}")
    _say(f"          read-only, up to {60 if prove else 20} s, API not used")
    # Here and not above: --help does not pay for them.
    from stressor.cli.wiring_etcd import diagnoser

    began_s = time.monotonic()
    found, facts = diagnoser(prove).diagnose(patients.hosts)
    conclude(found, facts, patients.cluster, output, time.monotonic() - began_s)


def conclude(
    found: "Diagnosis",
    facts: "Sequence[MemberFacts]",
    cluster: str | None,
    output: str,
    took_s: float,
) -> NoReturn:
    """Say what was found, and end with its exit code."""
    # Here and not above: --help does not pay for it.
    from stressor.report import diagnosis

    if output == "json":
        click.echo(diagnosis.as_json(found, facts, cluster, took_s), nl=False)
    else:
        click.echo(diagnosis.text(found, facts, cluster), nl=False)
    sys.stdout.flush()
    # Threads that wait for a host that hangs are daemons; the exit code is not theirs.
    raise SystemExit(int(diagnosis.exit_code(found)))


def _known(cluster: str | None, names: tuple[str, ...], asked: Asked) -> Patients:
    """The members by the lifeline file; hosts that it does not know are dialled as they are."""
    try:
        chosen = choose(state_dir(os.environ), cluster, None, time.time(), "diagnose")
    except ConfigError:
        if not names or cluster is not None:
            raise
        return _by_hand(asked)
    warning = permission_warning(chosen.path)
    if warning is not None:
        _say(f"WARNING   lifeline file {warning}")
    if not names:
        return Patients(members_of(chosen.lifeline), chosen.lifeline.cluster)
    known = [one for one in chosen.lifeline.hosts if _is_named(one, names)]
    found = {name for name in names for one in known if _is_named(one, (name,))}
    if found == set(names):
        return Patients(tuple(known), chosen.lifeline.cluster)
    if found or cluster is not None:
        missing = ", ".join(sorted(set(names) - found))
        raise ConfigError((f"cluster {chosen.lifeline.cluster} has no host {missing}",))
    return _by_hand(asked)


def _is_named(host: Host, names: tuple[str, ...]) -> bool:
    return host.name in names or any(route.address in names for route in host.routes)


def _by_hand(asked: Asked, data_dir: str | None = None) -> Patients:
    hosts = hosts_of(asked, os.environ)
    require_usable_keys(asked, hosts)
    return Patients(tuple(replace(host, etcd_data_dir=data_dir) for host in hosts), None)


def members_of(lifeline: Lifeline) -> tuple[Host, ...]:
    """The hosts with a member of this cluster's etcd; other clusters' hosts are no members. Raises
    ConfigError where there is none."""
    members = etcd_hosts(lifeline.hosts)
    if not members:
        line = f"the lifeline file of {lifeline.cluster} names no host of the control plane"
        raise ConfigError((line, "  stressor diagnose --host IP"))
    return members


def _say(line: str) -> None:
    """Narration; stdout is for the answer."""
    print(line[:80], file=sys.stderr, flush=True)
