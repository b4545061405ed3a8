"""The full drill on the lab: every backstop, a real Job, an API outage and the lifeline."""

import json

import pytest

from tests.e2e.harness import LabHarness

pytestmark = [pytest.mark.lab, pytest.mark.timeout(400)]

HOST_BACKSTOPS = frozenset({"dead-man", "deadline", "timer", "console", "late"})


def run_drill(bed: LabHarness) -> tuple[int, dict[tuple[str, str], dict[str, object]], str]:
    """Return the exit code, the results by host and method, and the output."""
    result = bed.stressor("drill", "--backstops", "-o", "json", timeout_s=240)
    document = json.loads(result.stdout)
    assert document["exit_code"] == result.returncode, result.stderr
    results = {(entry["host"], entry["what"]): entry for entry in document["rehearsals"]}
    return result.returncode, results, result.stdout


def list_drill_namespaces(bed: LabHarness) -> str:
    names = bed.kubectl("get", "namespaces", "-o", "name").split()
    return " ".join(name for name in names if name.startswith("namespace/stressor-d"))


def test_every_backstop_is_proven_and_a_real_job_is_killed(bed: LabHarness) -> None:
    code, results, output = run_drill(bed)
    assert code == 0, output
    for host in bed.inventory.hosts:
        names = {method for name, method in results if name == host.name}
        expected = HOST_BACKSTOPS | ({"job", "entry"} if host.name in bed.load_hosts else frozenset())
        assert names == expected, output
    assert all(entry["took_s"] is not None for entry in results.values()), output
    assert list_drill_namespaces(bed) == ""
    checked = bed.stressor("preflight", "--only", "drill", "-o", "json")
    levels = {entry["level"] for entry in json.loads(checked.stdout)["findings"]}
    assert levels == {"pass"}, checked.stdout


def test_i4_with_the_api_down_the_hosts_are_proven_and_the_job_is_unknown(bed: LabHarness) -> None:
    assert bed.stressor("lab", "break", "apiserver", "all").returncode == 0
    code, results, output = run_drill(bed)
    assert code == 6, output
    for (host, method), entry in results.items():
        unknown = method in ("job", "entry")
        assert entry["evidence"] == ("unknown" if unknown else "proven"), (host, method, entry)
        assert not unknown or str(entry["detail"]).startswith("not tested: API"), entry


def test_the_lifeline_is_dialled_without_the_api_and_a_cut_host_is_named(bed: LabHarness) -> None:
    assert bed.stressor("drill", "lifeline").returncode == 0
    assert bed.stressor("lab", "break", "cut", "node3").returncode == 0
    result = bed.stressor("drill", "lifeline", "-o", "json")
    document = json.loads(result.stdout)
    assert (result.returncode, document["verdict"]) == (4, "fail")
    assert {entry["host"] for entry in document["routes"] if entry["why"] is not None} == {"node3"}
