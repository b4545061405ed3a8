"""Fit a run's suite to the cluster, and end the run before it starts if no phase is left."""

from collections.abc import Mapping
from dataclasses import replace

import click

from stressor.base.common.log import Logger
from stressor.base.common.process import print_stderr
from stressor.base.common.run_options import RunOptions
from stressor.base.common.text import format_row, render_json_document
from stressor.base.errors import ExitCode, StressorError
from stressor.base.model.plans import AcceptedFailure, UnmeasuredPhase
from stressor.engine.journal.writer import encode_value
from stressor.load.plan.fitting import NOTHING_TO_MEASURE, NOTHING_TO_MEASURE_CODE, FittedSuite
from stressor.load.plan.overview import render_unmeasured
from stressor.load.plan.service import PlanSource, enforce_max_duration
from stressor.load.preflight.checks.images import IMAGES_CHECK
from stressor.load.preflight.fit_service import fit_to_cluster
from stressor.load.preflight.host_discovery import DiscoverySession
from stressor.load.preflight.readings import ClusterReadings
from stressor.load.preflight.service import PreflightRequest, require_preflight
from stressor.load.run.follow_up import enforce_chain_duration


class NothingToMeasure(StressorError):
    """Every phase was left out, and nothing was started."""

    exit_code = ExitCode.INCONCLUSIVE

    def __init__(self, unmeasured: tuple[UnmeasuredPhase, ...]) -> None:
        super().__init__("\n".join((NOTHING_TO_MEASURE, *render_unmeasured(unmeasured))))
        self.unmeasured = unmeasured


def fit_suite(
    source: PlanSource, options: RunOptions, discovery: DiscoverySession, readings: ClusterReadings
) -> FittedSuite:
    """Fit the suite and print the plan's notes. Raises Refused if the plan can now exceed --max-duration."""
    fitted = fit_to_cluster(source, options, discovery.connect, readings)
    enforce_max_duration(fitted.source)
    enforce_chain_duration(fitted.source)
    for text in (*source.notes, *fitted.notes):
        print_stderr(f"NOTE  {text}")
    return fitted


def require_runnable_plan(
    preflight: PreflightRequest, reasons: Mapping[str, str], log: Logger
) -> tuple[AcceptedFailure, ...]:
    """Run preflight, and return the accepted failures. Raises Refused, or NothingToMeasure for a plan without steps."""
    plan = preflight.plan
    assert plan is not None
    if not plan.steps:
        # An unreachable host or an unhealthy etcd may be why the phases were left out, and must still be a refusal.
        preflight = replace(preflight, suite=None, plan=None, only=preflight.only - {IMAGES_CHECK})
    log.info("preflight started", hosts=len(preflight.inventory.hosts), checks=len(preflight.only))
    accepted_failures = require_preflight(preflight, reasons, print_stderr)
    log.info("preflight ended", accepted_failures=len(accepted_failures))
    if not plan.steps:
        raise NothingToMeasure(plan.unmeasured)
    return accepted_failures


def print_nothing_to_measure(nothing: NothingToMeasure, *, as_json: bool) -> ExitCode:
    message = f"{NOTHING_TO_MEASURE}. Nothing was started."
    print_stderr("\n".join((*render_unmeasured(nothing.unmeasured), *format_row("UNKNOWN", message))))
    if as_json:
        unmeasured = [encode_value(phase) for phase in nothing.unmeasured]
        fields = {"code": NOTHING_TO_MEASURE_CODE, "message": message, "unmeasured": unmeasured}
        click.echo(render_json_document("unknown", nothing.exit_code, None, fields), nl=False)
    return nothing.exit_code
