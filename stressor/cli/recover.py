"""`stressor recover`: what would bring etcd's quorum back, and, once confirmed, doing it.

On the emergency side (I6): the lifeline file, or hosts from the command line, and SSH; no API, no
DNS, no prompt.
"""

import os
import sys
import time
from collections.abc import Callable
from dataclasses import dataclass, replace
from typing import Any, TypeVar

import click

from stressor.cli.abort_hosts import Asked, hosts_of, require_usable_keys
from stressor.cli.diagnose import members_of
from stressor.cli.lifelines import choose, may_live
from stressor.cli.output import output_option
from stressor.cli.protection import refuse_protected
from stressor.core.ladder import Options
from stressor.errors import ConfigError
from stressor.lifeline import permission_warning, state_dir
from stressor.model import Host

F = TypeVar("F", bound=Callable[..., Any])
ABORT = (sys.executable, "-m", "stressor", "abort", "--cluster")
SNAPSHOT = (sys.executable, "-m", "stressor", "etcd", "snapshot")
BY_HAND = "by-hand"
"""What a cluster is called that no lifeline file names."""


@dataclass(frozen=True, slots=True)
class Site:
    """Whom it is about: all members of one etcd. `aim` names them on a command line; `loaded`: a
    run may have load there."""

    cluster: str
    hosts: tuple[Host, ...]
    aim: tuple[str, ...]
    loaded: bool = False


_TYPED = (
    click.option("--host", "names", multiple=True, metavar="IP", help="Without a lifeline file: each member."),
    click.option("--user", default="root", show_default=True, help="With --host."),
    click.option("--port", default=22, type=click.IntRange(1, 65535), help="With --host: sshd's."),
    click.option("--key", help="With --host: the private key. Default: ~/.ssh/id_*."),
    click.option(
        "--host-key",
        "host_keys",
        multiple=True,
        metavar="SHA256:...",
        help="With --host: each must show one of these. Default: known_hosts.",
    ),
    click.option("--sudo", is_flag=True, help="With --host: become root by sudo -n."),
)


def typed(command: F) -> F:
    """With the options that name members by hand."""
    for option in reversed(_TYPED):
        command = option(command)
    return command


@click.command()
@click.option("--cluster", help="The cluster; needed only when several are known.")
@click.option("--confirm", metavar="CLUSTER", help="Do it. Without this, only the plan is shown.")
@click.option(
    "--without",
    multiple=True,
    metavar="HOST",
    help="Go on without this host or member (name, hex or decimal id); repeatable.",
)
@click.option("--yes", is_flag=True, help="Also what touches data: compact, defragment, replace a member.")
@click.option("--accept", metavar="snapshot=WHY", help="Replace a member without a snapshot taken first.")
@click.option("--majority-gone", is_flag=True, help="It is lost for good: with --confirm, show the restore.")
@click.option("--prove", is_flag=True, help="Take 60 s a look: may a silent member be ended?")
@click.option(
    "--hold",
    default=300.0,
    show_default=True,
    metavar="SECONDS",
    help="Watch the quorum afterwards.",
)
@click.option("--budget", default=900.0, show_default=True, metavar="SECONDS", help="For all but the watch.")
@typed
@click.option("--script", is_flag=True, help="Print what the steps run on the hosts, and end.")
@click.option("--write-plan", metavar="FILE", help="For playbooks/etcd-recover.yml.")
@click.option("--via", type=click.Choice(["ssh", "ansible"]), default="ssh", help="Who logs in.")
@click.option("--inventory", envvar="STRESSOR_INVENTORY", help="With --via ansible.")
@output_option
def recover(
    cluster: str | None,
    confirm: str | None,
    without: tuple[str, ...],
    yes: bool,
    accept: str | None,
    majority_gone: bool,
    prove: bool,
    hold: float,
    budget: float,
    names: tuple[str, ...],
    user: str,
    port: int,
    key: str | None,
    host_keys: tuple[str, ...],
    sudo: bool,
    script: bool,
    write_plan: str | None,
    via: str,
    inventory: str | None,
    output: str,
) -> None:
    """Bring etcd's quorum back, over SSH alone. Shows the plan; --confirm CLUSTER does it.

    Exit 0: healthy, or a plan was shown. 3: refused, nothing done. 4: the quorum is back, not every
    member is well. 7: no quorum, or it did not last. 5: another recovery runs here. 124: time's up.
    """
    # Here and not above: --help does not pay for it.
    from stressor.cli import recover_flow as flow

    if script:
        flow.print_script()
        return
    asked = Asked(names, user, port, key, host_keys, sudo, verb="recover")
    site = site_of(cluster, asked)
    if confirm is not None and write_plan is not None:
        raise ConfigError(("--write-plan only writes it down; --confirm does it",))
    if confirm is not None and confirm != site.cluster:
        raise ConfigError((f"--confirm {confirm}: the cluster is called {site.cluster}",))
    if confirm is not None or write_plan is not None:
        refuse_protected(site.cluster, site.hosts)
    hands = None
    if via == "ansible":
        if prove or names:
            raise ConfigError(("--via ansible knows hosts by the inventory, and cannot --prove",))
        from stressor.cli.by_ansible import stagehand

        hands = stagehand(inventory)
        # The next command is typed by who reaches the hosts in the same way.
        site = replace(site, aim=(*site.aim, "--via", "ansible", "--inventory", str(inventory)))
    options = Options(
        site.cluster,
        new_name(time.time(), os.urandom(3)),
        aim=site.aim,
        abort=(*ABORT, site.cluster) if site.loaded else (),
        # Playbooks replace no member: the first stage is none for them.
        snapshot=(*SNAPSHOT, *site.aim) if hands is None else (),
        no_snapshot=_accepted(accept, played=via == "ansible" or write_plan is not None),
        without=frozenset(without),
        yes=yes,
        prove=prove,
        typed_cluster=confirm or "",
        majority_gone=majority_gone,
    )
    task = flow.Task(site.hosts, options, state_dir(os.environ), budget, hold, prove, hands, write_plan)
    as_json = output == "json"
    code = flow.show(task, as_json) if confirm is None else flow.run(task, as_json)
    sys.stdout.flush()
    # Threads that wait for a host that hangs are daemons; the exit code is not theirs.
    raise SystemExit(int(code))


