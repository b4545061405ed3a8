"""Print a run's plan just before the run starts."""

from stressor.base.common.process import print_stderr
from stressor.base.common.text import format_name_list, format_row, qualify_command
from stressor.base.common.workers_only import ETCD_NOT_WATCHED
from stressor.base.model.plans import Plan
from stressor.engine.controller.dependencies import ResumedRun
from stressor.load.plan.advised_options import render_advised_command
from stressor.load.plan.level_summary import render_level_rows
from stressor.load.plan.overview import describe_total, render_phase_table, render_risks, render_unmeasured
from stressor.load.plan.part_rows import render_stages
from stressor.load.plan.render import describe_deferred_phases, describe_recovery_policy, describe_soak_levels
from stressor.load.plan.service import (
    PlanSource,
)
from stressor.load.plan.verdict_warnings import list_verdict_warnings, list_warning_changes
from stressor.load.preflight.next_step import Invocation


def print_plan(plan: Plan, source: PlanSource, resumed_from: ResumedRun | None, invocation: Invocation) -> None:
    print_stderr(f"RUN {plan.run}  suite {plan.suite}  cluster {plan.cluster}")
    if resumed_from is not None:
        print_stderr(f"  continues run {resumed_from.run}")
        for skip in resumed_from.skipped:
            print_stderr(f"  skipped: phase {skip.phase}: {skip.reason}")
    level_rows = (*render_stages(plan), *render_level_rows(source.planned_phases, source.inputs.usable))
    print_stderr("\n".join((*render_phase_table(plan), *level_rows, *render_risks(plan, source.inventory))))
    for line in render_unmeasured(plan.unmeasured):
        print_stderr(line)
    for text in (*describe_soak_levels(plan), *describe_deferred_phases(plan, has_follow_up=source.has_follow_up)):
        _print_row("NOTE", text)
    for text in list_verdict_warnings(source.planned_phases, source.inputs.usable, plan):
        _print_row("WARN", text)
    if command := invocation.format_changed(list_warning_changes(source.planned_phases, source.inputs.usable, plan)):
        print_stderr("\n".join(render_advised_command(command)))
    _print_row("guarded", format_name_list(plan.guarded))
    if plan.workers_only:
        _print_row("ETCD", ETCD_NOT_WATCHED)
    if plan.recover_s is not None:
        _print_row("RECOVER", describe_recovery_policy(plan.recover_s))
    _print_row("TOTAL", describe_total(plan))
    print_stderr(f"STOP      Ctrl-C, or from any terminal: {qualify_command(f'stressor abort --run {plan.run}')}")


def _print_row(label: str, text: str) -> None:
    print_stderr("\n".join(format_row(label, text)))
