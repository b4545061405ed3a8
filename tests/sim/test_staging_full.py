"""The suite `staging-full`: which phases get their answer after each kind of trouble."""

import pytest

from stressor.base.errors import ExitCode
from stressor.base.model.outcomes import Verdict
from tests.support.staging_run import NO_FAULTS, SMALL, Faults, simulate_suite
from tests.support.suite_clusters import plan_command

pytestmark = [pytest.mark.slow, pytest.mark.timeout(300)]

SEARCHES = ("cpu", "memory", "api", "pods-held", "pod-starts", "network")
PASS, FAIL, UNKNOWN = Verdict.PASS, Verdict.FAIL, Verdict.UNKNOWN


def simulate(folder, faults=NO_FAULTS, phases="soak,cpu,density"):
    """Most tests need only one search."""
    return simulate_suite(SMALL, f"stressor run staging-full --phases {phases}", folder, faults)


def get_results(report):
    return {phase.phase: phase for phase in report.all_phases}


def get_verdicts(report):
    return {name: phase.verdict for name, phase in get_results(report).items()}


def list_started_phases(report):
    return list(dict.fromkeys(step.phase for step in report.steps))


def test_healthy_cluster_gets_every_safe_answer_within_38_minutes(tmp_path):
    report = simulate_suite(SMALL, "stressor run staging-full", tmp_path)
    assert get_verdicts(report) == dict.fromkeys(("soak", *SEARCHES, "cpu-placement", "density"), PASS)
    assert (report.exit_code, list_started_phases(report)[0]) == (ExitCode.PASS, "soak")
    assert [phase.name for phase in report.unmeasured] == ["disk"]
    assert report.last_s <= 36 * 60  # The rest is for preflight and cleanup.


def test_hold_has_the_probe_rate_of_the_searches(tmp_path):
    """At its full rate, the probe alone took the storage-bound lab's reads from 30 ms to 500 ms."""
    plan = plan_command(SMALL, "stressor run staging-full --phases soak,cpu", tmp_path)
    assert plan.get_probe_rate_per_s("soak") == plan.get_probe_rate_per_s("cpu") < plan.probe_rate_per_s


@pytest.mark.parametrize("failed", ["soak", "cpu"])
def test_phase_that_misses_its_objective_costs_no_other_answer(tmp_path, failed):
    def is_slow(run):
        return run.has_load(failed) and (failed == "cpu" or run.clock.now_s() % 10 == 0)

    report = simulate(tmp_path, Faults(is_slow=is_slow))
    assert get_verdicts(report) == {"soak": PASS, "cpu": PASS, "density": PASS} | {failed: FAIL}


def test_search_after_a_hold_that_reached_a_margin_starts_from_idle_values(tmp_path):
    idle_means_s = []

    def is_disk_slow(run):
        if run.has_load("cpu") and not idle_means_s:
            idle_means_s.extend(run.state.search.idle_values.get(("etcd_wal_fsync_mean_s", "cp1")))
        return run.has_load("soak")

    report = simulate(tmp_path, Faults(is_disk_slow=is_disk_slow))
    assert (report.stop, get_verdicts(report)) == (None, {"soak": FAIL, "cpu": PASS, "density": PASS})
    assert max(idle_means_s) < 2 * SMALL.fsync_mean_s


@pytest.mark.parametrize(
    ("phase", "from_s", "started"),
    [
        ("soak", 10, ["soak"]),
        ("soak", 100, ["soak"]),
        ("cpu", 5, ["soak", "cpu"]),
        ("cpu-placement", 5, ["soak", "cpu", "cpu-placement"]),
    ],
)
def test_no_load_starts_after_an_outage_although_the_cluster_recovers(tmp_path, phase, from_s, started):
    faults = Faults(is_down=lambda run: from_s < run.get_time_since_start_s(phase) < from_s + 15)
    report = simulate(tmp_path, faults, "soak,cpu,cpu-placement,density")
    assert list_started_phases(report) == started
    results = get_results(report)
    assert (results[phase].verdict, report.exit_code) == (FAIL, ExitCode.FAILED)
    assert results["density"].measured.startswith("skipped: no load starts after an outage")
    assert len(report.phases) == len({result.phase for result in report.phases})


def test_no_load_starts_after_a_failed_idle_check_although_the_cluster_recovers(tmp_path):
    report = simulate(tmp_path, Faults(is_slow=lambda run: run.state.capacity.is_checking_idle))
    assert (list_started_phases(report), report.exit_code) == (["soak"], ExitCode.FAILED)
    assert get_verdicts(report) == {"soak": PASS, "cpu": FAIL, "density": UNKNOWN}
    assert not any(phase.is_pending for phase in report.phases)


def test_i3_stop_is_final_and_keeps_the_finished_answers(tmp_path):
    faults = Faults(is_stop_due=lambda run: run.has_load("cpu-placement"))
    report = simulate(tmp_path, faults, "soak,cpu,cpu-placement,density")
    assert report.exit_code == ExitCode.INTERRUPTED
    assert [name for name, verdict in get_verdicts(report).items() if verdict is PASS] == ["soak", "cpu"]
    assert get_results(report)["cpu"].capacity.carried == SMALL.cores


def test_i3_stop_in_the_hold_is_final(tmp_path):
    report = simulate(tmp_path, Faults(is_stop_due=lambda run: run.has_load("soak")))
    assert (report.exit_code, list_started_phases(report)) == (ExitCode.INTERRUPTED, ["soak"])
    assert get_verdicts(report) == dict.fromkeys(("soak", "cpu", "density"), UNKNOWN)
