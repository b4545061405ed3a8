"""`stressor preflight`: check that load can start safely and can be stopped."""

import os
import shlex
import sys
import time
from dataclasses import dataclass
from pathlib import Path

import click

from stressor.checks.base import Finding
from stressor.cli import audit
from stressor.cli.inspection import NAMES, Inspection, inspect
from stressor.cli.inventories import open_inventory
from stressor.cli.output import outputs
from stressor.cli.phase_file_argument import PHASE_FILE
from stressor.cli.plan_source import Asked, open_source
from stressor.config.layers import ELECTION_TIMEOUT_S
from stressor.config.settings import settings
from stressor.engine.abort_script import by_hand
from stressor.engine.lifeline_update import publish
from stressor.errors import ConfigError
from stressor.lifeline import state_dir
from stressor.model import Inventory, Plan, Suite
from stressor.report import preflight as preflight_report
from stressor.report.quorum import rule
from stressor.workloads.gates import slow_fsync_s


@click.command()
@click.argument("phasefile", required=False, type=PHASE_FILE)
@click.option("--inventory", help="Ansible inventory (YAML). Default: $STRESSOR_INVENTORY or stressor.yaml.")
@click.option("--phases", metavar="NAME,NAME", help="Check only these phases of PHASEFILE.")
@click.option("--only", multiple=True, metavar="NAME", help="Run only this check. Can be repeated.")
@click.option(
    "--election-timeout", type=float, help=f"etcd election timeout in seconds. Default: {ELECTION_TIMEOUT_S:g}."
)
@click.option("--script", is_flag=True, help="Print the commands for playbooks/host-audit.yml and exit.")
@click.option("--answers", metavar="FILE", help="Evaluate that playbook's output (- for stdin).")
@outputs("junit")
def preflight(
    phasefile: Path | None,
    inventory: str | None,
    phases: str | None,
    only: tuple[str, ...],
    election_timeout: float | None,
    script: bool,
    answers: str | None,
    output: str,
) -> None:
    """Check the hosts and the API to confirm that load can start safely and can be stopped.

    With PHASEFILE (a phase file, plan file or built-in suite), also check what its load needs: storage,
    quotas, images and taints.

    No load is started. Only the local lifeline file and abort script are updated. The exit code is 3 if
    any check fails; warnings do not affect it.

    \b
    Example:
      stressor preflight cpu
      stressor preflight --only login --only clock
    """
    if script:
        audit.print_scripts()
    if answers is not None:
        audit.judge(answers)
    unknown_names = sorted(set(only) - set(NAMES))
    if unknown_names:
        known = ", ".join(sorted(NAMES))
        raise ConfigError((f"unknown check {', '.join(unknown_names)}; choose from: {known}",))
    site = _site(phasefile, inventory, phases, election_timeout)
    hosts = site.hosts
    for text in site.notes:
        click.echo(f"NOTE  {text}", err=True)
    # From here on `stressor abort` works for this cluster, whatever preflight finds. Stored routes
    # are replaced only after the checks.
    lifeline = publish(state_dir(os.environ), hosts.cluster, hosts.hosts, time.time()).lifeline
    slow_s = slow_fsync_s(site.election_timeout_s)
    inspection = Inspection(hosts, lifeline, slow_s, frozenset(only), site.suite, site.plan, updates_lifeline=True)
    began_s = time.monotonic()
    findings: list[Finding] = []
    for name, found in inspect(inspection):
        findings += found
        if found:
            line = preflight_report.host_line(name, found, time.monotonic() - began_s)
            click.echo(line, err=output != "text")
    took_s = time.monotonic() - began_s
    named = (*(host.name for host in hosts.hosts), *(f.host for f in findings if f.host))
    names = tuple(dict.fromkeys(named))
    commands = tuple(line for host in hosts.hosts for line in by_hand(host))
    selection = Asked(phases=phases).words()
    load = "PHASEFILE" if phasefile is None else shlex.join((str(phasefile), *selection))
    recover = "" if site.plan is None else rule(site.plan.recover_s)
    result = preflight_report.Preflight(hosts.cluster, names, tuple(findings), took_s, load, commands, recover)
    render = {"text": preflight_report.ending, "json": preflight_report.as_json, "junit": preflight_report.as_junit}[
        output
    ]
    click.echo(render(result), nl=False)
    sys.exit(int(result.exit_code))


@dataclass(frozen=True, slots=True)
class _Site:
    """The inventory to check, and the suite and plan if a phase file was given."""

    hosts: Inventory
    election_timeout_s: float
    suite: Suite | None = None
    plan: Plan | None = None
    notes: tuple[str, ...] = ()


def _site(path: Path | None, inventory: str | None, phases: str | None, election_timeout: float | None) -> _Site:
    if path is None:
        if phases is not None:
            raise ConfigError(("--phases needs a phase file: add PHASEFILE to the command",))
        given = {"election_timeout": election_timeout}
        chosen = settings(os.environ, inventory_flag=inventory, flags=given)
        hosts = open_inventory(chosen.inventory_path)
        return _Site(hosts, chosen.election_timeout_s, notes=chosen.notes)
    asked = Asked(inventory, election_timeout_s=election_timeout, phases=phases)
    found = open_source(path, asked, os.environ)
    return _Site(found.inventory, found.election_timeout_s, found.suite, found.plan, found.notes)
