"""Writes to etcd: parameters, command line, and outputs recorded from etcdctl 3.6.16."""

import pytest

from stressor.base.model.outcomes import LoadResult, Verdict
from stressor.base.model.plans import ParamValue
from stressor.measure.workloads.control_plane import spec as control_plane_spec
from tests.support.param_errors import list_messages
from tests.support.paths import FIXTURE_DIR

FIXTURES = FIXTURE_DIR / "etcdctl"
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


def parse_fixture(name: str, exit_code: int | None) -> LoadResult:
    return parse_output((FIXTURES / f"{name}.txt").read_text(), exit_code)


def parse_output(text: str, exit_code: int | None) -> LoadResult:
    return control_plane_spec.parse_result(text, exit_code, 60.0, "n1")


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
def test_invalid_parameters_are_reported(params: dict[str, ParamValue], text: str) -> None:
    assert list_messages(control_plane_spec.validate_params(params)) == (text,)


def test_valid_parameters_have_no_errors() -> None:
    assert control_plane_spec.validate_params(control_plane_spec.DEFAULTS) == ()
    assert control_plane_spec.build_command({"load": "xl"}, 60.0) == ("etcdctl", "check", "perf", "--load=xl")
    assert control_plane_spec.get_requirements({}).on_host


def test_slow_etcd_still_gives_valid_load_result() -> None:
    """The limits are evaluated later, by the phase analysis."""
    result = parse_output(SLOW, 1)
    assert (result.verdict, result.problems) == (Verdict.PASS, ())
    assert result.metrics == {
        "etcd_writes_per_s": 105.0,
        "etcd_write_slowest_s": 1.258,
        "etcd_write_stddev_s": 0.143,
        "etcd_write_error_count": 0.0,
    }


def test_writes_that_failed_are_counted() -> None:
    """Recorded on a machine with forty busy processes on two cores."""
    result = parse_fixture("slow", 1)
    assert (result.verdict, result.problems) == (Verdict.PASS, ())
    assert result.metrics == {
        "etcd_writes_per_s": 74.0,
        "etcd_write_slowest_s": 18.1806,
        "etcd_write_stddev_s": 0.720456,
        "etcd_write_error_count": 4.0,
    }
    more = "FAIL: ERROR(context deadline exceeded (5)) -> 3\n"
    assert parse_output(more + SLOW, 1).metrics["etcd_write_error_count"] == 3.0


def test_no_successful_write_gives_no_deviation() -> None:
    text = "FAIL: Throughput too low: 1 writes/s\nPASS: Slowest request took 0.000000s\n"
    result = parse_output(f"{text}PASS: Stddev is NaNs\nFAIL\n", 1)
    assert result.verdict is Verdict.PASS
    assert result.metrics["etcd_writes_per_s"] == 0.0
    assert "etcd_write_stddev_s" not in result.metrics


def test_progress_in_the_same_lines_changes_nothing() -> None:
    """Before 3.6, etcdctl prints its progress bar on stdout."""
    bar = "\r 59 / 60 Booooooom !  98.33%"
    text = GOOD.replace("PASS: Th", f"{bar}PASS: Th").replace("\nPASS\n", f"\n{bar}PASS\n")
    assert parse_output(text, 0) == parse_output(GOOD, 0)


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
def test_i4_truncated_or_contradictory_output_is_unknown(text: str, exit_code: int | None, problem: str) -> None:
    result = parse_output(text, exit_code)
    assert result.verdict is Verdict.UNKNOWN
    assert problem in result.problems


@pytest.mark.parametrize(
    ("name", "exit_code", "problem"),
    [
        ("taken", 3, 'exit code 3: keys already exist under its prefix: prefix "/stressor/r1/" has'),
        ("sigterm", 143, "exit code 143: terminated (SIGTERM)"),
    ],
)
def test_existing_keys_or_sigterm_give_unknown(name: str, exit_code: int, problem: str) -> None:
    result = parse_fixture(name, exit_code)
    assert result.verdict is Verdict.UNKNOWN
    assert result.problems[0].startswith(problem)


def test_interrupted_output_parses_as_pass() -> None:
    """Interrupted after 8 s with exit code 0. Only the driver's elapsed time shows it."""
    assert parse_fixture("sigint", 0).verdict is Verdict.PASS
