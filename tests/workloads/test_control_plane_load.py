"""Writes to etcd: parameters, command line, and outputs recorded from etcdctl 3.6.16."""

from pathlib import Path

import pytest

from stressor.model import LoadResult, ParamValue, Verdict
from stressor.workloads import control_plane

FIXTURES = Path(__file__).parent / "fixtures" / "etcdctl"
GOOD = """\
PASS: Throughput is 150 writes/s
PASS: Slowest request took 0.087509s
PASS: Stddev is 0.011084s
PASS
"""
SLOW = """\
FAIL: Throughput too low: 106 writes/s
Slowest request took too long: 1.258000s
Stddev too high: 0.143000s
FAIL
"""


def recorded(name: str, exit_code: int | None) -> LoadResult:
    return parsed((FIXTURES / f"{name}.txt").read_text(), exit_code)


def parsed(text: str, exit_code: int | None) -> LoadResult:
    return control_plane.parse(text, exit_code, 60.0, "n1")


@pytest.mark.parametrize(
    ("params", "text"),
    [
        ({"load": "xs"}, "`load` must be one of s, m, l, xl: 'xs'"),
        ({"load": 1}, "`load` must be one of s, m, l, xl: 1"),
        ({"defrag": "yes"}, "`defrag` must be true or false: 'yes'"),
        (
            {"client": "gateway", "load": "l"},
            "`load` must be s or m with client gateway (larger loads need etcdctl): 'l'",
        ),
        ({"laod": "s"}, "unknown parameter `laod` (did you mean `load`?)"),
    ],
)
def test_mistakes_are_named(params: dict[str, ParamValue], text: str) -> None:
    assert control_plane.validate_params(params) == (text,)


def test_good_parameters_have_no_mistakes() -> None:
    assert control_plane.validate_params(control_plane.DEFAULTS) == ()
    assert control_plane.argv({"load": "xl"}, 60.0) == ("etcdctl", "check", "perf", "--load=xl")
    assert control_plane.needs({}).on_host


def test_an_etcd_that_is_too_slow_has_carried_out_the_load() -> None:
    """The limits are evaluated later, by the phase analysis."""
    result = parsed(SLOW, 1)
    assert (result.verdict, result.problems) == (Verdict.PASS, ())
    assert result.metrics == {
        "etcd_writes_per_s": 105.0,
        "etcd_write_slowest_s": 1.258,
        "etcd_write_stddev_s": 0.143,
        "etcd_write_error_count": 0.0,
    }


def test_writes_that_failed_are_counted() -> None:
    """Recorded on a machine with forty busy processes on two cores."""
    result = recorded("slow", 1)
    assert (result.verdict, result.problems) == (Verdict.PASS, ())
    assert result.metrics == {
        "etcd_writes_per_s": 74.0,
        "etcd_write_slowest_s": 18.1806,
        "etcd_write_stddev_s": 0.720456,
        "etcd_write_error_count": 4.0,
    }
    more = "FAIL: ERROR(context deadline exceeded (5)) -> 3\n"
    assert parsed(more + SLOW, 1).metrics["etcd_write_error_count"] == 3.0


def test_an_etcd_that_took_no_write_at_all_has_no_deviation() -> None:
    text = "FAIL: Throughput too low: 1 writes/s\nPASS: Slowest request took 0.000000s\n"
    result = parsed(f"{text}PASS: Stddev is NaNs\nFAIL\n", 1)
    assert result.verdict is Verdict.PASS
    assert result.metrics["etcd_writes_per_s"] == 0.0
    assert "etcd_write_stddev_s" not in result.metrics


def test_progress_in_the_same_lines_changes_nothing() -> None:
    """Before 3.6, etcdctl prints its progress bar on stdout."""
    bar = "\r 59 / 60 Booooooom !  98.33%"
    text = GOOD.replace("PASS: Th", f"{bar}PASS: Th").replace("\nPASS\n", f"\n{bar}PASS\n")
    assert parsed(text, 0) == parsed(GOOD, 0)


@pytest.mark.parametrize(
    ("text", "exit_code", "problem"),
    [
        (GOOD, None, "the exit code is not known"),
        (GOOD, 1, "exit code 1: etcdctl failed"),
        (SLOW, 0, "exit code 0: the output does not say PASS"),
        (GOOD, 137, "exit code 137: killed (SIGKILL)"),
        (GOOD[:-6], 0, "exit code 0: the output does not say PASS"),
        ("PASS\n", 0, "the output is missing or truncated: some `check perf` metrics are absent"),
        ("", 0, "the output is missing or truncated: some `check perf` metrics are absent"),
    ],
)
def test_i4_what_is_cut_or_contradicts_its_exit_code_is_unknown(text: str, exit_code: int | None, problem: str) -> None:
    result = parsed(text, exit_code)
    assert result.verdict is Verdict.UNKNOWN
    assert problem in result.problems


@pytest.mark.parametrize(
    ("name", "exit_code", "problem"),
    [
        ("taken", 3, 'exit code 3: keys already exist under its prefix: prefix "/stressor/r1/" has'),
        ("sigterm", 143, "exit code 143: terminated (SIGTERM)"),
    ],
)
def test_recorded_ends_that_are_no_measurement(name: str, exit_code: int, problem: str) -> None:
    result = recorded(name, exit_code)
    assert result.verdict is Verdict.UNKNOWN
    assert result.problems[0].startswith(problem)


def test_an_interrupt_looks_like_a_whole_minute() -> None:
    """Interrupted after 8 s with exit code 0. Only the driver's elapsed time shows it."""
    assert recorded("sigint", 0).verdict is Verdict.PASS
