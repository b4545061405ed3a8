"""Render preflight findings as text, JSON or JUnit.

The text has a line per area, then the problems with their root cause first, the verdict and the next command.
"""

from collections import Counter
from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from xml.etree import ElementTree

from stressor.base.common.checks import (
    CheckFinding,
    CheckLevel,
    get_worst_level,
    render_finding,
    select_problems,
    sort_by_host,
)
from stressor.base.common.text import (
    RULE,
    NextStep,
    escape_unprintable,
    format_command,
    format_count,
    format_item,
    format_name_list,
    format_next_step,
    format_row,
    render_json_document,
)
from stressor.base.errors import ExitCode
from stressor.base.model.plans import UnmeasuredPhase
from stressor.engine.journal.writer import encode_value
from stressor.load.plan.advised_options import render_advised_command
from stressor.load.plan.overview import render_unmeasured
from stressor.load.preflight.checks.storage import QUORUM_LOSS_CODES
from stressor.load.preflight.next_step import Invocation, suggest_next_step, suggest_problem_command
from stressor.load.preflight.summary import (
    REJECTION_CODES,
    Area,
    AreaSummary,
    Problem,
    Topic,
    group_problems,
    is_advice,
    is_always_shown,
    summarize_areas,
)


@dataclass(frozen=True, slots=True)
class PreflightResult:
    """All findings, with the hosts in inventory order."""

    cluster: str
    hosts: tuple[str, ...]
    findings: tuple[CheckFinding, ...]
    took_s: float
    invocation: Invocation = field(default_factory=Invocation)
    manual_abort_commands: Mapping[str, tuple[str, ...]] = field(default_factory=dict)
    """By host, a manual abort command for each route with a known host key. It needs no local state."""
    recover: str = ""
    """The plan's automatic recovery policy; empty without a plan."""
    recovers_automatically: bool = False
    topics: frozenset[Topic] = frozenset()
    """The kinds of planned load that decide which warnings are shown."""
    jump_hosts: Mapping[str, tuple[str, ...]] = field(default_factory=dict)
    is_protected: bool = False
    workers_only: bool = False
    unmeasured: tuple[UnmeasuredPhase, ...] = ()
    notes: tuple[str, ...] = ()
    """How the suite was fitted to the cluster."""

    @property
    def verdict(self) -> CheckLevel:
        return get_worst_level(self.findings)

    @property
    def exit_code(self) -> ExitCode:
        """3 if any check failed."""
        return ExitCode.REFUSED if self.verdict is CheckLevel.FAIL else ExitCode.PASS

    @property
    def next_step(self) -> NextStep:
        if not self.findings:
            return NextStep(self.invocation.options.format_check_command())
        return suggest_next_step(self.list_problems(), self.invocation, is_protected=self.is_protected)

    def list_problems(self) -> tuple[Problem, ...]:
        return group_problems(self.sort_findings(), self.jump_hosts)

    def sort_findings(self) -> tuple[CheckFinding, ...]:
        """Return the findings in a stable order."""
        return sort_by_host(self.findings, self.hosts)


def format_host_line(host: str, findings: Iterable[CheckFinding], elapsed_s: float) -> str:
    """Format a host's progress line. An empty `host` means the cluster."""
    counts = Counter(finding.level for finding in findings)
    summary = "  ".join(f"{counts[level]:>2} {level}" for level in CheckLevel)
    return f"{elapsed_s:6.1f}s {escape_unprintable(host or '(cluster)')[:16]:<16} {summary}"


def render_preflight_text(result: PreflightResult, *, show_all: bool = False) -> str:
    """Render the areas, the problems, the verdict and the next command.

    `show_all` adds general advice and the manual abort commands, and lists each finding separately.
    """
    return "\n".join(_render_summary(result, show_all=show_all)) + "\n"


def _render_summary(result: PreflightResult, *, show_all: bool) -> Iterator[str]:
    # A check that was selected by name is never general advice.
    hides_advice = not show_all and not result.invocation.options.only
    advice = {finding for finding in result.findings if hides_advice and is_advice(finding, result.topics)}
    for summary in summarize_areas([_mute(f) if f in advice else f for f in result.findings]):
        is_unwatched = result.workers_only and summary.area is Area.ETCD
        yield _format_unwatched_etcd_line(summary) if is_unwatched else _format_area_line(summary)
    yield from _render_abort_dependencies(result)
    if show_all:
        yield from _render_manual_abort_commands(result)
    problems = result.list_problems()
    shown = [problem for problem in problems if problem.first not in advice]
    if shown:
        yield RULE
    for problem in shown:
        if show_all:
            yield from (line for f in (*problem.findings, *problem.consequences) for line in render_finding(f))
        else:
            yield from render_problem(problem)
        yield from _render_problem_command(problem, result)
    yield RULE
    yield from render_unmeasured(result.unmeasured)
    for note in result.notes:
        yield from format_row("NOTE", note)
    if result.recover and (show_all or result.recovers_automatically):
        yield from format_row("RECOVER", result.recover)
    if hidden := len(problems) - len(shown):
        noun = "recommendation" if hidden == 1 else "recommendations"
        yield from format_row("ADVICE", f"{hidden} general {noun} not shown; add --all to list them")
    yield from _render_verdict(result, shown)
    yield from format_next_step(result.next_step)


