"""The full drill on the lab: every backstop, a real Job, an API outage and the lifeline."""

import json

import pytest

from tests.lab.bed import LabHarness

pytestmark = [pytest.mark.lab, pytest.mark.timeout(400)]

OF_ANY_HOST = frozenset({"dead-man", "deadline", "timer", "console", "late"})


def drilled(bed: LabHarness) -> tuple[int, dict[tuple[str, str], dict[str, object]], str]:
    """Return the exit code, the results by host and method, and the output."""
    done = bed.stressor("drill", "abort", "--backstops", "-o", "json", timeout_s=240)
    document = json.loads(done.stdout)
    assert document["exit_code"] == done.returncode, done.stderr
    found = {(one["host"], one["what"]): one for one in document["rehearsals"]}
    return done.returncode, found, done.stdout


def drill_objects(bed: LabHarness) -> str:
    names = bed.kubectl("get", "namespaces", "-o", "name").split()
    return " ".join(name for name in names if name.startswith("namespace/stressor-d"))


def test_every_backstop_is_proven_and_a_real_job_is_killed(bed: LabHarness) -> None:
    code, found, said = drilled(bed)
    assert code == 0, said
    for host in bed.inventory.hosts:
        names = {what for name, what in found if name == host.name}
        wanted = OF_ANY_HOST | ({"job", "entry"} if host.name in bed.load_hosts else frozenset())
        assert names == wanted, said
    assert all(one["took_s"] is not None for one in found.values()), said
    assert drill_objects(bed) == ""
    checked = bed.stressor("preflight", "--only", "drill", "-o", "json")
    levels = {one["level"] for one in json.loads(checked.stdout)["findings"]}
    assert levels == {"pass"}, checked.stdout


def test_i4_with_the_api_down_the_hosts_are_proven_and_the_job_is_unknown(bed: LabHarness) -> None:
    assert bed.stressor("lab", "break", "apiserver", "all").returncode == 0
    code, found, said = drilled(bed)
    assert code == 6, said
    for (host, what), one in found.items():
        unknown = what in ("job", "entry")
        assert one["evidence"] == ("unknown" if unknown else "proven"), (host, what, one)
        assert not unknown or str(one["detail"]).startswith("not tested: API"), one


def test_the_lifeline_is_dialled_without_the_api_and_a_cut_host_is_named(bed: LabHarness) -> None:
    assert bed.stressor("drill", "lifeline").returncode == 0
    assert bed.stressor("lab", "break", "cut", "node3").returncode == 0
    done = bed.stressor("drill", "lifeline", "-o", "json")
    document = json.loads(done.stdout)
    assert (done.returncode, document["verdict"]) == (4, "fail")
    assert {one["host"] for one in document["routes"] if one["why"] is not None} == {"node3"}
