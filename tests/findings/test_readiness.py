"""API server readiness under load: flaps, restarts, timeouts and latencies."""

from dataclasses import replace

from stressor.core.evidence import Fact, PhaseEvidence, Series
from stressor.findings.readiness import STARTS_AFTER, STARTS_BEFORE, readiness, restarted
from stressor.model import Verdict
from tests.findings.phases import phase, series, step

SECONDS = [float(second) for second in range(90)]
GOOD = step(0, ["n1"])
"""Its load runs from 30 s to 50 s."""


def server(name: str, *bad_s: float, value: float | None = 0.0) -> Series:
    return series("apiserver_ready", name, {at: value if at in bad_s else 1.0 for at in SECONDS})


def loaded(*found: Series, facts: tuple[Fact, ...] = ()) -> PhaseEvidence:
    return phase("control_plane", [replace(GOOD, facts=facts)], found)


def test_six_seconds_without_readiness_are_found_at_each_server() -> None:
    gone_s = (40.0, 41.0, 42.0, 43.0, 44.0, 45.0)
    process = {"n1": "7 100", "n2": "8 100", "n3": "9 100"}
    facts = (Fact(30.0, STARTS_BEFORE, process), Fact(50.0, STARTS_AFTER, process))
    found = readiness(loaded(*(server(name, *gone_s) for name in process), facts=facts))
    assert found.verdict is Verdict.FAIL
    (told,) = found.findings
    assert told.severity is Verdict.FAIL
    assert told.code == "apiserver-not-ready"
    assert all(f"{name} for 6 s, starting at 40 s" in told.text for name in process)
    assert told.text.endswith("none was restarted")
    figures = {one.name: one.value for one in found.figures}
    assert figures == {"apiserver_flap_count": 3.0, "apiserver_longest_flap_s": 6.0}


def test_a_single_no_takes_no_server_out_of_service() -> None:
    found = readiness(loaded(server("n1", 40.0)))
    assert found.verdict is Verdict.PASS
    assert [one.severity for one in found.findings] == [Verdict.PASS]


def test_i4_a_flap_that_has_not_ended_has_no_length() -> None:
    found = readiness(loaded(server("n1", 35.0), server("n2", *SECONDS[45:])))
    assert {one.name: one.value for one in found.figures} == {
        "apiserver_flap_count": 2.0,
        "apiserver_longest_flap_s": None,
    }
    assert "n2 until the end, starting at 45 s" in found.findings[0].text


def test_what_happens_without_load_is_not_the_loads() -> None:
    assert readiness(loaded(server("n1", 10.0, 11.0, 12.0))).findings == ()
    (told,) = readiness(loaded(server("n1", 10.0, 40.0))).findings
    assert told.text.endswith("; also not ready before the load: n1")


def test_a_server_that_was_down_before_the_load_came_is_no_pass() -> None:
    found = readiness(loaded(server("n1", *SECONDS[20:70])))
    assert found.verdict is Verdict.UNKNOWN
    assert found.reasons == ("n1 was already not ready when the load started",)


def test_i4_silence_is_neither_ready_nor_a_flap() -> None:
    found = readiness(loaded(server("n1", 40.0, 41.0, 42.0, value=None)))
    assert [one.severity for one in found.findings] == [Verdict.UNKNOWN]
    assert found.verdict is Verdict.PASS, "most polls were answered"
    found = readiness(loaded(server("n1", *SECONDS[30:52], value=None)))
    assert found.verdict is Verdict.UNKNOWN
    assert found.reasons == ("apiserver_ready of n1: 0 of 20 readings",)


def test_i4_nobody_who_asked_is_no_pass() -> None:
    found = readiness(loaded())
    assert found.verdict is Verdict.UNKNOWN
    assert found.reasons
    assert {one.value for one in found.figures} == {None}


def test_a_server_that_is_another_process_was_restarted() -> None:
    before = Fact(30.0, STARTS_BEFORE, {"n1": "7 100", "n2": "8 100"})
    after = Fact(50.0, STARTS_AFTER, {"n1": "7 100", "n2": "9 4200"})
    assert restarted(loaded(facts=(before, after))) == frozenset({"n2"})
    assert restarted(loaded(facts=(before,))) is None


def test_latencies_are_those_of_the_slowest_server_beside_those_without_load() -> None:
    name = "apiserver_write_p50_s"
    slow = series(name, "n1", {at: 0.2 if 30 <= at <= 50 else 0.02 for at in SECONDS})
    quick = series(name, "n2", {at: 0.05 if 30 <= at <= 50 else 0.01 for at in SECONDS})
    found = {one.name: one for one in readiness(loaded(server("n1"), slow, quick)).figures}
    assert found[name].value == 0.2
    assert found[f"quiet_{name}"].value == 0.02
    assert "apiserver_read_p50_s" not in found


def test_what_clients_wait_for_under_load_is_told() -> None:
    both = [
        series(f"apiserver_{what}_p50_s", "n1", {at: p50_s if at >= 30 else 0.02 for at in SECONDS})
        for what, p50_s in (("read", 0.025), ("write", 0.1))
    ]
    (told,) = readiness(loaded(server("n1"), *both)).findings
    assert told.severity is Verdict.PASS
    assert told.text == ("slowest API server: read p50 25 ms (baseline 20 ms), write p50 100 ms (baseline 20 ms)")


def test_requests_that_were_refused_under_load_are_counted_over_all_servers() -> None:
    name = "apiserver_throttled_count"
    refused = {40.0: 5.0, 41.0: None, 45.0: 2.0, 80.0: 9.0}
    found = readiness(loaded(server("n1"), series(name, "n1", refused), series(name, "n2", refused)))
    (figure,) = (one for one in found.figures if one.name == name)
    assert (figure.value, figure.n, figure.expected) == (14.0, 4, 6)
    (told,) = found.findings
    assert (told.severity, found.verdict) == (Verdict.PASS, Verdict.PASS)
    assert told.code == "apiserver-throttled"
    assert "14 requests" in told.text
