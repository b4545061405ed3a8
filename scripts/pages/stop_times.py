"""The times to stop, verify and recover on the lab, for docs/benchmarks.md."""

from statistics import median
from typing import Any

from scripts.pages.summary import Case, Evaluation, format_range

VERDICT_S, QUORUM_S = 2, 15
_ANCHOR = "stopping-load-on-the-lab"


def _evaluate_abort_latency(data: dict[str, Any]) -> Evaluation:
    times_s, exits_s = data["abort_latency_s"], data["load_exit_s"]
    proof_s = median(total_s - exit_s for total_s, exit_s in zip(times_s, exits_s, strict=True))
    text = f"{median(times_s):.2f} s ({format_range(times_s, '.2f')}), {proof_s:.2f} s of it after fio exits"
    return text, None


def _evaluate_abort(data: dict[str, Any]) -> Evaluation:
    pairs_s = data["abort_and_ssh_s"]
    abort_s, ssh_s = map(median, zip(*pairs_s, strict=True))
    ratio = median(abort / ssh for abort, ssh in pairs_s)
    return f"{ratio:.1f} times ssh ({abort_s:.2f} against {ssh_s:.2f} s)", None


def _evaluate_verdict(data: dict[str, Any]) -> Evaluation:
    result_s, cleanup_s = map(median, zip(*data["verdict_s"], strict=True))
    return f"{result_s:.2f} s; cleanup ends after {cleanup_s:.0f} s", result_s <= VERDICT_S


def _evaluate_recovery(data: dict[str, Any]) -> Evaluation:
    if None in data["quorum_s"]:
        return "no quorum", False
    quorum_s = median(data["quorum_s"])
    return f"{quorum_s:.0f} s", quorum_s <= QUORUM_S


CASES = (
    Case("abort-latency", "Breach to verified stop", _ANCHOR, "", _evaluate_abort_latency),
    Case("stop-times", "Abort of four idle hosts", _ANCHOR, "", _evaluate_abort),
    Case("stop-times", "Last proof to RESULT line", _ANCHOR, f"{VERDICT_S} s", _evaluate_verdict),
    Case("stop-times", "Recovery of three suspended members", "etcd-recovery", f"{QUORUM_S} s", _evaluate_recovery),
)
