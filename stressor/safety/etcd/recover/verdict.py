"""The verdict of `stressor recover`, from which its text, JSON and exit code all come."""

import shlex
from collections.abc import Iterator, Sequence
from dataclasses import dataclass, replace

from stressor.base import wire
from stressor.base.errors import ExitCode
from stressor.engine.journal.writer import encode_value
from stressor.safety.etcd.diagnose.coverage import evaluate_coverage
from stressor.safety.etcd.model.diagnosis import Coverage, Diagnosis
from stressor.safety.etcd.model.facts import MemberFacts
from stressor.safety.etcd.output import render_json, render_text, wrap_line
from stressor.safety.etcd.recover.cluster_view import evaluate_quorum
from stressor.safety.etcd.recover.executor import PlanResult, RecoveryResult
from stressor.safety.etcd.recover.model import (
    NoActionNeeded,
    RecoveryDecision,
    RecoveryLevel,
    RecoveryOptions,
    RecoveryPlan,
    RecoveryRefusal,
    RecoveryStage,
    StepAction,
)
from stressor.safety.etcd.recover.render import (
    LEVEL_TITLES,
    format_recovery_next_step,
    get_preview_exit_code,
    render_decisions,
)
from stressor.safety.etcd.recover.step_runner import StepResult, StepState
from stressor.safety.etcd.recover.verification import MonitoringResult

_LABEL_WIDTH = 9


_HEALTHY = "healthy, nothing was done"
_NOT_ALL_HEALTHY = "the quorum is back, but not every member is healthy"


_PROBLEMS = {StepAction.READY: "the API server is not ready", StepAction.START: "the unit is not active"}


@dataclass(frozen=True, slots=True)
class RecoveryVerdict:
    """A short verdict and its exit code (docs/reference/cli.md)."""

    code: ExitCode
    verdict: str


def evaluate_recovery(result: RecoveryResult, monitoring: MonitoringResult | None) -> RecoveryVerdict:
    """Return the verdict. `monitoring` is None if there was no quorum to monitor, or nothing was done."""
    has_acted, quorum_state = bool(result.plan_results), evaluate_quorum(result.facts)
    if not result.is_within_budget:
        return RecoveryVerdict(ExitCode.BUDGET, "the time limit (--budget) was reached before the recovery finished")
    if monitoring is not None and monitoring.problems:
        return RecoveryVerdict(ExitCode.FAILED, f"etcd did not stay healthy: {monitoring.problems[0]}")
    if monitoring is not None and monitoring.unobserved_s:
        verdict = f"the quorum was back, but could not be verified for the last {monitoring.unobserved_s:.0f} s"
        return RecoveryVerdict(ExitCode.UNVERIFIED_HOSTS, verdict)
    if isinstance(result.decision, NoActionNeeded):
        return (
            _evaluate_recovered_cluster(result, monitoring) if has_acted else RecoveryVerdict(ExitCode.PASS, _HEALTHY)
        )
    if not has_acted or is_refused_unchanged(result):
        return RecoveryVerdict(ExitCode.REFUSED, "refused, nothing was done")
    if quorum_state:
        return RecoveryVerdict(ExitCode.UNVERIFIED_HOSTS, _NOT_ALL_HEALTHY)
    if quorum_state is None:
        return RecoveryVerdict(ExitCode.UNVERIFIED_HOSTS, "the quorum state is unknown")
    return RecoveryVerdict(ExitCode.FAILED, "no quorum")


def is_refused_unchanged(result: RecoveryResult) -> bool:
    """Return whether the recovery was refused after nothing but a precautionary abort."""
    has_only_aborted = all(applied.plan.level is RecoveryLevel.ABORT for applied in result.plan_results)
    return isinstance(result.decision, RecoveryRefusal) and result.is_abort_precaution and has_only_aborted


def _may_load_remain(result: RecoveryResult) -> bool:
    """Return whether load was known or seen, and is not verified to be stopped.

    Without any sign of load, a host that could not be checked is only a warning: many clusters have a dead worker.
    """
    if result.last_abort is None or result.last_abort.state is StepState.DONE:
        return False
    if not result.is_abort_precaution and not result.last_abort.unreachable_other_hosts:
        return True
    # A later timeout does not disprove the survivors that an earlier abort saw (I11).
    for applied in result.plan_results:
        for step in applied.step_results:
            if step.action is StepAction.ABORT and step.state is StepState.FAILED:
                return True
    return False


