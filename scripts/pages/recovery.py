"""The results of the `recovery`, `lost-data`, `restore` and `restore-copy` experiments, for docs/benchmarks.md."""

from collections.abc import Mapping
from functools import partial
from statistics import median
from typing import Any

from scripts.pages.summary import Case, Detail, Evaluation, Job

QUORUM_S, MAX_RESTORE_RATIO, MAX_COMMANDS = 60, 1.5, 4


def evaluate_recovery(fault: str, data: Mapping[str, Any]) -> Evaluation:
    """The slowest recovery decides, on any cluster layout."""
    times_s = [run["quorum_s"] for run in data["recoveries"] if run["loss"] == fault and run["by"] == "recover"]
    if not times_s:
        return "no result", None
    return _describe_slowest(times_s), None not in times_s and max(times_s) <= QUORUM_S


def describe_rolling_restart(data: Mapping[str, Any]) -> str:
    times_s = [run["quorum_s"] for run in data["recoveries"] if run["by"] != "recover"]
    return f"{_describe_slowest(times_s)} with a rolling restart"


def _describe_slowest(times_s: list[Any]) -> str:
    return "no quorum" if None in times_s else f"up to {max(times_s):.0f} s"


def _evaluate_lost_data(data: Mapping[str, Any]) -> Evaluation:
    if not data["is_recovered"]:
        return "not recovered", False
    count = len(data["commands"])
    total_s = sum(command["took_s"] for command in data["commands"])
    return f"{count} commands in {total_s:.0f} s", count <= MAX_COMMANDS


def _evaluate_restore(data: Mapping[str, Any]) -> Evaluation:
    return f"{median(data['times_s']['stressor']):.0f} s", data["ratio"] <= MAX_RESTORE_RATIO


def _describe_restore_script(data: Mapping[str, Any]) -> str:
    return f"{median(data['times_s']['script']):.0f} s with a script that checks nothing"


def evaluate_copy_time(data: Mapping[str, Any]) -> Evaluation:
    """The slowest direction and transport decides."""
    ratio = max(copy["time_s"] / copy["ssh_s"] for copy in data["large"]["copies"])
    return f"{ratio:.2f} times", ratio <= MAX_RESTORE_RATIO


def evaluate_copy_memory(data: Mapping[str, Any]) -> Evaluation:
    """Compare each copy of the large snapshot with the same copy of the small one."""
    pairs = zip(data["small"]["copies"], data["large"]["copies"], strict=True)
    ratio = max(large["memory_mib"] / small["memory_mib"] for small, large in pairs)
    return f"{ratio:.2f} times", ratio <= MAX_RESTORE_RATIO


def _define_lost_data_case(loss: str, members: str, is_detail: bool = True) -> Case:
    title, target = f"Data lost on {members}", f"{MAX_COMMANDS} commands"
    return Case("lost-data", title, Job.STOP, target, _evaluate_lost_data, f"lost-data-{loss}", is_detail=is_detail)


CASES = (
    Case(
        "recovery",
        "Quorum after a disk overload",
        Job.STOP,
        f"{QUORUM_S} s",
        partial(evaluate_recovery, "incident-003"),
        describe_peer=describe_rolling_restart,
    ),
    Case(
        "recovery",
        "Quorum with all members down",
        Job.STOP,
        f"{QUORUM_S} s",
        partial(evaluate_recovery, "every etcd dead, units stopped"),
    ),
    _define_lost_data_case("all", "all members", is_detail=False),
    _define_lost_data_case("first", "the first member", is_detail=False),
    _define_lost_data_case("joined", "a member that joined"),
    _define_lost_data_case("first-and-joined", "the first member and another"),
    _define_lost_data_case("two-under-systemd", "two members under systemd"),
    Case(
        "restore",
        "Restore from a snapshot",
        Job.STOP,
        f"{MAX_RESTORE_RATIO} times",
        _evaluate_restore,
        describe_peer=_describe_restore_script,
    ),
    Detail(
        "restore-copy",
        "Time to copy 1 GiB, against plain ssh",
        Job.STOP,
        f"{MAX_RESTORE_RATIO} times",
        evaluate_copy_time,
    ),
    Detail(
        "restore-copy",
        "Memory to copy 1 GiB, against 100 MiB",
        Job.STOP,
        f"{MAX_RESTORE_RATIO} times",
        evaluate_copy_memory,
    ),
)
