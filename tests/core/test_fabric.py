"""Whether traffic between two nodes left their machine."""

from dataclasses import replace

import pytest

from stressor.core.fabric import Machine, judge
from stressor.core.overlay import Throughput

FAST = Throughput(13.4e9, 13.1e9, 13.6e9)
ONE = Machine("n1", "boot-1", virtual=True)
TWO = Machine("n2", "boot-2", virtual=True)


def test_field_report_003_a_line_is_not_faster_than_itself() -> None:
    """13.4 Gbit/s on a 10 Gbit/s line means that both nodes are on one compute host."""
    found = judge(ONE, TWO, FAST, 10e9)
    assert (found.measured, found.evidence) == (
        False,
        ("13.4 Gbit/s exceeds the line rate of 10 Gbit/s",),
    )
    assert "unknown" in judge(ONE, TWO, FAST, 25e9).evidence[0]


@pytest.mark.parametrize(
    ("mine", "theirs", "measured"),
    [
        ({}, {}, False),
        ({"boot_id": "boot-2", "hypervisor": "a"}, {"hypervisor": "b"}, False),
        ({"hypervisor": "a"}, {"hypervisor": "a"}, False),
        ({"hypervisor": "a"}, {"hypervisor": "b"}, True),
        ({"hypervisor": "a"}, {}, False),
        ({"host_id": "x"}, {"host_id": "x"}, False),
        ({"host_id": "x"}, {"host_id": "y"}, True),
        ({"host_id": "x", "hypervisor": "a"}, {"host_id": "x", "hypervisor": "b"}, False),
        ({"nova_hypervisors": {"project a": "x"}}, {"nova_hypervisors": {"project a": "x"}}, False),
        ({"nova_hypervisors": {"project a": "x"}}, {"nova_hypervisors": {"project a": "y"}}, True),
        ({"nova_hypervisors": {"project a": "x"}}, {"nova_hypervisors": {"project b": "y"}}, False),
        ({"nova_hypervisors": {"project a": "x"}}, {}, False),
        ({"nova_hypervisors": {"cloud c": "x"}, "hypervisor": "a"}, {"nova_hypervisors": {"cloud c": "x"}}, False),
        ({"virtual": False}, {"virtual": False}, True),
        ({"virtual": False}, {"virtual": True}, False),
        ({"virtual": True}, {"virtual": False}, False),
        ({"virtual": False}, {"virtual": None}, False),
        ({"virtual": False, "boot_id": None}, {"virtual": False}, False),
    ],
)
def test_only_what_is_known_to_have_left_the_machine_was_measured(
    mine: dict[str, object], theirs: dict[str, object], *, measured: bool
) -> None:
    one, two = replace(ONE, **mine), replace(TWO, **theirs)  # type: ignore[arg-type]
    found = judge(one, two, None, None)
    assert found.measured is measured
    assert found.evidence


def test_physics_beats_every_name() -> None:
    one, two = replace(ONE, hypervisor="a"), replace(TWO, hypervisor="b")
    assert judge(one, two, FAST, None).measured
    assert not judge(one, two, FAST, 10e9).measured


def test_the_makers_of_the_machines_are_named_where_nothing_else_is_known() -> None:
    maker = "OpenStack Foundation OpenStack Nova"
    (said,) = judge(replace(ONE, maker=maker), TWO, None, None).evidence
    assert said == f"unknown: whether n1 ({maker}) and n2 are on one hypervisor"


def test_novas_names_compare_within_a_project_or_by_an_administrator() -> None:
    """Nova's ids are hashed with the project, so ids from different projects are not comparable."""

    def on(project: str, number: str, hypervisor: str = "") -> Machine:
        seats = {f"project {project}": number, **({"cloud c": hypervisor} if hypervisor else {})}
        return replace(ONE, boot_id=None, seats=seats)

    assert judge(on("a", "20916"), on("a", "20916"), None, None).evidence == (
        "both are on hypervisor 20916, according to Nova (project a)",
    )
    assert "unknown" in judge(on("a", "20916"), on("b", "77c1e"), None, None).evidence[0]
    for project in ("a", "b"):
        apart = judge(on("a", "20916", "kvm1"), on(project, "77c1e", "kvm2"), None, None)
        assert (apart.measured, apart.evidence) == (
            True,
            ("on hypervisors kvm1 and kvm2, according to Nova (cloud c)",),
        )


def test_a_line_that_was_too_fast_beats_nova() -> None:
    """A server may have been migrated since Nova was queried."""
    one, two = replace(ONE, seats={"cloud c": "kvm1"}), replace(TWO, seats={"cloud c": "kvm2"})
    assert judge(one, two, None, 10e9).measured
    assert not judge(one, two, FAST, 10e9).measured
