"""Whether traffic between two nodes left their machine."""

from dataclasses import replace

import pytest

from stressor.measure.workloads.network.overlay import MachineIdentity, Throughput, evaluate_fabric

FAST = Throughput(13.4e9, 13.1e9, 13.6e9)
FIRST = MachineIdentity("n1", "boot-1", virtual=True)
SECOND = MachineIdentity("n2", "boot-2", virtual=True)


def test_throughput_above_line_rate_is_not_a_fabric_measurement() -> None:
    """13.4 Gbit/s on a 10 Gbit/s line means that both nodes are on one compute host."""
    result = evaluate_fabric(FIRST, SECOND, FAST, 10e9)
    assert (result.measured, result.evidence) == (False, ("13.4 Gbit/s exceeds the line rate of 10 Gbit/s",))
    assert "unknown" in evaluate_fabric(FIRST, SECOND, FAST, 25e9).evidence[0]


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
def test_fabric_is_measured_only_with_proof_of_separate_machines(
    mine: dict[str, object], theirs: dict[str, object], *, measured: bool
) -> None:
    first, second = replace(FIRST, **mine), replace(SECOND, **theirs)  # type: ignore[arg-type]
    result = evaluate_fabric(first, second, None, None)
    assert result.measured is measured
    assert result.evidence


def test_line_rate_overrides_inventory_hypervisors() -> None:
    first, second = replace(FIRST, hypervisor="a"), replace(SECOND, hypervisor="b")
    assert evaluate_fabric(first, second, FAST, None).measured
    assert not evaluate_fabric(first, second, FAST, 10e9).measured


def test_unknown_placement_names_machine_vendor() -> None:
    maker = "OpenStack Foundation OpenStack Nova"
    (evidence,) = evaluate_fabric(replace(FIRST, maker=maker), SECOND, None, None).evidence
    assert evidence == f"unknown: whether n1 ({maker}) and n2 are on one hypervisor"


def test_nova_names_compare_only_within_one_scope() -> None:
    """Nova's ids are hashed with the project, so ids from different projects are not comparable."""

    def build_machine(project: str, number: str, hypervisor: str = "") -> MachineIdentity:
        names = {f"project {project}": number, **({"cloud c": hypervisor} if hypervisor else {})}
        return replace(FIRST, boot_id=None, nova_hypervisors=names)

    assert evaluate_fabric(build_machine("a", "20916"), build_machine("a", "20916"), None, None).evidence == (
        "both are on hypervisor 20916, according to Nova (project a)",
    )
    assert (
        "unknown" in evaluate_fabric(build_machine("a", "20916"), build_machine("b", "77c1e"), None, None).evidence[0]
    )
    for project in ("a", "b"):
        apart = evaluate_fabric(
            build_machine("a", "20916", "kvm1"), build_machine(project, "77c1e", "kvm2"), None, None
        )
        assert (apart.measured, apart.evidence) == (
            True,
            ("on hypervisors kvm1 and kvm2, according to Nova (cloud c)",),
        )


def test_line_rate_overrides_nova() -> None:
    """A server may have been migrated since Nova was queried."""
    first, second = (
        replace(FIRST, nova_hypervisors={"cloud c": "kvm1"}),
        replace(SECOND, nova_hypervisors={"cloud c": "kvm2"}),
    )
    assert evaluate_fabric(first, second, None, 10e9).measured
    assert not evaluate_fabric(first, second, FAST, 10e9).measured