def _evaluate_recovered_cluster(result: RecoveryResult, monitoring: MonitoringResult | None) -> RecoveryVerdict:
    outcome = _evaluate_control_plane(monitoring)
    if monitoring is not None and monitoring.unhealthy_hosts:
        outcome = RecoveryVerdict(ExitCode.UNVERIFIED_HOSTS, _NOT_ALL_HEALTHY)
    if _may_load_remain(result):
        summary = "etcd is recovered" if outcome.code is ExitCode.PASS else outcome.verdict
        return RecoveryVerdict(ExitCode.UNVERIFIED_HOSTS, f"{summary}; load may still be running")
    return outcome


def evaluate_preview_coverage(
    decision: RecoveryDecision, diagnosis: Diagnosis, facts: Sequence[MemberFacts]
) -> Coverage:
    """Return what the verdict of a read-only `stressor recover` covers."""
    if not isinstance(decision, NoActionNeeded):
        return Coverage(("load was not checked. --confirm runs `stressor abort` for all runs before it changes etcd",))
    coverage = evaluate_coverage(diagnosis, facts)
    return replace(coverage, scope=(*coverage.scope, "load and API servers were not checked"))


def _evaluate_result_coverage(
    result: RecoveryResult, monitoring: MonitoringResult | None, options: RecoveryOptions
) -> Coverage:
    coverage = evaluate_coverage(result.diagnosis, result.facts)
    if monitoring is not None and monitoring.coverage is not None:
        coverage = monitoring.coverage
    scope, warnings = list(coverage.scope), list(coverage.warnings)

    servers = () if monitoring is None else monitoring.servers
    api_hosts = [server.host for server in servers if server.action is StepAction.READY]
    scope.append(f"API servers on {', '.join(api_hosts)}" if api_hosts else "API servers were not checked")

    if result.last_abort is None:
        scope.append("load was not checked")
    elif result.last_abort.state is StepState.DONE:
        hosts = "only the hosts given with --host" if "--host" in options.target_args else "all known hosts"
        scope.append(f"`stressor abort` ran and verified {hosts}")
    elif result.last_abort.unreachable_other_hosts and not _may_load_remain(result):
        hosts = ", ".join(result.last_abort.unreachable_other_hosts)
        scope.append(f"`stressor abort` ran and verified all known hosts except {hosts}")
        warnings.append(
            f"load was not checked on {hosts}: unreachable, and in no known run. Run `stressor abort` once SSH works"
        )
    else:
        warnings.append(f"`stressor abort` ran, but load is not verified to be stopped ({result.last_abort.detail})")
    return Coverage(tuple(scope), tuple(warnings))


def _evaluate_control_plane(monitoring: MonitoringResult | None) -> RecoveryVerdict:
    """Return the verdict once etcd is healthy again. Plain "recovered" needs a ready API server."""
    if monitoring is None or not monitoring.servers:
        verdict = "etcd is recovered; these hosts run no API server, so none was checked"
        return RecoveryVerdict(ExitCode.PASS, verdict)
    problems = [
        f"{problem} on {', '.join(hosts)}"
        for action, problem in _PROBLEMS.items()
        if (hosts := [result.host for result in monitoring.unready if result.action is action])
    ]
    if monitoring.unready:
        return RecoveryVerdict(ExitCode.UNVERIFIED_HOSTS, ", ".join(("etcd is recovered", *problems)))
    return RecoveryVerdict(ExitCode.PASS, "recovered")


def render_preview_text(decisions: Sequence[RecoveryDecision], options: RecoveryOptions, coverage: Coverage) -> str:
    """Render a plan that was not applied, then the verdict and the next command."""
    verdict, next_step = _format_preview_verdict(decisions[0]), format_recovery_next_step(decisions[0], options)
    return render_text([render_decisions(decisions)], verdict, next_step, _LABEL_WIDTH, coverage)


def render_preview_json(
    decisions: Sequence[RecoveryDecision], options: RecoveryOptions, diagnosis: Diagnosis, coverage: Coverage
) -> str:
    """Render a plan that was not applied as JSON. `text` holds the text output."""
    first = decisions[0]
    return render_json(
        _format_preview_verdict(first),
        get_preview_exit_code(first),
        format_recovery_next_step(first, options),
        options.cluster,
        **_summarize_diagnosis(diagnosis),
        decisions=list(map(serialize_decision, decisions)),
        **wire.to_dict(coverage),
        text=render_preview_text(decisions, options, coverage),
    )


