"""cpu load: parameters, command line, and outputs recorded from stress-ng 0.15.06."""

import pytest

from stressor.base.model.outcomes import Verdict
from stressor.base.model.plans import ParamValue
from stressor.measure.workloads.base import cpu_stress
from tests.support.param_errors import list_messages
from tests.support.paths import FIXTURE_DIR

FIXTURES = FIXTURE_DIR / "stress_ng"


def read_fixture(name: str) -> str:
    return (FIXTURES / f"{name}.txt").read_text()


@pytest.mark.parametrize(
    ("params", "text"),
    [
        ({"workers": -5}, "`workers` must be 1 to 1024: -5"),
        ({"workers": 0}, "`workers` must be 1 to 1024: 0"),
        ({"workers": 2000}, "`workers` must be 1 to 1024: 2000"),
        ({"workers": True}, "`workers` is not a whole number: True"),
        ({"workers": "2"}, "`workers` is not a whole number: '2'"),
        ({"load": 50}, "`load` is not a percentage: 50; write it like 40%"),
        ({"load": "0%"}, "`load` must be 1% to 100%: '0%'"),
        ({"load": "101%"}, "`load` must be 1% to 100%: '101%'"),
        ({"wrokers": 1}, "unknown parameter `wrokers` (did you mean `workers`?)"),
        (
            {"xyz": 1},
            "unknown parameter `xyz` (known: `workers`, `load`, `cpu`, `smooth`, `request_level`, `max_request`)",
        ),
    ],
)
def test_invalid_parameters_are_reported(params: dict[str, ParamValue], text: str) -> None:
    assert list_messages(cpu_stress.validate_params(params)) == (text,)


def test_valid_parameters_have_no_errors() -> None:
    assert cpu_stress.validate_params({}) == ()
    assert cpu_stress.validate_params({"workers": 1024, "load": "100%"}) == ()
    assert cpu_stress.validate_params(cpu_stress.DEFAULTS) == ()


def test_workers_must_divide_equally_among_nodes() -> None:
    assert cpu_stress.divide_workers({"workers": 6, "load": "30%"}, 3) == {"workers": 2}
    with pytest.raises(ValueError, match="`workers`: 7 cannot be divided equally among 3 nodes: use 9"):
        cpu_stress.divide_workers({"workers": 7}, 3)


def test_all_errors_are_reported_together() -> None:
    assert len(cpu_stress.validate_params({"workers": 0, "load": 1, "x": 1})) == 3


def test_command_has_workers_load_and_timeout() -> None:
    *shell, script = cpu_stress.build_command({"workers": 3, "load": "40%"}, 12.0)[:4]
    assert shell == ["busybox", "sh", "-c"]
    assert "$$" not in script, "Kubernetes would rewrite it"
    assert " ".join(cpu_stress.build_command({"workers": 3, "load": "40%"}, 12.0)[4:]) == (
        "pace_cpu 3 120 12 5 stress-ng --cpu 3 --timeout 12s --cache-level 1 --keep-name --no-oom-adjust "
        "--temp-path /stressor --metrics-brief"
    )


def test_full_load_has_no_pacer() -> None:
    assert cpu_stress.build_command({"workers": 3}, 12.0)[:3] == ("stress-ng", "--cpu", "3")


@pytest.mark.parametrize(
    ("params", "limit_mib"), [({"workers": 8}, 256), ({"workers": 192}, 1778), ({"workers": 192, "smooth": True}, 285)]
)
def test_memory_limit_grows_with_many_workers(params: dict[str, ParamValue], limit_mib: int) -> None:
    assert cpu_stress.get_requirements(params).memory_limit_bytes == limit_mib * 2**20


def test_a_timeout_is_never_zero_which_means_forever() -> None:
    assert "1s" in cpu_stress.build_command({}, 0.2)
    assert "0s" not in cpu_stress.build_command({}, 0.0)


def test_no_worker_is_throttled_by_its_limit() -> None:
    assert cpu_stress.get_requirements({"workers": 3}).cpu_limit_cores == 3.0


def test_a_normal_end_passes() -> None:
    result = cpu_stress.parse_result(read_fixture("normal"), 0, 2.0, "w-1")
    assert (result.node, result.verdict, result.problems) == ("w-1", Verdict.PASS, ())
    assert result.metrics == {
        "cpu_bogo_ops_count": 887.0,
        "cpu_bogo_ops_per_s": 437.02,
        "wall_s": 2.03,
        "cpu_time_s": 0.55,
    }


def test_a_terminated_run_that_says_success_is_unknown() -> None:
    text = read_fixture("sigterm")
    assert "successful run completed" in text
    result = cpu_stress.parse_result(text, 0, 10.0, "w-1")
    assert result.verdict is Verdict.UNKNOWN
    assert result.problems == ("ended early: ran 2.0 s of 10.0 s",)
    assert result.metrics["wall_s"] == 2.0


def test_a_killed_run_is_unknown() -> None:
    result = cpu_stress.parse_result(read_fixture("sigkill"), 137, 5.0, "w-1")
    assert (result.verdict, result.metrics) == (Verdict.UNKNOWN, {})
    assert result.problems[0] == "exit code 137: killed (SIGKILL)"
    assert "missing or truncated" in result.problems[1]


def test_a_refused_option_is_unknown() -> None:
    result = cpu_stress.parse_result(read_fixture("bad"), 1, 5.0, "w-1")
    assert result.verdict is Verdict.UNKNOWN
    assert "rejected its options" in result.problems[0]


def test_no_work_with_exit_zero_is_unknown() -> None:
    text = read_fixture("normal").replace("cpu                 887", "cpu                   0")
    result = cpu_stress.parse_result(text, 0, 2.0, "w-1")
    assert result.verdict is Verdict.UNKNOWN
    assert result.problems == ("no work was done (possibly OOM-killed)",)


def test_a_failed_stressor_fails() -> None:
    assert cpu_stress.parse_result(read_fixture("normal"), 2, 2.0, "w-1").verdict is Verdict.FAIL


def test_an_unknown_exit_code_is_unknown() -> None:
    result = cpu_stress.parse_result(read_fixture("normal"), None, 2.0, "w-1")
    assert result.verdict is Verdict.UNKNOWN
    assert result.problems == ("the exit code is not known",)


def test_an_empty_log_with_exit_zero_is_unknown() -> None:
    assert cpu_stress.parse_result("", 0, 2.0, "w-1").verdict is Verdict.UNKNOWN


def test_metrics_of_other_stressor_are_ignored() -> None:
    text = read_fixture("normal").replace("] cpu ", "] vm  ")
    assert cpu_stress.parse_result(text, 0, 2.0, "w-1").metrics == {}


def test_truncated_metrics_line_gives_no_metrics() -> None:
    text = read_fixture("normal")
    cut = text[: text.index("887") + 20]
    assert cpu_stress.parse_result(cut, 0, 2.0, "w-1").metrics == {}
