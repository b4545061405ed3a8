"""Choose the command that makes progress after preflight, and decide which failures `--prepare` can fix."""

from collections.abc import Iterable, Sequence
from dataclasses import dataclass, field, replace

from stressor.base.common.checks import CheckFinding, CheckLevel
from stressor.base.common.phase_change import PhaseChange
from stressor.base.common.run_options import RunOptions
from stressor.base.common.text import NextStep
from stressor.base.model.plans import Suite
from stressor.load.plan.advised_options import CHECK_SETTINGS
from stressor.load.plan.workers_only import UNWATCHED_ETCD_CHECK, list_phases_needing_reason
from stressor.load.preflight.checks import capacity, etcd, etcd_snapshot, selinux, storage
from stressor.load.preflight.summary import PREPARATION_FAILURE_CODES, Area, Problem, get_area
from stressor.measure.registry import get_workload

DEFAULT_SUITE = "readiness"
"""The built-in suite to suggest if no phase file was given."""
_COMMAND_BY_CODE = {"snapshot-required": ("etcd", "snapshot")}
_AREAS_UNRELATED_TO_PREPARATION = (Area.WORKLOAD, Area.STORAGE, Area.IMAGE, Area.DRILL)
_CHECKS_UNRELATED_TO_PREPARATION = frozenset(
    {"rbac", "journal-room", "probe-pace", "etcdctl", "selinux", "unwatched-etcd", "health-check"}
)
_STORAGE_LOAD_CHECKS = frozenset(
    {etcd_snapshot.NAME, etcd.PROBE_RATE_CHECK, selinux.NAME, storage.ISOLATION_CHECK, storage.STORAGE_CLASS_CHECK}
)


@dataclass(frozen=True, slots=True)
class Invocation:
    """The command that ran the checks: `stressor run` if `is_run`, or else `stressor preflight`."""

    options: RunOptions = field(default_factory=RunOptions)
    is_run: bool = False
    is_builtin_suite: bool = False

    @property
    def accepts_overrides(self) -> bool:
        """Whether this is a new run of a built-in suite. A saved plan or a resumed soak refuses --set."""
        return self.options.resume is None and self.is_builtin_suite

    def format_run(self) -> str:
        return replace(self.options, phasefile=self.options.phasefile or DEFAULT_SUITE).format_command("run")

    def format_rerun(self) -> str:
        """Format the command that ran the checks."""
        if self.is_run:
            return self.format_run()
        # A plain preflight checks no suite, so it would pass with a failed quota or admission check unfixed (I12).
        return self.options.format_check_command(prepare=self.options.prepare and self.options.phasefile is None)

    def format_changed(self, changes: Sequence[PhaseChange]) -> str:
        """Format that command with `changes`; "" without any, or if the phases cannot be changed this way."""
        if not changes or not self.accepts_overrides:
            return ""
        return replace(self, options=self.options.add_changes(changes)).format_rerun()


def needs_drill(finding: CheckFinding) -> bool:
    """Return whether a finding reports a missing or stale drill."""
    is_drill_failure = finding.check == "drill" and finding.level is CheckLevel.FAIL
    return is_drill_failure and finding.code not in PREPARATION_FAILURE_CODES


def lacks_image(finding: CheckFinding) -> bool:
    """Return whether a finding reports a node that has no load image and cannot pull it."""
    return finding.code == "image-missing"


def is_preparable(finding: CheckFinding) -> bool:
    """Return whether `--prepare` fixes a finding."""
    return needs_drill(finding) or lacks_image(finding)


def list_preparation_blockers(findings: Iterable[CheckFinding]) -> tuple[CheckFinding, ...]:
    """Return the failures that make a drill or an image import unsafe or pointless: all but the known harmless ones."""
    return tuple(finding for finding in findings if finding.level is CheckLevel.FAIL and _affects_preparation(finding))


def list_unpreparable_workers(findings: Iterable[CheckFinding]) -> frozenset[str]:
    """Return the unused workers with such a failure. It keeps `--prepare` away from that host only."""
    return frozenset(f.host for f in findings if f.is_on_unused_worker and _affects_preparation(f))


def _affects_preparation(finding: CheckFinding) -> bool:
    if finding.allows_preparation:
        return False
    is_unrelated_area = get_area(finding) in _AREAS_UNRELATED_TO_PREPARATION
    return not is_unrelated_area and finding.check not in _CHECKS_UNRELATED_TO_PREPARATION