def _format_preview_verdict(decision: RecoveryDecision) -> str:
    match decision:
        case RecoveryPlan(level=level):
            return f"plan for {level}, nothing was done"
        case RecoveryRefusal():
            return "refused, nothing was done"
        case NoActionNeeded():
            return _HEALTHY


def render_stage_progress(stage: RecoveryStage, results: Sequence[StepResult]) -> Iterator[str]:
    """Render the progress lines of one stage."""
    level = stage.steps[0].level if stage.steps else "  "
    done = [step.host or "this machine" for step in results if step.state is StepState.DONE]
    if done or not results:
        yield from wrap_line(f"{level}  ", f"{stage.name}: {', '.join(done) or 'checked'}")
    yield from render_failed_steps(f"{level}  ", results)


def render_result_text(result: RecoveryResult, monitoring: MonitoringResult | None, options: RecoveryOptions) -> str:
    """Render the applied plans, the remaining problems, the verdict and the next command."""
    lines = [line for plan_result in result.plan_results for line in _render_plan_result(plan_result)]
    if result.quorum_after_s is not None:
        lines.append(f"quorum was back after {result.quorum_after_s:.1f} s")
    if monitoring is not None:
        lines.append(f"monitored for {monitoring.held_s:.0f} s")
        lines += [part for problem in monitoring.problems for part in wrap_line("    ", problem)]
        for server in monitoring.servers:
            subject = "API server" if server.action is StepAction.READY else "unit"
            lines += wrap_line("    ", f"{subject} of {server.host}: {server.detail}")
    if not isinstance(result.decision, NoActionNeeded):
        lines += ["", render_decisions((result.decision,))]
    next_step = _choose_next_command(result, monitoring, options)
    coverage = _evaluate_result_coverage(result, monitoring, options)
    return render_text(lines, evaluate_recovery(result, monitoring).verdict, next_step, _LABEL_WIDTH, coverage)


def _choose_next_command(result: RecoveryResult, monitoring: MonitoringResult | None, options: RecoveryOptions) -> str:
    """Return the next command from the last decision, or else from the monitoring result."""
    next_step = format_recovery_next_step(result.decision, options)
    if not next_step and _may_load_remain(result):
        return shlex.join(options.abort)
    if next_step or monitoring is None:
        return next_step
    if monitoring.problems or monitoring.unobserved_s or monitoring.unhealthy_hosts:
        return format_recovery_next_step(RecoveryRefusal((), "stressor diagnose", code="etcd-unverified"), options)
    if not monitoring.servers:
        return "kubectl get --raw /readyz"
    units = {member.host: member.unit for member in result.facts}
    hosts = [server.host for server in monitoring.unready]
    return f"on {hosts[0]}: journalctl -n 200 -u {units.get(hosts[0])}" if hosts else ""


def render_result_json(result: RecoveryResult, monitoring: MonitoringResult | None, options: RecoveryOptions) -> str:
    """Render the result as JSON. `text` holds the text output."""
    outcome = evaluate_recovery(result, monitoring)
    return render_json(
        outcome.verdict,
        outcome.code,
        _choose_next_command(result, monitoring, options),
        options.cluster,
        **_summarize_diagnosis(result.diagnosis),
        performed=encode_value(result.plan_results),
        quorum_after_s=result.quorum_after_s and round(result.quorum_after_s, 1),
        watched=encode_value(monitoring),
        decision=serialize_decision(result.decision),
        **wire.to_dict(_evaluate_result_coverage(result, monitoring, options)),
        text=render_result_text(result, monitoring, options),
    )


def _summarize_diagnosis(diagnosis: Diagnosis) -> dict[str, object]:
    members = {finding.host: finding.state for finding in diagnosis.members}
    return {"state": diagnosis.cluster, "members": members}


def _render_plan_result(plan_result: PlanResult) -> Iterator[str]:
    level = plan_result.plan.level
    yield f"{level}  {LEVEL_TITLES[level]}: {'done' if plan_result.is_complete else 'incomplete'}"
    yield from render_failed_steps("    ", plan_result.step_results)


def render_failed_steps(prefix: str, results: Sequence[StepResult]) -> Iterator[str]:
    for step in results:
        if step.state is not StepState.DONE:
            yield from wrap_line(prefix, f"{step.host or 'this machine'}: {step.action} {step.state}: {step.detail}")


def serialize_decision(decision: RecoveryDecision) -> dict[str, object]:
    return {wire.get_tag(decision): encode_value(decision)}