def _mute(finding: CheckFinding) -> CheckFinding:
    """Keep a hidden warning out of its area's status, without counting it as a pass."""
    return CheckFinding(finding.check, finding.host, CheckLevel.SKIP, finding.text)


def _format_area_line(summary: AreaSummary) -> str:
    if summary.is_skipped:
        return f"{'-':<9} {summary.area:<13} not needed or not checked"
    statuses = (("FAIL", summary.has_failure), ("unknown", summary.unchecked), ("warn", summary.has_warning))
    status = next((label for label, applies in statuses if applies), "ok")
    unchecked = f", {summary.unchecked} not reached" if summary.unchecked else ""
    return f"{status:<9} {summary.area:<13} {summary.passed}/{summary.total} {summary.unit}{unchecked}"


def _format_unwatched_etcd_line(summary: AreaSummary) -> str:
    """Never say "ok": the checks that passed were of workers and bystanders, not of this cluster's etcd."""
    status = "FAIL" if summary.has_failure else "warn" if summary.has_warning else "-"
    return f"{status:<9} {summary.area:<13} not watched: the provider runs it (workers-only mode)"


def _render_manual_abort_commands(result: PreflightResult) -> Iterator[str]:
    """Leave out the hosts with a failed login, whose commands may not work."""
    failed = {f.host for f in result.findings if f.check == "login" and f.level is CheckLevel.FAIL}
    commands = [line for host, lines in result.manual_abort_commands.items() if host not in failed for line in lines]
    if commands:
        yield from format_row("BY HAND", "to abort from any machine that has the SSH key:")
    for line in commands:
        yield format_command(line)


def render_problem(problem: Problem) -> Iterator[str]:
    """Render a problem once for all its hosts, with its remedy and the names of the checks that it also affects."""
    first, hosts = problem.first, problem.hosts
    prefix = f"{format_name_list(hosts)}: " if hosts else ""
    varies = any((finding.text, finding.remedy) != (first.text, first.remedy) for finding in problem.findings)
    example = f" (shown for {first.host})" if varies and len(hosts) > 1 else ""
    yield from format_row(first.level.upper(), f"{prefix}{first.check}: {first.text}{example}")
    yield from format_item(f"-> {first.remedy}", 10)
    counts = Counter(finding.check for finding in problem.consequences if finding.check != first.check)
    if behind := {f.host: None for f in problem.consequences if f.check == first.check and f.host not in hosts}:
        yield from format_item(f"also affects: {format_name_list(behind)}", 10)
    if first.code in REJECTION_CODES and problem.consequences:
        # Another policy may be the cause, so these rejections are counted and not dropped (I12).
        count = len(problem.consequences)
        yield from format_item(f"other objects rejected: {count}; add --all to preflight for each reason", 10)
    if counts:
        yield from format_item(f"as a result, these checks cannot pass: {', '.join(counts)}", 10)


def _render_problem_command(problem: Problem, result: PreflightResult) -> list[str]:
    """NEXT has no settings for a warning, nor for a failure while another one must be fixed by hand."""
    command = suggest_problem_command(problem, result.invocation)
    if not command or command == result.next_step.command:
        return []
    return render_advised_command(command)


def _render_verdict(result: PreflightResult, shown: Sequence[Problem]) -> Iterator[str]:
    details = _count_problems(shown)
    if result.verdict is CheckLevel.FAIL:
        label, state = "FAIL", "is not ready"
    elif result.invocation.options.only:
        selected = ", ".join(result.invocation.options.only)
        label, state = "PASS", f"passed the selected checks only ({selected})"
    else:
        label, state = "PASS", "is protected" if result.is_protected else "is ready to be tested"
    yield from format_row(label, f"cluster {result.cluster} {state}{': ' if details else ''}{details}")


