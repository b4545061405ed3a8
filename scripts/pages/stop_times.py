"""The times to stop, verify and recover on the lab, for docs/benchmarks.md."""

from statistics import median
from typing import Any

from scripts.pages.summary import Case, Detail, Evaluation, Job, format_range

VERDICT_S, QUORUM_S = 2, 15
GONE_S, VERIFIED_S, FULL_NODE_TRIES = 2, 8, 5


def _evaluate_abort_latency(data: dict[str, Any]) -> Evaluation:
    return f"{median(data['abort_latency_s']):.2f} s", None


def _evaluate_abort(data: dict[str, Any]) -> Evaluation:
    abort_s, ssh_s = map(median, zip(*data["abort_and_ssh_s"], strict=True))
    return f"{abort_s:.2f} s against {ssh_s:.2f} s with ssh", None


def _describe_abort_times(tries: list[dict[str, Any]]) -> str:
    text = f"load gone after {format_range([times['gone_s'] for times in tries], '.1f')} s"
    verified_s = [times["verified_s"] for times in tries if times["verified_s"] is not None]
    if verified_s:
        text += f", verified after {format_range(verified_s, '.1f')} s"
    unverified = len(tries) - len(verified_s)
    return f"{text}; not verified in {unverified} of {len(tries)}" if unverified else text


def _evaluate_full_node(data: dict[str, Any]) -> Evaluation:
    verified = [times for times in data["stage"] if times["verified_s"] is not None]
    in_time = [times for times in verified if times["gone_s"] <= GONE_S and times["verified_s"] <= VERIFIED_S]
    return _describe_abort_times(data["stage"]), len(in_time) == len(data["stage"]) >= FULL_NODE_TRIES


def _evaluate_full_node_elsewhere(data: dict[str, Any]) -> Evaluation:
    return _describe_abort_times([data["elsewhere"]]), None


def _evaluate_burst(data: dict[str, Any]) -> Evaluation:
    return _describe_abort_times([data["burst"]]), None


def _evaluate_verdict(data: dict[str, Any]) -> Evaluation:
    result_s = median(result_s for result_s, _ in data["verdict_s"])
    return f"{result_s:.2f} s", result_s <= VERDICT_S


def _evaluate_recovery(data: dict[str, Any]) -> Evaluation:
    if None in data["quorum_s"]:
        return "no quorum", False
    quorum_s = median(data["quorum_s"])
    return f"{quorum_s:.0f} s", quorum_s <= QUORUM_S


CASES = (
    Case("abort-latency", "Breach to verified stop", Job.STOP, "", _evaluate_abort_latency),
    Case(
        "abort-full-node",
        "Abort with 44 pods on each worker",
        Job.STOP,
        f"{GONE_S} s and {VERIFIED_S} s",
        _evaluate_full_node,
    ),
    Case("abort-full-node", "The same from another machine", Job.STOP, "", _evaluate_full_node_elsewhere),
    Case("abort-full-node", "Abort during a burst of these pods", Job.STOP, "", _evaluate_burst),
    Detail("stop-times", "Abort of four idle hosts", Job.STOP, "", _evaluate_abort),
    Detail("stop-times", "Last proof to RESULT line", Job.STOP, f"{VERDICT_S} s", _evaluate_verdict),
)
RECOVERY_CASE = Case("stop-times", "Quorum with all members suspended", Job.STOP, f"{QUORUM_S} s", _evaluate_recovery)
