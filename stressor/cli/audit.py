import json
import sys
from typing import NoReturn

import click

from stressor.checks import sshd
from stressor.checks.audit import commands, findings
from stressor.checks.base import Finding, Level, repeated, worst
from stressor.cli.answers import read
from stressor.engine.node_config import NodeCheck
from stressor.engine.played import told
from stressor.engine.preflight import HANDSHAKES, SESSIONS
from stressor.errors import ExitCode
from stressor.model import Transport
from stressor.remote.base import Completed, Unreachable
from stressor.report.preflight import finding_lines

LOAD = sshd.Load(HANDSHAKES, SESSIONS[Transport.PARAMIKO])
MORE = (NodeCheck(),)
_NOT_ASKED = "Not checked: logins, the guard, the clock, the API. Run stressor preflight for those."


def print_scripts() -> NoReturn:
    """Print the commands for playbooks/host-audit.yml as JSON and exit."""
    click.echo(json.dumps(commands(MORE), indent=1))
    sys.exit(0)


def judge(path: str) -> NoReturn:
    """Print the problems in the playbook's output at `path` (-: stdin). Exits 3 on any FAIL; raises ConfigError."""
    answers = read(path, told)
    found = list[Finding]()
    for host, own in answers.items():
        texts = {name: one.stdout.decode("utf-8", "replace") for name, one in own.items() if isinstance(one, Completed)}
        lost = [one.detail for one in own.values() if isinstance(one, Unreachable)]
        found += findings(host, texts, "; ".join(dict.fromkeys(lost))[:200], LOAD, MORE)
    for finding in repeated(found):
        click.echo("\n".join(finding_lines(finding)))
    verdict = worst(found)
    click.echo(f"VERDICT  {verdict.upper()}: {len(answers)} hosts, {len(found)} findings")
    click.echo(f"         {_NOT_ASKED}")
    sys.exit(int(ExitCode.REFUSED if verdict is Level.FAIL else ExitCode.PASS))
