"""The table of results marks a target as met only on complete evidence, also for experiments that have not run."""

import json
from dataclasses import replace

import pytest

from scripts.pages import generate, regression, results
from scripts.pages.benchmarks import list_abort_rows
from scripts.pages.summary import Case, Job, Row, Status, build_row, is_in_manual, render_table

PLANTED = {"truth": 1.0, "cause": "the disk", "is_exact": False, "found": None}
SEARCH = {**PLANTED, "found": 0.9, "component": "the disk on a", "ended_by": "saturated", "bad_full_holds": 0}
NEAR = {"commit": "a", "before": {"highest_per_s": 100}, "search": {"carried": 150}, "after": {"highest_per_s": 300}}
FAR = {**NEAR, "search": {"carried": 129}}
ANSWER = {"kind": "api_distributed", "judged": "writes", "hold_s": 120}
ANSWERS = dict.fromkeys(("cpu", "memory", "api", "pods-held", "pod-starts", "network"), ANSWER)
UNFINISHED = {"commit": "a", "steal_ratio": 0.01, "last_command": "run"}
PASSED = {**UNFINISHED, "exit_code": 0, "minutes": 17.9, "answers": ANSWERS, "stops": 0, "is_cleaned_up": True}
STOLEN = {**PASSED, "exit_code": 99, "steal_ratio": 0.11}
TWO_PODS_A_SECOND = {**PASSED, "answers": {"pod-starts": {"carried": 2.0, "ended_by": "saturated"}}}
CAPPED_POD_STARTS = {**PASSED, "answers": {"pod-starts": {"carried": 2.0, "ended_by": "ceiling"}}}
HALF_A_POD_A_SECOND = {**PASSED, "answers": {"pod-starts": {"carried": 0.5}}}
API_RATE = "API rate against vegeta's"
SLOW_FSYNC = {"severity": "fail", "code": "fsync-p99-above-limit"}
RESTART = {"severity": "fail", "code": "apiserver-restarted"}
NO_QUORUM = {"flavour": "kubeadm", "by": "recover", "quorum_s": None}

BAD_VALUES = {
    "Healthy clusters that ever exit 8": ("noisier", "failed", 6),
    "Healthy nights that exit 0": ("noisier", "passed_nights", 7500),
    "Starts 3% slower each night, confirmed before they double": ("lab", "creep", 89),
    "Doubled API latency, confirmed within five nights": ("lab", "latency_100", 89),
    "The same, after one slow early night": ("lab", "latency_100_after_slow_night", 89),
    "Starts 20% slower, confirmed": ("quiet", "starts_20", 89),
    "Starts 50% slower, confirmed": ("lab", "starts_50", 89),
    "40% more allocation, confirmed": ("noisier", "allocation_40", 89),
    "Analysis of a night after 900 others": ("cpu_s", 2.1),
    "Abort with 44 pods on each worker": ("stage", 0, "gone_s", 2.1),
    "Last proof to RESULT line": ("verdict_s", [[2.1, 9]]),
    "Quorum with all members suspended": ("quorum_s", [16]),
    "Stops while Kubernetes is down": ("cases", 0, "problem", "load survived"),
    "Planted writes/s": ("found", 1),
    "Planted pods/s": ("found", 1),
    "Planted pod addresses": ("found", 1),
    "Planted IOPS": ("found", 1),
    "Pod starts against a plain script": ("attempts", -1, "before", 100),
    API_RATE: ("attempts", [FAR, FAR]),
    "Simulated searches": ("rows", 0, "gates", 1),
    "CPU that a run adds": ("added_ratio", 1.01),
    "CPU of `stressor run`": ("run_ratio", 0.51),
    "Quick start": ("attempts", [UNFINISHED]),
    "Quick start on slow, shared storage": ("attempts", [UNFINISHED]),
    "Reported API latency": ("conditions", "idle", "probe", "p99_ms", 1000),
    "Paced API load from pods": ("growth", 0, "offered_per_s", 1),
    "Saturating API load from pods": ("rounds", [{"pods": 89, "monitored": 100, "alone": 100}]),
    "Load beside the etcd leader": ("runs", "idle", 0, "low", 1.1),
    "Runs on a healthy lab": ("smoke", "exit_codes", [99]),
    "The suite staging-full": ("verdict", "CANNOT TELL"),
    "A soak of two hours": ("attempts", -1, "exit_code", 7),
    "Faults during a soak": ("control", "verdict", "fail"),
    "A cluster in use": ("commands", []),
    "Slower pod starts": ("delayed", 1, "regressions", {}),
    "Healthy etcd members called wedged": ("runs", 0, "accused", ["n1"]),
    "Quorum after a disk overload": ("recoveries", [NO_QUORUM | {"loss": "incident-003"}]),
    "Quorum with all members down": ("recoveries", [NO_QUORUM | {"loss": "every etcd dead, units stopped"}]),
    **{case.title: ("is_recovered", False) for case in generate.CASES if case.experiment == "lost-data"},
    "Restore from a snapshot": ("ratio", 1.51),
    "Time to copy 1 GiB, against plain ssh": ("large", "copies", 0, "time_s", 1000),
    "Memory to copy 1 GiB, against 100 MiB": ("large", "copies", 0, "memory_mib", 1000),
    "Access profiles": ("bastion", 0, "exit_code", 3),
    "Fault simulation": ("mutants", "a new bug", None),
    "CPU to report a day, against an hour": ("reports", 0, "day", "cpu_s", 1000),
    "Memory to report a day, against an hour": ("reports", 0, "day", "memory_bytes", 2**40),
    "Its pod start rates": ("attempts", [TWO_PODS_A_SECOND, HALF_A_POD_A_SECOND]),
    "A service as the limit": ("component", "CPU pressure"),
    "A service that fails": ("exit_codes", [0] * 9 + [99]),
    "Leftovers of pods": ("failures", []),
    "An hour of churn": ("exit_code", 7),
    "Quick start on 1.37": ("exit_code", 6),
    "One night on 1.37": ("profiles", []),
    "Stops with the API frozen on 1.37": ("verified_hosts", []),
    "A policy that restarts the load": ("has_load", True),
    "Recovery on etcd 3.7": ("mixed_versions", "are_api_servers_kept", False),
    "No internet, five keys": ("is_image_kept", False),
    "Slowest `--help`": ("median_s", "run", 10),
    "Preflight": ("times_s", [10.1]),
    "Growth in 30 minutes": ("sixths", -1, "memory_bytes", 2**30),
}
"""By title: the keys that lead to a recorded value, and then a replacement that must miss the target."""