def _accepted(option: str | None, *, played: bool) -> str:
    """Why there need be no snapshot; empty where nobody said so. `played`: playbooks do the steps.
    Raises ConfigError."""
    if option is not None and played:
        raise ConfigError(("--accept: playbooks replace no member, stressor's own SSH does",))
    name, _, reason = (option or "").partition("=")
    if option is not None and (name != "snapshot" or not reason.strip()):
        raise ConfigError((f"--accept {option}: write why: --accept 'snapshot=REASON'",))
    return reason.strip()


def site_of(cluster: str | None, asked: Asked) -> Site:
    """The members that were typed, else those of the lifeline file. Raises ConfigError."""
    return _by_hand(cluster, asked) if asked.hosts else _known(cluster, asked)


def _by_hand(cluster: str | None, asked: Asked) -> Site:
    """The members as they were typed. Raises ConfigError."""
    if cluster is not None:
        raise ConfigError(("--cluster goes without --host: it names hosts, too",))
    hosts = hosts_of(asked, os.environ)
    require_usable_keys(asked, hosts)
    return Site(BY_HAND, hosts, _typed(asked))


def _typed(asked: Asked) -> tuple[str, ...]:
    words = [word for host in asked.hosts for word in ("--host", host)]
    words += ["--user", asked.user, "--port", str(asked.port)]
    words += ["--key", asked.key] if asked.key is not None else []
    words += [word for key in asked.host_keys for word in ("--host-key", key)]
    return (*words, *(("--sudo",) if asked.sudo else ()))


def _known(cluster: str | None, asked: Asked) -> Site:
    """The members by the lifeline file. Raises ConfigError."""
    if asked != Asked((), verb=asked.verb):
        raise ConfigError(("--user, --port, --key, --host-key, --sudo go with --host",))
    chosen = choose(state_dir(os.environ), cluster, None, time.time(), asked.verb)
    warning = permission_warning(chosen.path)
    if warning is not None:
        click.echo(f"WARNING   lifeline file {warning}", err=True)
    lifeline = chosen.lifeline
    loaded = bool(may_live(lifeline.open_runs, time.time()))
    aim = ("--cluster", lifeline.cluster)
    return Site(lifeline.cluster, members_of(lifeline), aim, loaded)


def new_name(unix_s: float, chance: bytes) -> str:
    """What hosts know a recovery by. Two machines may begin one in the same second, when the same
    alert starts it: then it is `chance` that tells them apart."""
    return f"r{unix_s:.0f}-{chance.hex()}"
