"""The suite `staging-full` and its follow-up run: which phases get their answer after each kind of trouble."""

from dataclasses import replace

import pytest

from stressor.base.errors import ExitCode
from stressor.base.model.outcomes import Verdict
from tests.support.staging_run import NO_FAULTS, Faults, simulate_suite
from tests.support.suite_clusters import LARGE, fit_command

pytestmark = [pytest.mark.slow, pytest.mark.timeout(300)]

SMALL = replace(
    LARGE, workers=2, cores=2, memory_mib=4096, available_mib=3200, server_limit_per_s=800.0, has_shared_storage=True
)
SEARCHES = ("cpu", "memory", "api", "pods-held", "pod-starts", "network")
PASS, FAIL, UNKNOWN = Verdict.PASS, Verdict.FAIL, Verdict.UNKNOWN


def simulate(folder, faults=NO_FAULTS, phases="cpu,memory,soak,density"):
    """Most tests need only two searches."""
    return simulate_suite(SMALL, f"stressor run staging-full --phases {phases}", folder, faults)


def get_results(report):
    return {phase.phase: phase for phase in report.all_phases}


def get_verdicts(report):
    return {name: phase.verdict for name, phase in get_results(report).items()}


def list_started_phases(*reports):
    return list(dict.fromkeys(step.phase for report in reports for step in report.steps))


def test_healthy_cluster_gets_every_safe_answer_within_50_minutes(tmp_path):
    first, second = simulate_suite(SMALL, "stressor run staging-full", tmp_path)
    assert get_verdicts(second) == dict.fromkeys((*SEARCHES, "cpu-placement", "soak", "density"), PASS)
    assert (second.exit_code, second.continued.run) == (ExitCode.PASS, first.run)
    assert [phase.name for phase in second.unmeasured] == ["disk"]
    assert list_started_phases(second) == ["soak", "density"]
    assert first.last_s + second.last_s <= 47 * 60  # The rest is for preflight and cleanup.

    results = get_results(second)
    assert [stage.share for stage in results["soak"].stages] == ["25%", "50%", "75%"]
    half = second.steps[1].params
    assert half["held_pods"] == results["pods-held"].capacity.carried // 2
    assert half["api_per_s"] == results["api"].capacity.carried // 2
    assert half["bytes"] == f"{int(results['memory'].capacity.carried) // 2**21}MiB"


def test_stages_have_the_probe_rate_of_the_searches_that_they_stand_on(tmp_path):
    """At its full rate, the probe alone took the storage-bound lab's reads from 30 ms to 500 ms."""
    command = "stressor run staging-full --phases cpu,memory,soak"
    first, _ = simulate_suite(SMALL, command, tmp_path)
    searches, stages = (fit_command(SMALL, command, tmp_path, earlier)[0].plan for earlier in (None, first))
    assert stages.get_probe_rate_per_s("soak") == searches.get_probe_rate_per_s("cpu") < stages.probe_rate_per_s


def test_failed_search_is_left_out_of_the_soak_and_costs_no_other_answer(tmp_path):
    _, second = simulate(tmp_path, Faults(is_slow=lambda run: run.has_load("cpu")))
    assert get_verdicts(second) == {"cpu": FAIL, "memory": PASS, "soak": PASS, "density": PASS}
    assert "it failed" in second.steps[0].params["no_cpu"]
    assert "no_memory" not in second.steps[0].params


def test_soak_is_left_out_if_no_search_has_an_answer(tmp_path):
    _, second = simulate(tmp_path, Faults(is_slow=lambda run: run.has_load("cpu")), "cpu,soak,density")
    assert get_verdicts(second) == {"cpu": FAIL, "density": PASS}
    assert [phase.name for phase in second.unmeasured] == ["soak"]


def test_burst_follows_a_failed_stage(tmp_path):
    _, second = simulate(tmp_path, Faults(is_slow=lambda run: run.has_load("soak", "50%")))
    assert get_verdicts(second) == {"cpu": PASS, "memory": PASS, "soak": FAIL, "density": PASS}
    assert [step.params.get("stage") for step in second.steps] == ["25%", "50%", None]


@pytest.mark.parametrize(
    ("phase", "from_s", "started"),
    [
        ("cpu", 5, ["cpu"]),
        ("cpu-placement", 5, ["cpu", "memory", "cpu-placement"]),
        ("soak", 60, ["cpu", "memory", "cpu-placement", "soak"]),
    ],
)
def test_no_load_starts_after_an_outage_although_the_cluster_recovers(tmp_path, phase, from_s, started):
    faults = Faults(is_down=lambda run: from_s < run.get_time_since_start_s(phase) < from_s + 15)
    reports = simulate(tmp_path, faults, "cpu,memory,cpu-placement,soak,density")
    assert list_started_phases(*reports) == started
    results = get_results(reports[-1])
    assert (results[phase].verdict, reports[-1].exit_code) == (FAIL, ExitCode.FAILED)
    assert results["density"].measured.startswith("skipped: no load starts after an outage")
    assert len(reports[-1].phases) == len({result.phase for result in reports[-1].phases})


def test_no_load_starts_after_a_failed_idle_check_although_the_cluster_recovers(tmp_path):
    (report,) = simulate(tmp_path, Faults(is_slow=lambda run: not run.state.verdicts))
    assert (report.steps, report.exit_code) == ((), ExitCode.FAILED)
    assert get_verdicts(report) == {"cpu": FAIL, "memory": UNKNOWN, "soak": UNKNOWN, "density": UNKNOWN}
    assert not any(phase.is_pending for phase in report.phases)


def test_no_follow_up_starts_after_the_last_idle_check_has_failed(tmp_path):
    faults = Faults(is_slow=lambda run: run.state.capacity.is_checking_idle and run.state.started)
    (report,) = simulate(tmp_path, faults, "cpu,soak,density")
    assert get_results(report)["soak"].measured.startswith("skipped: no load starts after a failed idle check")


def test_i3_stop_in_the_first_run_is_final_and_keeps_the_finished_answers(tmp_path):
    faults = Faults(is_stop_due=lambda run: run.has_load("cpu-placement"))
    (report,) = simulate(tmp_path, faults, "cpu,memory,cpu-placement,soak,density")
    assert report.exit_code == ExitCode.INTERRUPTED
    assert [name for name, verdict in get_verdicts(report).items() if verdict is PASS] == ["cpu", "memory"]
    assert get_results(report)["cpu"].capacity.carried == SMALL.cores


def test_i3_stop_in_the_soak_is_final_and_keeps_the_finished_answers(tmp_path):
    _, second = simulate(tmp_path, Faults(is_stop_due=lambda run: run.has_load("soak", "50%")))
    assert (second.exit_code, list_started_phases(second)) == (ExitCode.INTERRUPTED, ["soak"])
    assert get_verdicts(second) == {"cpu": PASS, "memory": PASS, "soak": UNKNOWN, "density": UNKNOWN}
    assert get_results(second)["soak"].stages[0].verdict is PASS
