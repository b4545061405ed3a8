"""The results of the `recovery`, `lost-data`, `restore` and `restore-copy` experiments, for docs/benchmarks.md."""

from collections.abc import Mapping
from functools import partial
from statistics import median
from typing import Any

from scripts.pages.summary import Case, Evaluation, format_range

QUORUM_S, MAX_RESTORE_RATIO, MAX_COMMANDS = 60, 1.5, 4
_FLAVOUR_LABELS = {"rke2": "RKE2 imitation"}


def evaluate_recovery(fault: str, data: Mapping[str, Any]) -> Evaluation:
    """Give the time to quorum after one fault, on each cluster layout."""
    runs = [run for run in data["recoveries"] if run["loss"] == fault and run["by"] == "recover"]
    texts, outcomes = [], []
    for flavour in dict.fromkeys(run["flavour"] for run in runs):
        times_s = [run["quorum_s"] for run in runs if run["flavour"] == flavour]
        texts.append(f"{_FLAVOUR_LABELS.get(flavour, flavour)} {_describe_times(times_s)}")
        outcomes.append(None not in times_s and max(times_s) <= QUORUM_S)
    if not texts:
        return "no result", None
    return "; ".join(texts), all(outcomes)


def describe_rolling_restart(data: Mapping[str, Any]) -> str:
    texts = []
    for run in data["recoveries"]:
        if run["by"] != "recover":
            flavour = _FLAVOUR_LABELS.get(run["flavour"], run["flavour"])
            texts.append(f"{flavour} {_describe_times([run['quorum_s']])}")
    return f"a rolling restart: {'; '.join(texts)}"


def _describe_times(times_s: list[float | None]) -> str:
    if None in times_s:
        return "no quorum"
    if len(times_s) == 1:
        return f"{times_s[0]:.0f} s"
    return f"{median(times_s):.0f} s (slowest {max(times_s):.0f})"


def _evaluate_lost_data(data: Mapping[str, Any]) -> Evaluation:
    if not data["is_recovered"]:
        return f"{data['title']}: not recovered", False
    count = len(data["commands"])
    total_s = sum(command["took_s"] for command in data["commands"])
    return f"{data['title']}: {count} in {total_s:.0f} s", count <= MAX_COMMANDS


def _evaluate_restore(data: Mapping[str, Any]) -> Evaluation:
    size = f"{data['snapshot_bytes'] / 2**20:.1f} MiB"
    text = f"{median(data['times_s']['stressor']):.0f} s ({data['ratio']:.2f} times) for {size}"
    return text, data["ratio"] <= MAX_RESTORE_RATIO


def _describe_restore_script(data: Mapping[str, Any]) -> str:
    return f"{median(data['times_s']['script']):.0f} s with a script that checks nothing"


def evaluate_copy_time(data: Mapping[str, Any]) -> Evaluation:
    """Give the range over directions and transports. The slowest decides."""
    copies = data["large"]["copies"]
    ratios = [copy["time_s"] / copy["ssh_s"] for copy in copies]
    times = format_range((copy["time_s"] for copy in copies), ".0f")
    size_mib = data["large"]["snapshot_bytes"] / 2**20
    text = f"{format_range(ratios, '.2f')} times plain ssh ({times} s) for {size_mib:,.0f} MiB"
    return text, max(ratios) <= MAX_RESTORE_RATIO


def evaluate_copy_memory(data: Mapping[str, Any]) -> Evaluation:
    """Compare each copy of the large snapshot with the same copy of the small one."""
    ratios, peaks_mib = [], []
    for small, large in zip(data["small"]["copies"], data["large"]["copies"], strict=True):
        ratios.append(large["memory_mib"] / small["memory_mib"])
        peaks_mib.append(large["memory_mib"])
    size_mib = data["small"]["snapshot_bytes"] / 2**20
    text = f"{format_range(peaks_mib, '.0f')} MiB: {format_range(ratios, '.2f')} times that for {size_mib:.0f} MiB"
    return text, max(ratios) <= MAX_RESTORE_RATIO


CASES = (
    Case(
        "recovery",
        "How soon is etcd's quorum back after a disk overload?",
        "etcd-recovery",
        f"{QUORUM_S} s",
        partial(evaluate_recovery, "incident-003"),
        describe_peer=describe_rolling_restart,
    ),
    Case(
        "recovery",
        "Quorum with all members down",
        "etcd-recovery",
        f"{QUORUM_S} s",
        partial(evaluate_recovery, "every etcd dead, units stopped"),
    ),
    Case(
        "lost-data",
        "Commands from lost data to a working cluster",
        "etcd-restore",
        f"{MAX_COMMANDS} commands",
        _evaluate_lost_data,
        "lost-data-*",
    ),
    Case(
        "restore",
        "How long does a restore from a snapshot take?",
        "etcd-restore",
        f"{MAX_RESTORE_RATIO} times",
        _evaluate_restore,
        describe_peer=_describe_restore_script,
    ),
    Case("restore-copy", "Snapshot copy over 80 ms", "etcd-restore", f"{MAX_RESTORE_RATIO} times", evaluate_copy_time),
    Case("restore-copy", "Snapshot copy's memory", "etcd-restore", f"{MAX_RESTORE_RATIO} times", evaluate_copy_memory),
)
