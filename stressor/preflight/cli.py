"""`stressor preflight`: check that load can start safely and can be stopped."""

import json
import os
import shlex
import sys
import time
from dataclasses import dataclass
from pathlib import Path
from typing import NoReturn

import click

from stressor.abort.shell_script import list_manual_abort_commands
from stressor.cluster.lifeline_update import publish_lifeline
from stressor.common.checks import CheckFinding, CheckLevel, get_worst_level, render_finding, select_problems
from stressor.common.options import Duration, output_option_with
from stressor.config.settings import ELECTION_TIMEOUT_S, load_settings
from stressor.errors import ConfigError, ExitCode
from stressor.etcd.recover.ansible import parse_playbook_outcomes
from stressor.inventory.loader import open_inventory
from stressor.kubelet.collector import NodeConfigCheck
from stressor.model import Inventory, Plan, Suite, Transport
from stressor.plan.service import PlanOptions, load_plan_source
from stressor.plan.suites import PHASE_FILE
from stressor.playbooks import read_playbook_results
from stressor.preflight import render as preflight_render
from stressor.preflight.checks import ssh
from stressor.preflight.checks.host_audit import build_audit_commands, evaluate_audit_outputs
from stressor.preflight.host_collector import CONCURRENT_HANDSHAKES, CONCURRENT_SESSIONS
from stressor.preflight.service import ALL_CHECK_NAMES, PreflightRequest, run_preflight
from stressor.report.recovery import describe_recovery_policy
from stressor.ssh.base import Completed, Unreachable
from stressor.state.lifeline import get_state_dir
from stressor.workloads.base.spec import compute_slow_fsync_s

AUDIT_SSHD_DEMAND = ssh.SshdDemand(CONCURRENT_HANDSHAKES, CONCURRENT_SESSIONS[Transport.PARAMIKO])
AUDIT_EXTRA_CHECKS = (NodeConfigCheck(),)
_NOT_CHECKED_NOTE = "Not checked: logins, the guard, the clock, the API. Run stressor preflight for those."


def print_audit_commands() -> NoReturn:
    """Print the commands for playbooks/host-audit.yml as JSON and exit."""
    click.echo(json.dumps(build_audit_commands(AUDIT_EXTRA_CHECKS), indent=1))
    sys.exit(0)


def report_audit(path: str) -> NoReturn:
    """Print the problems in the playbook's output at `path` (-: stdin). Exits 3 on any FAIL; raises ConfigError."""
    outputs = read_playbook_results(path, parse_playbook_outcomes)
    all_findings = list[CheckFinding]()
    for host, outcomes in outputs.items():
        texts = {
            name: outcome.stdout.decode("utf-8", "replace")
            for name, outcome in outcomes.items()
            if isinstance(outcome, Completed)
        }
        errors = [outcome.detail for outcome in outcomes.values() if isinstance(outcome, Unreachable)]
        all_findings += evaluate_audit_outputs(
            host, texts, "; ".join(dict.fromkeys(errors))[:200], AUDIT_SSHD_DEMAND, AUDIT_EXTRA_CHECKS
        )
    for finding in select_problems(all_findings):
        click.echo("\n".join(render_finding(finding)))
    verdict = get_worst_level(all_findings)
    click.echo(f"VERDICT  {verdict.upper()}: {len(outputs)} hosts, {len(all_findings)} findings")
    click.echo(f"         {_NOT_CHECKED_NOTE}")
    sys.exit(int(ExitCode.REFUSED if verdict is CheckLevel.FAIL else ExitCode.PASS))


