"""The options of `stressor run`, and what planning and advised commands take from them."""

from dataclasses import dataclass, field, fields, replace
from pathlib import Path
from typing import Any

from stressor.base.model.hosts import ExcludedNode
from stressor.load.plan.plan_file import is_plan_file
from stressor.load.plan.service import PlanOptions
from stressor.load.plan.soak_runs import inherit_options
from stressor.load.plan.suites import format_phase_file_argument, list_builtin_suites
from stressor.load.preflight.next_step import Invocation
from stressor.load.run.notifier import RunNotifier
from stressor.load.run.soak_resume import StoppedSoak
from stressor.measure.report.model import Requirements


@dataclass(frozen=True, slots=True)
class RunOptions:
    phasefile: Path
    plan: PlanOptions
    reason: str
    accept_unknown_storage: str | None
    accept: tuple[str, ...]
    resume: str | None
    plain: bool
    output: str
    debug_hang_after: float | None
    pull_secret: str | None = None
    notify: str | None = None
    verbose: bool = False
    requirements_file: str | None = None
    requirements: Requirements | None = None
    """Loaded from `requirements_file` once, so that an edit during the run does not reach its follow-up."""
    notifier: RunNotifier = field(default_factory=RunNotifier)
    """Loaded from `notify`, and shared with the follow-up runs."""
    follows: str | None = None
    """The run that reserved this one as its follow-up."""
    previously_excluded: tuple[ExcludedNode, ...] = ()
    """The nodes that that run passed over."""


def parse_run_options(**params: Any) -> RunOptions:
    """Separate the command's parameters that determine the plan from the others."""
    for_plan = {option.name: params.pop(option.name) for option in fields(PlanOptions) if option.name in params}
    return RunOptions(plan=PlanOptions(**for_plan), **params)


def build_plan_options(options: RunOptions, soak: StoppedSoak | None) -> PlanOptions:
    if soak is None or is_plan_file(options.phasefile):
        return options.plan
    return inherit_options(options.plan, soak.latest.inputs)


def build_invocation(options: RunOptions) -> Invocation:
    """Collect the arguments that the next command must repeat if preflight refuses the run."""
    shared = replace(options.plan, max_duration=None)
    given = {
        "--reason": options.reason,
        "--accept-unknown-storage": options.accept_unknown_storage,
        "--resume": options.resume,
        "--notify": options.notify,
        "--requirements": options.requirements_file,
    }
    pairs = (*given.items(), *(("--accept", text) for text in options.accept))
    run_options = (
        *PlanOptions(max_duration=options.plan.max_duration).to_args(),
        *(arg for name, value in pairs if value for arg in (name, value)),
    )
    argument = format_phase_file_argument(options.phasefile)
    secret = ("--pull-secret", options.pull_secret) if options.pull_secret else ()
    invocation = Invocation(argument, (*shared.to_args(), *secret), shared.inventory, run_options=run_options)
    return replace(invocation, accepts_overrides=options.resume is None and argument in list_builtin_suites())