def _count_problems(problems: Iterable[Problem]) -> str:
    """Format as `1 failure, 2 warnings`; empty if there is neither."""
    counts = Counter(problem.first.level for problem in problems)
    nouns = ((counts[CheckLevel.FAIL], "failure"), (counts[CheckLevel.WARN], "warning"))
    return ", ".join(format_count(count, noun) for count, noun in nouns if count)


def render_run_notice(result: PreflightResult) -> str:
    """Render what `stressor run` prints about its preflight: the counts, a way to lose quorum, and what abort needs."""
    counts = _count_problems(p for p in result.list_problems() if not is_advice(p.first, result.topics))
    text = f"{counts}; details: `{result.invocation.options.format_check_command()}`" if counts else "passed"
    lines = format_row("preflight", text)
    for finding in result.findings:
        if finding.code in QUORUM_LOSS_CODES:
            lines += render_finding(finding)
    return "\n".join((*lines, *_render_abort_dependencies(result)))


def _render_abort_dependencies(result: PreflightResult) -> Iterator[str]:
    for finding in filter(is_always_shown, result.sort_findings()):
        yield from format_row("NOTE", finding.text)


def render_refusal(result: PreflightResult) -> str:
    """Render why a run is refused: the failures, with their root cause first."""
    lines: list[str] = []
    for problem in result.list_problems():
        if problem.first.level is CheckLevel.FAIL:
            lines += render_problem(problem)
            lines += _render_problem_command(problem, result)
    return "\n".join(("REFUSED: preflight failed. No load was started.", *lines))


def render_audit_text(result: PreflightResult) -> str:
    """Render the problems and the verdict of the host audit playbook."""
    lines = (
        *(line for finding in select_problems(result.findings) for line in render_finding(finding)),
        f"VERDICT  {result.verdict.upper()}: {len(result.hosts)} hosts, {len(result.findings)} findings",
        "         Not checked: logins, the guard, the clock, the API. Run stressor preflight for those.",
    )
    return "\n".join(lines) + "\n"


def render_preflight_json(result: PreflightResult) -> str:
    """Render one JSON object with a trailing newline."""
    facts: dict[str, object] = {
        "cluster": result.cluster,
        "took_s": round(result.took_s, 3),
        "by_hand": [line for lines in result.manual_abort_commands.values() for line in lines],
        "recover": result.recover,
        "next_prerequisite": result.next_step.prerequisite or None,
        "findings": [encode_value(finding) for finding in result.sort_findings()],
    }
    if result.unmeasured:
        facts["unmeasured"] = [encode_value(phase) for phase in result.unmeasured]
    if result.notes:
        facts["notes"] = list(result.notes)
    return render_json_document(result.verdict, result.exit_code, result.next_step.command, facts)


def render_preflight_junit(result: PreflightResult) -> str:
    """Render a suite per host and a case per finding.

    FAIL is a failure, or an error if unknown. JUnit has no warnings, so WARN passes with its text as output.
    """
    root = ElementTree.Element("testsuites", name=f"stressor preflight {result.cluster}")
    ordered = result.sort_findings()
    for host in ("", *result.hosts):
        host_findings = [finding for finding in ordered if finding.host == host]
        if host_findings:
            root.append(_build_test_suite(host, host_findings))
    return ElementTree.tostring(root, encoding="unicode") + "\n"


def _build_test_suite(host: str, findings: Sequence[CheckFinding]) -> ElementTree.Element:
    failed = [f for f in findings if f.level is CheckLevel.FAIL]
    errors = len([f for f in failed if f.unknown])
    suite = ElementTree.Element(
        "testsuite",
        name=host or "cluster",
        tests=str(len(findings)),
        failures=str(len(failed) - errors),
        errors=str(errors),
        skipped=str(len([f for f in findings if f.level is CheckLevel.SKIP])),
    )
    for finding in findings:
        suite.append(_build_test_case(host, finding))
    return suite


def _build_test_case(host: str, finding: CheckFinding) -> ElementTree.Element:
    case = ElementTree.Element("testcase", classname=host or "cluster", name=finding.check)
    text = escape_unprintable(finding.text)
    match finding.level:
        case CheckLevel.FAIL:
            kind = "error" if finding.unknown else "failure"
            ElementTree.SubElement(case, kind, message=text).text = escape_unprintable(finding.remedy)
        case CheckLevel.SKIP:
            ElementTree.SubElement(case, "skipped", message=text)
        case CheckLevel.WARN:
            output = f"WARN {text} -> {escape_unprintable(finding.remedy)}"
            ElementTree.SubElement(case, "system-out").text = output
        case CheckLevel.PASS:
            ElementTree.SubElement(case, "system-out").text = text
    return case