def make_attempts(*attempts):
    return [{"attempts": attempts}]


def make_second_attempt(**changes):
    return make_attempts(PASSED, PASSED | changes)


def make_suite(*gaps, took_s=2280):
    return [{"took_s": took_s, "verdict": "NOT READY" if gaps else "READY", "gaps": list(gaps)}]


def make_transcript(*last_exit_codes):
    steps = [("preflight", 3), ("run smoke", 0), ("run capacity", 0), ("nightly", 3)]
    steps += [("nightly", code) for code in last_exit_codes]
    return {"commands": [{"command": command, "exit_code": code, "took_s": 60.0} for command, code in steps]}


@pytest.mark.parametrize(
    ("title", "figures", "status"),
    [
        ("Planted pods/s", [], Status.NOT_MEASURED),
        ("Planted pods/s", [SEARCH], Status.MET),
        ("Planted pods/s", [PLANTED], Status.MISSED),
        ("Planted pods/s", [{**SEARCH, "found": 1.06}], Status.MISSED),
        ("Planted pods/s", [{**SEARCH, "found": 0.74}], Status.MISSED),
        ("Planted pods/s", [{**SEARCH, "ended_by": "ceiling"}], Status.MISSED),
        ("Planted pods/s", [{**SEARCH, "component": "CPU pressure"}], Status.MISSED),
        ("Planted pod addresses", [{**SEARCH, "is_exact": True}], Status.MISSED),
        (API_RATE, make_attempts(NEAR, FAR, NEAR), Status.MET),
        (API_RATE, make_attempts(NEAR, FAR), Status.UNDECIDED),
        (API_RATE, make_attempts(UNFINISHED, FAR, NEAR, NEAR), Status.MISSED),
        ("Runs on a healthy lab", [{"soak": {"exit_codes": [0, 6]}}], Status.MET),
        ("Runs on a healthy lab", [{"soak": {"exit_codes": [0, 7]}}], Status.MISSED),
        ("Runs on a healthy lab", [{"disk": {"exit_codes": [7]}}], Status.MISSED),
        ("Runs on a healthy lab", [{"disk": {"exit_codes": [7], "causes": [SLOW_FSYNC]}}], Status.UNDECIDED),
        ("Runs on a healthy lab", [{"disk": {"exit_codes": [7], "causes": [SLOW_FSYNC, RESTART]}}], Status.MISSED),
        ("The suite staging-full", make_suite(), Status.MET),
        ("The suite staging-full", make_suite(took_s=2281), Status.MISSED),
        ("The suite staging-full", make_suite("hold"), Status.MISSED),
        ("Fault simulation", [{"seeds": 1000, "mutants": {"a": "seed 0"}}], Status.UNDECIDED),
        ("Quick start", make_attempts(UNFINISHED, PASSED, STOLEN, STOLEN, PASSED), Status.MET),
        ("Quick start", make_attempts(PASSED, STOLEN, STOLEN, STOLEN, PASSED), Status.MISSED),
        ("Quick start", make_attempts(PASSED, UNFINISHED, PASSED), Status.MISSED),
        ("Quick start", make_second_attempt(commit="b"), Status.UNDECIDED),
        ("Quick start", make_second_attempt(minutes=18.1), Status.MISSED),
        ("Quick start", make_second_attempt(task_pages={"soak.md": {"exit_code": 2}}), Status.MISSED),
        ("Quick start", make_second_attempt(stops=1), Status.MISSED),
        ("Quick start", make_second_attempt(is_cleaned_up=False), Status.MISSED),
        ("Quick start", make_second_attempt(answers={**ANSWERS, "api": {**ANSWER, "kind": "api"}}), Status.MISSED),
        ("Quick start", make_second_attempt(answers={**ANSWERS, "cpu": {**ANSWER, "judged": "reads"}}), Status.MISSED),
        ("Quick start", make_second_attempt(answers={**ANSWERS, "cpu": {**ANSWER, "hold_s": 60}}), Status.MISSED),
        ("Quick start", make_second_attempt(answers={"cpu": ANSWER}), Status.MISSED),
        ("Its pod start rates", make_attempts(TWO_PODS_A_SECOND, TWO_PODS_A_SECOND), Status.MET),
        ("Its pod start rates", make_attempts(TWO_PODS_A_SECOND, CAPPED_POD_STARTS), Status.UNDECIDED),
        ("Its pod start rates", make_attempts(HALF_A_POD_A_SECOND, HALF_A_POD_A_SECOND), Status.UNDECIDED),
        ("Its pod start rates", make_attempts(HALF_A_POD_A_SECOND, CAPPED_POD_STARTS), Status.MISSED),
        ("A cluster in use", [make_transcript(0, 0)], Status.MET),
        ("A cluster in use", [make_transcript(0, 6)], Status.MISSED),
        ("A cluster in use", [make_transcript(0, 3)], Status.MISSED),
    ],
)
def test_recorded_result_decides_the_status(title, figures, status, tmp_path, monkeypatch):
    monkeypatch.setattr(results, "FOLDER", tmp_path)
    (case,) = [case for case in generate.CASES if case.title == title]
    for recorded in figures:
        name = case.evidence or case.experiment
        (tmp_path / f"{name}.json").write_text(json.dumps({"machine": "2 cores", "figures": recorded}))
    assert build_row(case).status is status