@click.command()
@click.argument(
    "phasefile",
    required=False,
    type=PHASE_FILE,
    help="Phase file, saved plan, or the name of a built-in suite such as smoke or cpu.",
)
@click.option("--inventory", help="Ansible inventory (YAML). Default: $STRESSOR_INVENTORY or stressor.yaml.")
@click.option("--phases", metavar="NAME,NAME", help="Check only these phases of PHASEFILE.")
@click.option("--only", multiple=True, metavar="NAME", help="Run only this check. Can be repeated.")
@click.option(
    "--election-timeout",
    type=Duration(),
    help=f"etcd election timeout, in seconds or like 500ms. Default: {ELECTION_TIMEOUT_S:g}s.",
)
@click.option("--script", is_flag=True, help="Print the commands for playbooks/host-audit.yml and exit.")
@click.option("--answers", metavar="FILE", help="Evaluate that playbook's output (- for stdin).")
@output_option_with("junit")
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

    With PHASEFILE, also check what its load needs: storage, quotas, images and taints.

    No load is started. Only the local lifeline file and abort script are updated. The exit code is 3 if
    any check fails; warnings do not affect it.

    \b
    Example:
      stressor preflight cpu
      stressor preflight --only login --only clock
    """
    if script:
        print_audit_commands()
    if answers is not None:
        report_audit(answers)
    unknown_names = sorted(set(only) - set(ALL_CHECK_NAMES))
    if unknown_names:
        available = ", ".join(sorted(ALL_CHECK_NAMES))
        raise ConfigError((f"unknown check {', '.join(unknown_names)}; choose from: {available}",))
    target = _load_target(phasefile, inventory, phases, election_timeout)
    hosts = target.hosts
    for text in target.notes:
        click.echo(f"NOTE  {text}", err=True)
    # From here on `stressor abort` works for this cluster, whatever preflight finds. Stored routes
    # are replaced only after the checks.
    lifeline = publish_lifeline(get_state_dir(os.environ), hosts.cluster, hosts.hosts, time.time()).lifeline
    slow_s = compute_slow_fsync_s(target.election_timeout_s)
    inspection = PreflightRequest(
        hosts, lifeline, slow_s, frozenset(only), target.suite, target.plan, updates_lifeline=True
    )
    started_s = time.monotonic()
    findings: list[CheckFinding] = []
    for name, host_findings in run_preflight(inspection):
        findings += host_findings
        if host_findings:
            line = preflight_render.format_host_line(name, host_findings, time.monotonic() - started_s)
            click.echo(line, err=output != "text")
    took_s = time.monotonic() - started_s
    named = (*(host.name for host in hosts.hosts), *(f.host for f in findings if f.host))
    names = tuple(dict.fromkeys(named))
    commands = tuple(line for host in hosts.hosts for line in list_manual_abort_commands(host))
    selection = PlanOptions(phases=phases).to_args()
    load = "PHASEFILE" if phasefile is None else shlex.join((str(phasefile), *selection))
    recover = "" if target.plan is None else describe_recovery_policy(target.plan.recover_s)
    result = preflight_render.PreflightResult(hosts.cluster, names, tuple(findings), took_s, load, commands, recover)
    render = {
        "text": preflight_render.render_preflight_text,
        "json": preflight_render.render_preflight_json,
        "junit": preflight_render.render_preflight_junit,
    }[output]
    click.echo(render(result), nl=False)
    sys.exit(int(result.exit_code))


@dataclass(frozen=True, slots=True)
class _PreflightTarget:
    """The inventory to check, and the suite and plan if a phase file was given."""

    hosts: Inventory
    election_timeout_s: float
    suite: Suite | None = None
    plan: Plan | None = None
    notes: tuple[str, ...] = ()


def _load_target(
    path: Path | None, inventory: str | None, phases: str | None, election_timeout: float | None
) -> _PreflightTarget:
    if path is None:
        if phases is not None:
            raise ConfigError(("--phases needs a phase file: add PHASEFILE to the command",))
        given = {"election_timeout": election_timeout}
        config = load_settings(os.environ, inventory_flag=inventory, flags=given)
        hosts = open_inventory(config.inventory_path)
        return _PreflightTarget(hosts, config.election_timeout_s, notes=config.notes)
    options = PlanOptions(inventory, election_timeout_s=election_timeout, phases=phases)
    source = load_plan_source(path, options, os.environ)
    return _PreflightTarget(source.inventory, source.election_timeout_s, source.suite, source.plan, source.notes)
