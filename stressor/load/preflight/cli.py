"""`stressor preflight`: check that load can start safely and can be stopped."""

import json
import os
import sys
import time
from dataclasses import replace
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING, Any, NoReturn

import click

from stressor.access.config.settings import load_settings
from stressor.base.common.options import (
    image_file_option,
    output_option_with,
    pull_secret_option,
    requirements_option,
)
from stressor.base.common.run_options import RunOptions
from stressor.base.common.run_parameters import read_options
from stressor.base.common.startup import announce_startup
from stressor.base.common.text import format_row
from stressor.base.errors import ConfigError
from stressor.load.plan.cli import election_timeout_option, load_options
from stressor.load.plan.suites import PHASE_FILE, format_phase_file_argument, list_builtin_suites, resolve_phase_file

if TYPE_CHECKING:
    from stressor.access.inventory.resolution import ResolveOptions
    from stressor.load.preflight import render, service
    from stressor.load.preflight.prepare import Echo, RunChecks
    from stressor.measure.report.model import Requirements

_print_note = partial(click.echo, err=True)


@click.command()
@click.argument(
    "phasefile",
    required=False,
    type=PHASE_FILE,
    help="A suite such as capacity (see run --help), a phase file, or a saved plan.",
)
@click.option("--prepare", is_flag=True, help="Run the abort drill, load the image and create the scratch directory.")
@click.option(
    "--replace-cluster",
    is_flag=True,
    help="The cluster was rebuilt: first archive the files of the previous cluster with this name.",
)
@click.option("--assess", is_flag=True, help="Say what already rules out READY, and what only load can show.")
@requirements_option
@click.option("--all", "show_all", is_flag=True, help="Also show general advice, and each finding of each host.")
@click.option("--inventory", help="Ansible inventory (YAML). Default: $STRESSOR_INVENTORY or stressor.yaml.")
@click.option(
    "--ssh-config",
    metavar="FILE",
    help="ssh_config for all hosts: a file, default (your own) or none. Later commands use it too, until you pass "
    "the value inventory. Default: stressor_ssh_config in the inventory.",
)
@click.option("--image", help="Load image. Default: stressor_load_image in the inventory.")
@image_file_option
@pull_secret_option
@load_options
@click.option("--phases", metavar="NAME,NAME", help="Check only these phases of PHASEFILE.")
@click.option("--levels-from", multiple=True, metavar="RUN", help="Set the soak load from the results of RUN.")
@click.option("--only", multiple=True, metavar="NAME", help="Run only this check. Can be repeated.")
@election_timeout_option
@click.option("--script", is_flag=True, hidden=True, help="Print the commands for playbooks/host-audit.yml and exit.")
@click.option("--answers", metavar="FILE", hidden=True, help="Evaluate that playbook's output (- for stdin).")
@output_option_with("junit")
def preflight(
    phasefile: Path | None,
    replace_cluster: bool,
    ssh_config: str | None,
    image_file: str | None,
    script: bool,
    answers: str | None,
    output: str,
    **_options: Any,
) -> None:
    """Check the hosts and the API to confirm that load can start safely and can be stopped.

    With PHASEFILE, also check what its load needs: storage, quotas, images and taints.

    No load is started. Without --prepare, only the local lifeline file and abort script are updated. The
    exit code is 3 if any check fails; warnings do not affect it.

    --prepare runs the abort drill, loads the image and creates the scratch directory of disk phases where they are
    missing, then checks again. Without PHASEFILE, it loads the image for the suites readiness and smoke, creates
    the directory on every worker, and checks the suite readiness.

    --assess and --requirements never say READY. They exit with 7 if a requirement is not met, and else with 6.

    \b
    Example:
      stressor preflight --prepare
      stressor preflight readiness
      stressor preflight --requirements needs.yaml
      stressor preflight --only login --only clock
    """
    with announce_startup():
        from stressor.access.inventory.resolution import ResolveOptions
        from stressor.load.preflight import audit, render
        from stressor.load.preflight.checks.host_audit import build_audit_commands

    argument = None if phasefile is None else format_phase_file_argument(phasefile)
    options = read_options(click.get_current_context(), "preflight", argument)
    is_partial = bool(options.only or script) or answers is not None
    _check_prepare_options(options.prepare, image_file, is_partial=is_partial)
    has_other_job = options.prepare or is_partial or output == "junit"
    requirements = _load_requirements(options.requirements_file, assess=options.assess, has_other_job=has_other_job)
    if replace_cluster and (phasefile is not None or script or answers is not None):
        raise click.UsageError("--replace-cluster acts on the inventory: leave out PHASEFILE, --script and --answers")
    if script:
        click.echo(json.dumps(build_audit_commands(audit.EXTRA_CHECKS), indent=1))
        return
    if answers is not None:
        audited = audit.evaluate_playbook_output(answers)
        click.echo(render.render_audit_text(audited), nl=False)
        sys.exit(int(audited.exit_code))
    resolve = ResolveOptions(ssh_config, probes_logins=True)
    if replace_cluster:
        _replace_cluster(options, resolve)
    _check_and_exit(_load_request(phasefile, options, resolve, image_file), requirements, output)


