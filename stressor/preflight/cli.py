"""`stressor preflight`: check that load can start safely and can be stopped."""

import json
import shlex
import sys
from pathlib import Path

import click

from stressor.common.options import output_option_with
from stressor.common.parameters import Duration
from stressor.config.settings import ELECTION_TIMEOUT_S
from stressor.plan.service import PlanOptions
from stressor.plan.suites import PHASE_FILE
from stressor.preflight import audit, render, service
from stressor.preflight.checks.host_audit import build_audit_commands

_RENDERERS = {
    "text": render.render_preflight_text,
    "json": render.render_preflight_json,
    "junit": render.render_preflight_junit,
}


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
        click.echo(json.dumps(build_audit_commands(audit.EXTRA_CHECKS), indent=1))
        return
    if answers is not None:
        audited = audit.evaluate_playbook_output(answers)
        click.echo(render.render_audit_text(audited), nl=False)
        sys.exit(int(audited.exit_code))
    options = PlanOptions(inventory, election_timeout_s=election_timeout, phases=phases)
    request = service.load_request(phasefile, options, frozenset(only), lambda line: click.echo(line, err=True))
    load = "PHASEFILE" if phasefile is None else shlex.join((str(phasefile), *PlanOptions(phases=phases).to_args()))
    result = service.collect_result(request, load, lambda line: click.echo(line, err=output != "text"))
    click.echo(_RENDERERS[output](result), nl=False)
    sys.exit(int(result.exit_code))
