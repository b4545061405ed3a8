"""Describe a run from the JSON document that it printed. No disk is read: it may hang."""

import shlex
from collections.abc import Iterator, Mapping, Sequence

from stressor.base.common.phase_change import PhaseChange
from stressor.base.common.results import PhaseResult
from stressor.base.common.run_command import add_change, replace_option
from stressor.base.common.text import format_name_list
from stressor.base.errors import ExitCode
from stressor.base.model.hosts import ExcludedNode
from stressor.base.model.outcomes import PROVEN, OperatorStop, StopReason, Verdict
from stressor.engine.controller.quorum import QuorumStatus
from stressor.measure.report.model import Fix
from stressor.measure.report.replay import records

MAX_REFUSAL_LINES = 6


def describe_refusal(report: Mapping[str, object]) -> Iterator[str]:
    """Yield the first lines of the refusal, without its next command."""
    problem = (
        records.get_text(report, "problem")
        or records.get_text(report, "message")
        or records.get_text(report, "summary")
    )
    for line in problem.splitlines()[:MAX_REFUSAL_LINES]:
        yield line.strip()


def suggest_after_refusal(report: Mapping[str, object], plan_args: Sequence[str]) -> str:
    """Return the command that makes progress after a refusal. `plan_args` select the run's phases and inventory."""
    code = records.get_text(report, "code")
    if code in ("plan-out-of-date", "preflight-failed"):
        _, has_command, command = records.get_text(report, "next_command").partition("stressor ")
        # `stressor run` would load the cluster now, and store nothing in the history.
        if has_command and not command.startswith("run "):
            return f"stressor {command}"
    return shlex.join(("stressor", "plan" if code == "max-duration-exceeded" else "preflight", *plan_args))


def build_other_phases_command(report: Mapping[str, object], argv: Sequence[str], run_args: Sequence[str]) -> str:
    """Return the `nightly` command for the phases that a refusal does not concern, or "".

    The run's own command would store nothing in the history. `argv` is this process's command line.
    """
    phases = records.get_texts(report, "other_phases")
    if not phases:
        return ""
    args = _get_nightly_args(argv, run_args)
    return shlex.join(("stressor", *replace_option(args, "--phases", ",".join(phases))))


def build_advised_command(report: Mapping[str, object], argv: Sequence[str], run_args: Sequence[str]) -> str:
    """Return the `nightly` command with the settings that the run advises for its inconclusive phases, or ""."""
    changes = list(_list_advised_changes(report))
    if not changes:
        return ""
    args = list(_get_nightly_args(argv, run_args))
    if "--" not in args:
        # Before this, `nightly` takes --set for a variable of its metrics profile.
        args.append("--")
    for change in changes:
        args = add_change(args, change)
    return shlex.join(("stressor", *args))


def _list_advised_changes(report: Mapping[str, object]) -> Iterator[PhaseChange]:
    if report.get("is_saved_plan") is True:
        # A saved plan takes no settings. Its fixes are for the phase file that it came from.
        return
    inconclusive = {phase.phase for phase in parse_phases(report) if phase.verdict is Verdict.UNKNOWN}
    for data in records.get_mappings(records.get_mapping(report, "headline"), "fixes"):
        change = records.decode_fields(Fix, data).change
        if change is not None and change.settings and change.phase in inconclusive:
            yield change


def _get_nightly_args(argv: Sequence[str], run_args: Sequence[str]) -> Sequence[str]:
    return argv[1:] if "nightly" in argv[1:] else ("nightly", *run_args)


def list_excluded_nodes(report: Mapping[str, object]) -> tuple[ExcludedNode, ...]:
    """Return the nodes that the run, or the one that it follows, passed over."""
    nodes = []
    for key in ("continued", "plan"):
        for data in records.get_mappings(records.get_mapping(report, key), "excluded_nodes"):
            nodes.append(records.decode_fields(ExcludedNode, data))
    return tuple(dict.fromkeys(nodes))


def describe_stop(report: Mapping[str, object]) -> Iterator[str]:
    """Yield why the load was stopped, the proof of each host, and what became of etcd's quorum."""
    stop = records.get_mapping(report, "stop")
    if not stop:
        return
    yield f"stopped: {records.get_text(stop, 'detail')}"
    yield _describe_proofs(report, stop)
    cleanup = records.get_mapping(report, "cleanup")
    if cleanup.get("ok") is False:
        yield "Kubernetes API: the Jobs were not cleaned up; run `stressor cleanup` when it answers"
    if recovery := records.get_mapping(report, "recovery"):
        yield from _describe_recovery(recovery)


def parse_phases(report: Mapping[str, object]) -> list[PhaseResult]:
    """Return the latest result of each phase, including those of the run that this one follows."""
    earlier = records.get_mappings(records.get_mapping(report, "continued"), "phases")
    phases = {}
    for data in (*earlier, *records.get_mappings(report, "phases")):
        phase = records.parse_phase_result(data)
        phases[phase.phase] = phase
    return list(phases.values())


def is_aborted(report: Mapping[str, object]) -> bool:
    """Return whether another process stopped the run: an abort, a recovery or a host's timer."""
    return records.get_text(records.get_mapping(report, "stop"), "reason") == StopReason.ABORTED_ELSEWHERE


def get_operator_stop(report: Mapping[str, object]) -> OperatorStop | None:
    return records.parse_operator_stop(records.get_text(records.get_mapping(report, "headline"), "operator_stop"))


def get_recovery_command(report: Mapping[str, object]) -> str:
    """Return the command that etcd still needs after the run, or ""."""
    return records.get_text(records.get_mapping(report, "recovery"), "next_command")


def _describe_proofs(report: Mapping[str, object], stop: Mapping[str, object]) -> str:
    proofs = records.get_mappings(report, "proofs")
    unproven = [records.get_text(proof, "host") for proof in proofs if records.get_text(proof, "state") not in PROVEN]
    if unproven or not proofs:
        return f"load NOT proven dead on {format_name_list(unproven) or 'any host'}"
    times_s = [records.get_number(host, "proven_s") for host in records.get_mappings(stop, "hosts")]
    known_s, ordered_s = [at_s for at_s in times_s if at_s is not None], records.get_number(stop, "ordered_s")
    text = f"load proven dead over SSH on all {len(proofs)} hosts"
    if ordered_s is None or not known_s or len(known_s) < len(times_s):
        return text
    return f"{text}, {max(known_s) - ordered_s:.1f} s after the stop"


def _describe_recovery(recovery: Mapping[str, object]) -> Iterator[str]:
    state = "lost its quorum" if records.get_text(recovery, "quorum") == QuorumStatus.LOST else "quorum was unknown"
    yield f"etcd {state}: {records.get_text(recovery, 'why')}"
    verdict, levels = records.get_text(recovery, "verdict") or "did not finish", records.get_texts(recovery, "rungs")
    if records.get_number(recovery, "budget_s") is None:
        yield f"automatic recovery did not run; diagnosis: {verdict}"
        return
    is_restored = bool(levels) and records.get_int(recovery, "exit_code") == ExitCode.PASS
    steps = f" ({'; '.join(levels)})" if levels else ""
    yield f"automatic recovery{' restored the quorum' if is_restored else ''}: {verdict}{steps}"
