"""What `stressor psi` prints."""

import json

import pytest

from stressor.core.psi_cost import Cost, Reported, reckoned
from stressor.core.psi_status import ENABLE, Fact, Says, Status
from stressor.report.lines import WIDTH
from stressor.report.psi import (
    Counts,
    estimate_json,
    estimate_text,
    size,
    status_code,
    status_json,
    status_text,
)

REPORT = Counts(pods=500, containers=3)


def words(counts: Counts, churned: int | None = None) -> str:
    """Render the estimate on one line, so that wrapping cannot split a sentence."""
    return " ".join(estimate_text(counts, Cost(counts.series, churned)).split())


def test_nine_thousand_series_cannot_explain_what_was_observed_and_why() -> None:
    said = words(REPORT)
    assert "series 9,000 = 500 pods x 3 cgroups x 6 metrics" in said
    assert "9,000 series cannot explain 1.3 GB: they use at most 72 MB, 18 times less." in said
    assert "every node reboots. Its pods are recreated with all their other series" in said
    assert "153,500 such series would explain 1.3 GB." in said


def test_all_three_estimates_are_there_with_formula_and_source() -> None:
    said = words(REPORT, 150_000)
    assert "steady 27 MB to 72 MB = 9,000 series x 3 to 8 kB (Robust Perception" in said
    assert "peak 1.27 GB = (9,000 + 150,000 churned series) x 8 kB (prometheus#4553)" in said
    assert "observed about 1.3 GB = 9,000 series x 144 kB (kubernetes#136642" in said
    assert "With 150,000 of them, 28 MB are still unexplained." in said
    assert "200,000 of them explain it." in words(REPORT, 200_000)


def test_i4_a_churn_that_nobody_knows_is_no_zero() -> None:
    said = words(REPORT)
    assert "peak at least 72 MB = (9,000 + churned series) x 8 kB" in said
    document = json.loads(estimate_json(REPORT, Cost(9_000)))
    assert document["churned_series"] is None
    assert [one["most_bytes"] for one in document["estimates"]] == [72_000_000, None, 1_300_000_000]


def test_what_was_counted_is_told_from_what_was_reckoned() -> None:
    hostile = "w\x1b[2J"
    nodes = (Reported("w-1", 40, 20), reckoned(hostile, 2, 3, "it hangs"))
    text = estimate_text(Counts(nodes=nodes), Cost(Counts(nodes=nodes).series))
    said = " ".join(text.split())
    assert "series 306 = 51 cgroups x 6 metrics counted by the kubelets of 1 of 2 nodes" in said
    assert "w\\x1b[2J: 11 cgroups, estimated from pods: it hangs" in said
    assert "144 of them are not for containers and can be dropped by relabeling" in said
    assert "\x1b" not in text
    assert max(map(len, text.splitlines())) <= WIDTH


def test_thousands_of_silent_kubelets_take_a_few_lines() -> None:
    alike = [reckoned(f"w-{at}", 1, 1, "not allowed") for at in range(5_000)]
    own = [reckoned(f"x-{at}", 1, 1, f"x-{at} hangs") for at in range(10)]
    said = words(Counts(nodes=(*alike, *own)))
    assert "w-0, w-1, w-2 and 4,997 more: 35,000 cgroups, estimated from pods: not allowed" in said
    assert "x-1: 7 cgroups, estimated from pods: x-1 hangs 8 more nodes were estimated" in said
    assert "x-2" not in said


def test_a_cluster_without_nodes_costs_nothing_and_explains_nothing() -> None:
    said = words(Counts())
    assert "series 0 =" in said
    assert "cannot explain" not in said


@pytest.mark.parametrize(
    ("size_bytes", "text"),
    [
        (None, "?"),
        (0, "0 kB"),
        (999_400, "999 kB"),
        (999_600_000, "1 GB"),
        (1_272_000_000, "1.27 GB"),
    ],
)
def test_sizes_have_three_digits(size_bytes: int | None, text: str) -> None:
    assert size(size_bytes) == text


def nodes(*says: Says) -> tuple[Status, ...]:
    fact = Fact("files", Says.NO, "\x1b[2J " + "long words " * 9, "boot with psi=1")
    return tuple(Status(f"w-{at}\x1b[2J", one, (fact,)) for at, one in enumerate(says))


@pytest.mark.parametrize(
    ("states", "code", "verdict"),
    [
        ((Says.YES, Says.YES), 0, "pass"),
        ((Says.YES, Says.UNKNOWN), 6, "unknown"),
        ((Says.UNKNOWN, Says.NO, Says.YES), 7, "fail"),
        ((), 6, "unknown"),
    ],
)
def test_false_beats_unknown_beats_true(says: tuple[Says, ...], code: int, verdict: str) -> None:
    document = json.loads(status_json(nodes(*says)))
    assert (status_code(nodes(*says)), document["exit_code"]) == (code, code)
    assert document["verdict"] == verdict
    assert verdict.upper() in status_text(nodes(*says))


def test_the_next_command_is_one_that_helps() -> None:
    def following(says: Says, fix: str) -> object:
        node = Status("w-1", says, (Fact("boot", says, "", fix),))
        return json.loads(status_json((node,)))["next_command"]

    assert following(Says.YES, "") == "stressor psi estimate"
    assert following(Says.NO, f"boot with psi=1: {ENABLE}") == "stressor psi enable --help"
    assert following(Says.NO, "boot with cgroup v2") == "stressor psi status"


def test_a_node_is_shown_with_what_to_do() -> None:
    text = status_text(nodes(Says.YES, Says.NO))
    assert "1 of 2 nodes" in text
    assert "-> boot with psi=1" in text
    assert "\x1b" not in text
    assert max(map(len, text.splitlines())) <= WIDTH
