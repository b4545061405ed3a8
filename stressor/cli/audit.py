import json
import sys
from typing import NoReturn

import click

from stressor.checks import sshd
from stressor.checks.audit import build_audit_commands, evaluate_audit_outputs
from stressor.common.checks import CheckFinding, CheckLevel, get_worst_level, render_finding, select_problems
from stressor.engine.preflight import CONCURRENT_HANDSHAKES, CONCURRENT_SESSIONS
from stressor.errors import ExitCode
from stressor.etcd.recover.ansible import parse_playbook_outcomes
from stressor.kubelet.collector import NodeConfigCheck
from stressor.model import Transport
from stressor.playbooks import read_playbook_results
from stressor.ssh.base import Completed, Unreachable

AUDIT_SSHD_DEMAND = sshd.SshdDemand(CONCURRENT_HANDSHAKES, CONCURRENT_SESSIONS[Transport.PARAMIKO])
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