def _apply_settings(invocation: Invocation, findings: Iterable[CheckFinding]) -> Invocation:
    """Add --set options with the values that suit every host."""
    if not invocation.accepts_overrides:
        return invocation
    settings: list[str] = []
    lowest: dict[str, int] = {}
    for finding in findings:
        if finding.setting:
            lowest[finding.setting] = min(finding.max_value, lowest.get(finding.setting, finding.max_value))
        settings += finding.settings
    for setting, value in lowest.items():
        settings.append(f"{setting}={value}")
    return replace(invocation, options=invocation.options.add_settings(settings))


def suggest_problem_command(problem: Problem, invocation: Invocation) -> str:
    """Return the command with the settings that fix one problem; "" if it has none, or the phases take no --set."""
    if invocation.options.phasefile is None:
        invocation = replace(invocation, options=replace(invocation.options, phasefile="SUITE"), is_builtin_suite=True)
    advised = _apply_settings(invocation, problem.findings)
    return "" if advised == invocation else advised.format_rerun()


def suggest_next_step(problems: Sequence[Problem], invocation: Invocation, *, is_protected: bool = False) -> NextStep:
    """Return the next command, and what a person must fix before it can succeed."""
    failures = [problem.first for problem in problems if problem.first.level is CheckLevel.FAIL]
    findings = [finding for problem in problems for finding in (*problem.findings, *problem.consequences)]
    needs_preparation = any(map(is_preparable, findings)) or any(f.code in PREPARATION_FAILURE_CODES for f in findings)
    manual = [f for f in failures if not is_preparable(f) and f.code not in _COMMAND_BY_CODE]
    if manual:
        checks = ", ".join(dict.fromkeys(finding.check for finding in manual))
        fix = f"fix the {'failure' if len(manual) == 1 else 'failures'} above ({checks})"
        # The operator may ignore a warning, so its settings are offered with it and not here.
        advised = _apply_settings(invocation, [f for f in findings if f.level is CheckLevel.FAIL or f.setting])
        if advised != invocation and all(finding.setting for finding in manual):
            invocation, fix = advised, "check that the lower load is enough"
        elif advised != invocation and all(finding.setting or finding.settings for finding in manual):
            # Never a command without a prerequisite: a taint, for example, may be there to keep load away.
            invocation, fix = advised, CHECK_SETTINGS
        if needs_preparation and not is_protected:
            return NextStep(invocation.options.format_check_command(prepare=True), fix)
        return NextStep(invocation.format_rerun(), fix)
    unprotect = "to load this cluster, remove `protected: true` from its inventory" if is_protected else ""
    if needs_preparation:
        return NextStep(invocation.options.format_check_command(prepare=True), unprotect)
    if failures:
        return NextStep(invocation.options.format_cluster_command(*_COMMAND_BY_CODE[failures[0].code]))
    if invocation.options.only:
        return NextStep(invocation.options.format_check_command())
    return NextStep(invocation.format_run(), unprotect)


def list_refused_phases(failures: Iterable[CheckFinding], suite: Suite | None) -> tuple[str, ...]:
    """Return the phases without which every failure would be gone; empty if one failure concerns any run."""
    if suite is None:
        return ()
    refused: list[str] = []
    for failure in failures:
        phases = _list_affected_phases(failure, suite)
        if not phases:
            return ()
        refused += phases
    return tuple(dict.fromkeys(refused))


def _list_affected_phases(failure: CheckFinding, suite: Suite) -> list[str]:
    if failure.check in _STORAGE_LOAD_CHECKS:
        return [phase.name for phase in suite.phases if get_workload(phase.kind).touches_storage]
    if failure.check == capacity.MEMORY_CHECK:
        return [phase.name for phase in suite.phases if get_workload(phase.kind).planning.needs_node_memory]
    if failure.code == "bystanders-not-configured":
        return [phase.name for phase in suite.phases if get_workload(phase.kind).is_soak]
    if failure.check == UNWATCHED_ETCD_CHECK:
        return list(list_phases_needing_reason(suite.phases))
    # A setting that fixes the failure begins with its phase, as in PHASE.KEY=VALUE.
    named = {setting.partition(".")[0] for setting in (failure.setting, *failure.settings)}
    return [phase.name for phase in suite.phases if phase.name in named]