def _load_request(
    phasefile: Path | None, options: RunOptions, resolve: ResolveOptions, image_file: str | None
) -> service.PreflightRequest:
    from stressor.access.config.load_image import override_image_file
    from stressor.load.preflight import service
    from stressor.load.preflight.next_step import Invocation
    from stressor.safety.cluster.pull_secret import override_pull_secret

    if options.prepare:
        request = _load_request_to_prepare(phasefile, options, resolve)
    else:
        request = service.load_request(phasefile, options, frozenset(options.only), _print_note, resolve=resolve)
    cluster = override_image_file(override_pull_secret(request.inventory, options.pull_secret), image_file)
    invocation = Invocation(options, is_builtin_suite=options.phasefile in list_builtin_suites())
    return replace(request, invocation=invocation, inventory=cluster)


def _check_and_exit(request: service.PreflightRequest, requirements: Requirements | None, output: str) -> NoReturn:
    from stressor.load.preflight import service

    options = request.invocation.options
    echo = partial(click.echo, err=output != "text")
    run_checks = partial(service.collect_result, echo=echo if options.show_all else lambda _line: None)
    _announce_checks(request)
    if requirements is not None:
        _assess_and_exit(request, run_checks, requirements, output)
    if options.prepare:
        result = _prepare_or_exit(request, run_checks, echo, for_builtin_suites=options.phasefile is None)
    else:
        result = run_checks(request)
    click.echo(_render_result(result, output, show_all=options.show_all), nl=False)
    sys.exit(int(result.exit_code))


def _load_requirements(file: str | None, *, assess: bool, has_other_job: bool) -> Requirements | None:
    """Return None unless the cluster is to be assessed."""
    from stressor.measure.report.model import Requirements
    from stressor.measure.report.requirements_file import load_requirements

    if file is None and not assess:
        return None
    if has_other_job:
        raise click.UsageError("--assess and --requirements do not go with --prepare, --only or -o junit")
    return Requirements() if file is None else load_requirements(Path(file))


def _assess_and_exit(
    request: service.PreflightRequest, run_checks: RunChecks, requirements: Requirements, output: str
) -> NoReturn:
    from stressor.load.preflight import assess

    options = request.invocation.options
    show_all = options.show_all
    result, assessment = assess.assess_preflight(request, run_checks, requirements, options)
    if assessment is None:
        click.echo(_render_result(result, output, show_all=show_all), nl=False)
        sys.exit(int(result.exit_code))
    if output == "json":
        click.echo(assess.render_assessed_json(result, assessment, options), nl=False)
    else:
        click.echo(assess.render_assessed_text(result, assessment, options, show_all=show_all), nl=False)
    sys.exit(int(assessment.exit_code))


def _check_prepare_options(prepare: bool, image_file: str | None, *, is_partial: bool) -> None:
    if prepare and is_partial:
        raise click.UsageError("--prepare needs every check: leave out --only, --script and --answers")
    if image_file and not prepare:
        raise click.UsageError("--image-file needs --prepare, which imports the image")


def _prepare_or_exit(
    request: service.PreflightRequest, run_checks: RunChecks, echo: Echo, *, for_builtin_suites: bool
) -> render.PreflightResult:
    from stressor.load.preflight.prepare import PreparationInterrupted, prepare_cluster

    try:
        return prepare_cluster(request, run_checks, echo, for_builtin_suites=for_builtin_suites)
    except PreparationInterrupted as interrupt:
        sys.exit(int(interrupt.exit_code))


def _replace_cluster(options: RunOptions, resolve: ResolveOptions) -> None:
    from stressor.access.inventory.loader import open_inventory
    from stressor.load.preflight.cluster_replacement import replace_stored_cluster

    settings = load_settings(os.environ, inventory_flag=options.inventory)
    inventory = open_inventory(settings.inventory_path, resolve)
    archive = replace_stored_cluster(settings.state_dir, inventory, time.time())
    if archive is None:
        _print_note(f"NOTE  nothing was replaced: no other cluster is known to have the name {inventory.cluster}")
    else:
        _print_note(f"NOTE  the files of the previous cluster {inventory.cluster} are now in {archive}")


def _load_request_to_prepare(
    phasefile: Path | None, options: RunOptions, resolve: ResolveOptions
) -> service.PreflightRequest:
    """Without a phase file, check the suite that will be suggested next."""
    from stressor.load.preflight import service
    from stressor.load.preflight.next_step import DEFAULT_SUITE

    if phasefile is not None or options.phases is not None or options.has_overrides:
        return service.load_request(phasefile, options, frozenset(), _print_note, will_prepare=True, resolve=resolve)
    try:
        return service.load_request(
            resolve_phase_file(DEFAULT_SUITE), options, frozenset(), _print_note, will_prepare=True, resolve=resolve
        )
    except ConfigError as error:
        # An invalid inventory raises again here. An incomplete one gets findings, which have remedies.
        request = service.load_request(None, options, frozenset(), _print_note, will_prepare=True, resolve=resolve)
        _print_note("\n".join(format_row("NOTE", f"the suite {DEFAULT_SUITE} cannot be planned: {error.problems[0]}")))
        return request


def _announce_checks(request: service.PreflightRequest) -> None:
    """A host that does not answer can take a minute, so a person at a terminal gets a line at once."""
    if sys.stderr.isatty():
        _print_note(f"Checking cluster {request.inventory.cluster} ({len(request.inventory.hosts)} hosts)...")


def _render_result(result: render.PreflightResult, output: str, *, show_all: bool) -> str:
    from stressor.load.preflight import render

    if output == "json":
        return render.render_preflight_json(result)
    if output == "junit":
        return render.render_preflight_junit(result)
    return render.render_preflight_text(result, show_all=show_all)
