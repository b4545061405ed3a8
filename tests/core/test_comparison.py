"""Comparing the measurements and versions of two runs."""

from dataclasses import replace

import pytest

from stressor.core.comparison import Change, Difference, Upgrade, compare, upgrades
from stressor.core.findings import Measurement
from stressor.core.past import NOT_MEASURED, PastFigure, PastPhase, PastRun, Version, unit_of
from stressor.model import Verdict

Span = tuple[float | None, float | None, float | None]
"""A value and its interval."""


def _run(*figures: PastFigure, doubt: str = "", phase: str = "disk") -> PastRun:
    phases = (PastPhase(phase, "disk", Verdict.PASS, "", doubt, figures),)
    return PastRun("r", "lab", "nightly", 1.0, Verdict.PASS, 0, phases=phases)


def _figure(span: Span, host: str = "node1") -> PastFigure:
    value, low, high = span
    return PastFigure(Measurement("fsync_p99_s", value, f"fio on {host}", None, None, low, high), "fio on *")


def _only(before: PastRun, after: PastRun) -> Difference:
    (found,) = compare(before, after)
    return found


@pytest.mark.parametrize(
    ("old", "new", "change"),
    [
        ((10.0, 9.0, 11.0), (12.0, 11.5, 13.0), Change.PROVEN),
        ((12.0, 11.5, 13.0), (10.0, 9.0, 11.0), Change.PROVEN),
        ((10.0, 9.0, 11.0), (12.0, 11.0, 13.0), Change.NONE),
        ((10.0, 5.0, 20.0), (12.0, 11.0, 13.0), Change.NONE),
        ((10.0, None, None), (10.0, None, None), Change.NONE),
        ((10.0, None, None), (10.1, None, None), Change.UNPROVEN),
        ((10.0, 9.0, 11.0), (12.0, None, None), Change.UNPROVEN),
        ((10.0, 9.0, 11.0), (10.5, None, None), Change.NONE),
        ((10.0, 10.0, None), (10.5, 10.5, 11.0), Change.UNPROVEN),
        ((10.0, 9.0, 11.0), (None, None, None), Change.UNKNOWN),
        ((None, None, None), (None, None, None), Change.UNKNOWN),
    ],
)
def test_a_difference_below_precision_is_none(old: Span, new: Span, change: Change) -> None:
    assert _only(_run(_figure(old)), _run(_figure(new))).change is change


def test_i4_what_one_run_did_not_measure_is_unknown_with_the_reason() -> None:
    measured = _run(_figure((10.0, 9.0, 11.0)))
    for other, why in (
        (_run(), NOT_MEASURED),
        (_run(phase="cpu"), "no such phase"),
        (_run(doubt="no load was held"), "no load was held"),
        (_run(_figure((20.0, 19.0, 21.0)), doubt="etcd's leader moved"), "etcd's leader moved"),
        (_run(_figure((None, None, None))), NOT_MEASURED),
    ):
        for found, side in (
            (_only(measured, other), "after"),
            (_only(other, measured), "before"),
        ):
            assert (found.change, found.ratio) == (Change.UNKNOWN, None)
            assert getattr(found, side).invalid_reason == why


def test_the_ratio_is_by_what_part_the_second_value_is_larger() -> None:
    def ratio(old: float, new: float) -> float | None:
        return _only(_run(_figure((old, old, old))), _run(_figure((new, new, new)))).ratio

    assert ratio(10.0, 15.0) == 0.5
    assert ratio(10.0, 5.0) == -0.5
    assert ratio(-10.0, -5.0) == 0.5
    assert ratio(0.0, 5.0) is None
    assert ratio(1e-300, 1e300) is None


def test_hosts_are_told_apart_only_where_a_run_has_several() -> None:
    span = (1.0, 1.0, 1.0)
    one, other = _run(_figure(span)), _run(_figure(span, "node2"))
    assert [(d.source, d.change) for d in compare(one, other)] == [("fio on *", Change.NONE)]
    both = _run(_figure(span), _figure(span, "node2"))
    assert [(d.source, d.change) for d in compare(other, both)] == [
        ("fio on node2", Change.NONE),
        ("fio on node1", Change.UNKNOWN),
    ]


@pytest.mark.parametrize(
    ("name", "unit"),
    [
        ("fsync_p99_s", "s"),
        ("fsyncs_per_s", "1/s"),
        ("sync_bytes_per_s", "B/s"),
        ("at 1 GiB: available_before_bytes", "B"),
        ("evictions_count", ""),
        ("apiserver_readyz_ratio", ""),
    ],
)
def test_a_name_ends_in_its_unit(name: str, unit: str) -> None:
    assert unit_of(name) == unit


def test_what_ran_in_another_version_is_told_with_its_nodes() -> None:
    def ran(version: str, **kubelets: str) -> PastRun:
        versions = tuple(Version(node, "kubelet", one) for node, one in kubelets.items())
        kernel = Version("n1", "kernel", "6.1")
        return replace(_run(), version=version, versions=(*versions, kernel))

    old, new = ran("0.1", n1="v1.33", n2="v1.33", n3="v1.33"), ran("0.2", n1="v1.34", n2="v1.34")
    assert upgrades(old, new) == (
        Upgrade("stressor", "0.1", "0.2", ()),
        Upgrade("kubelet", "v1.33", "v1.34", ("n1", "n2")),
    )
    assert upgrades(old, replace(_run(), version="")) == ()
