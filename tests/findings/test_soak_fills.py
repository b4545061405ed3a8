"""Leaks and rising pressure in a soak, from evidence with a known answer."""

from collections.abc import Callable
from dataclasses import replace

import pytest

from stressor.core.evidence import Fact, PhaseEvidence, Series, Window
from stressor.findings import judge, leaks, pressure
from stressor.model import Verdict
from tests.findings.phases import phase, series
from tests.findings.test_soak import NODES, failures, soaked

MIB = 2**20
Course = Callable[[float], float | None]
"""A value as a function of the elapsed share of the soak."""


def long(mib: Course = lambda _: 500.0, io: Course = lambda _: 0.0, hold_s: int = 1800) -> PhaseEvidence:
    """Build a healthy long soak, with the given API server memory and I/O pressure on n2."""

    def read(signal: str, source: str, value: Course) -> Series:
        found = {float(at): value((at - 30) / hold_s) for at in range(0, hold_s + 70, 2)}
        return replace(series(signal, source, found), period_s=2.0)

    def held(part: float) -> Fact:
        sizes = {(leaks.ETCD, "n1"): 90.0 * MIB, (leaks.API, "n2"): (mib(part) or 0.0) * MIB}
        return Fact(30 + part * hold_s, leaks.TOPIC, leaks.record(sizes))

    calm = ("apiserver_readyz_s", "etcd_wal_fsync_mean_s", *pressure.RESOURCES)
    found = [read(signal, node, lambda _: 0.01) for signal in calm for node in NODES]
    found += (read("apiserver_ready", node, lambda _: 1.0) for node in NODES)
    (own,) = soaked(held=Window(30.0, 30.0 + hold_s)).steps
    own = replace(own, facts=(*own.facts, *(held(at / 120) for at in range(120))))
    whole = phase("soak", [own], [*found, read("psi_io_some_ratio", "n2", io)])
    return replace(whole, after=Window(hold_s + 34.0, hold_s + 68.0))


def test_a_long_soak_in_which_nothing_grows_says_that_it_looked() -> None:
    result = judge(long())
    assert (result.verdict, len(result.findings)) == (Verdict.PASS, 0)
    assert result.limit.endswith("no leak, no rising pressure")
    figures = {one.name: [one.value, one.n] for one in result.figures}
    assert figures["etcd_resident_bytes"] == [90 * MIB, 120]
    assert figures["apiserver_resident_growth_ratio"] == [1.0, 120]


def test_memory_that_keeps_growing_under_its_garbage_is_a_leak() -> None:
    result = judge(long(lambda part: 500 + 600 * part + 400 * (round(part * 120) % 4)))
    assert (result.verdict, result.binds) == (Verdict.FAIL, "memory of the API server on n2")
    assert "grew steadily from 500 MiB to 1000 MiB" in failures(result)[0]


@pytest.mark.parametrize(
    ("mib", "notes"),
    [
        pytest.param(lambda part: 1500 - 1000 * 0.01**part, 0, id="a cache fills up"),
        pytest.param(lambda part: 500 if part < 0.8 else 1500, 0, id="one jump"),
        pytest.param(lambda part: 500 + 2000 * (part % 0.5), 0, id="released in between"),
        pytest.param(lambda part: 1000 + 400 * part, 1, id="a small share"),
        pytest.param(lambda part: 30 + 60 * part, 1, id="few bytes"),
    ],
)
def test_other_growth_is_no_leak(mib: Course, notes: int) -> None:
    result = judge(long(mib))
    assert (result.verdict, len(result.findings)) == (Verdict.PASS, notes)


def test_pressure_that_rises_from_none_is_not_stable() -> None:
    result = judge(long(io=lambda part: max(0.0, part - 0.5)))
    assert (result.verdict, result.binds) == (Verdict.FAIL, "waiting for I/O on n2")
    assert "33% of the time in the last third, and 0% in the first" in failures(result)[0]


@pytest.mark.parametrize(
    "io",
    [
        pytest.param(lambda part: 0.001 + 0.05 * part, id="large ratio of tiny values"),
        pytest.param(lambda part: 0.6 + 0.3 * part, id="high from the start"),
        pytest.param(lambda part: 0.9 if 0.9 < part < 0.95 else 0.0, id="a peak"),
        pytest.param(lambda part: 0.4 * (0 < part < 0.14 or 0.81 < part < 1), id="by chance"),
    ],
)
def test_other_pressure_passes(io: Course) -> None:
    assert judge(long(io=io)).verdict is Verdict.PASS


def test_a_short_soak_gives_no_alarm_and_says_why() -> None:
    result = judge(long(lambda part: 500 + 900 * part, lambda part: part, hold_s=300))
    assert (result.verdict, result.binds, "leak" in result.limit) == (Verdict.PASS, "", False)
    risen, short = result.findings
    assert risen.text.startswith("tasks on n2 waited for I/O")
    assert short.code == "soak-too-short"


def test_i4_what_nobody_read_is_said() -> None:
    result = judge(long(lambda part: 500 if part < 0.6 else None, lambda _: None))
    assert [(one.severity, one.code, "n2" in one.text) for one in result.findings] == [
        (Verdict.UNKNOWN, "memory-trend-unknown", True),
        (Verdict.UNKNOWN, "pressure-trend-unknown", True),
    ]
    assert "leak" not in result.limit
    assert "the API server on any host" in judge(long(lambda _: None)).findings[0].text