CASES_WITH_TARGET = [
    case
    for case in generate.CASES
    if case.target and case not in regression.CASES and results.load_results(case.evidence or case.experiment)
]
"""test_regression_page.py has the bad values of the experiment `regression`. Without a result, no target is met."""


@pytest.mark.parametrize("case", CASES_WITH_TARGET, ids=lambda case: case.title)
def test_every_target_is_missed_by_a_bad_value(case):
    *keys, last_key, value = BAD_VALUES[case.title]
    data = parent = results.load_results(case.evidence or case.experiment)[0]["figures"]
    for key in keys:
        parent = parent[key]
    parent[last_key] = value
    assert case.evaluate(data)[1] is False


@pytest.mark.parametrize("status", [Status.MISSED, Status.UNDECIDED, Status.NOT_MEASURED])
def test_detail_whose_target_is_not_met_is_in_the_manual(status):
    met = Row("scan", "Scan", Job.STOP, "1 s", "2 s", Status.MET, "AMD EPYC", is_detail=True)
    assert not is_in_manual(met)
    assert is_in_manual(replace(met, status=status))


def test_each_result_appears_once():
    text = "".join(text for _, text in generate.render_result_pages())
    for case in generate.CASES:
        assert text.count(f"| {case.title} (`{case.experiment}`) |") == 1


def test_row_shows_only_the_attempts_of_the_last_wheel(tmp_path, monkeypatch):
    monkeypatch.setattr(results, "FOLDER", tmp_path)
    result = {"machine": "2 cores", "figures": {"attempts": [FAR, NEAR | {"commit": "b"}]}}
    (tmp_path / "api-rate.json").write_text(json.dumps(result))
    (row,) = [build_row(case) for case in generate.CASES if case.title == API_RATE]
    assert row.result == "75%"


def test_benchmark_without_results_meets_no_target():
    rows = list(list_abort_rows({"sizes": {}, "scenarios": {}}))
    assert {row.status for row in rows} == {Status.UNDECIDED, Status.NO_TARGET}


@pytest.mark.parametrize(
    ("machine", "cpu"),
    [("2 cores (AMD EPYC)", "EPYC"), ("2 cores (x86_64)", "?"), ("8 cores (AMD EPYC)", "8 cores (AMD EPYC)")],
)
def test_row_names_its_command_and_its_machine(machine, cpu, tmp_path, monkeypatch):
    monkeypatch.setattr(results, "FOLDER", tmp_path)
    (tmp_path / "scan.json").write_text(json.dumps({"machine": f"{machine}, 24 GiB", "figures": {}}))
    row = build_row(Case("scan", "Scan", Job.STOP, "2 s", lambda _: ("3 s", False)))
    assert list(render_table([row]))[2:] == [f"| Scan (`scan`) | 3 s | **MISSED**: 2 s | {cpu} |"]


def test_page_without_markers_is_an_error(tmp_path, monkeypatch):
    monkeypatch.setattr(generate, "PAGE", tmp_path / "page.md")
    generate.PAGE.write_text("no markers\n")
    with pytest.raises(ValueError, match="no markers for the section readiness"):
        list(generate.render_result_pages())
