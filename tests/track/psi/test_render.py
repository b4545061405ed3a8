"""What `stressor psi` prints."""

import json

import pytest

from stressor.base.common.text import WIDTH
from stressor.track.psi.cardinality import NodeCgroups, PsiCost, estimate_node_cgroups
from stressor.track.psi.render import (
    SeriesCounts,
    format_size,
    get_status_exit_code,
    render_estimate_json,
    render_estimate_text,
    render_status_json,
    render_status_text,
)
from stressor.track.psi.status import ENABLE_COMMAND, NodePsiStatus, PsiCheck, PsiState

REPORT = SeriesCounts(pods=500, containers=3)


def render_flat(counts: SeriesCounts, churned: int | None = None) -> str:
    """Render the estimate on one line, so that wrapping cannot split a sentence."""
    return " ".join(render_estimate_text(counts, PsiCost(counts.series, churned)).split())


def test_estimate_says_that_9000_series_cannot_explain_1_3_gb() -> None:
    output = render_flat(REPORT)
    assert "series 9,000 = 500 pods x 3 cgroups x 6 metrics" in output
    assert "9,000 series cannot explain 1.3 GB: they use at most 72 MB, 18 times less." in output
    assert "every node reboots. Its pods are recreated with all their other series" in output
    assert "153,500 such series would explain 1.3 GB." in output


def test_all_three_estimates_are_there_with_formula_and_source() -> None:
    output = render_flat(REPORT, 150_000)
    assert "steady 27 MB to 72 MB = 9,000 series x 3 to 8 kB (Robust Perception" in output
    assert "peak 1.27 GB = (9,000 + 150,000 churned series) x 8 kB (prometheus#4553)" in output
    assert "observed about 1.3 GB = 9,000 series x 144 kB (kubernetes#136642" in output
    assert "With 150,000 of them, 28 MB are still unexplained." in output
    assert "200,000 of them explain it." in render_flat(REPORT, 200_000)


def test_i4_unknown_churn_is_not_zero() -> None:
    output = render_flat(REPORT)
    assert "peak at least 72 MB = (9,000 + churned series) x 8 kB" in output
    document = json.loads(render_estimate_json(REPORT, PsiCost(9_000)))
    assert document["churned_series"] is None
    assert [estimate["most_bytes"] for estimate in document["estimates"]] == [72_000_000, None, 1_300_000_000]


def test_counted_and_estimated_nodes_are_distinguished() -> None:
    hostile = "w\x1b[2J"
    nodes = (NodeCgroups("w-1", 40, 20), estimate_node_cgroups(hostile, 2, 3, "it hangs"))
    text = render_estimate_text(SeriesCounts(nodes=nodes), PsiCost(SeriesCounts(nodes=nodes).series))
    output = " ".join(text.split())
    assert "series 306 = 51 cgroups x 6 metrics counted by the kubelets of 1 of 2 nodes" in output
    assert "w\\x1b[2J: 11 cgroups, estimated from pods: it hangs" in output
    assert "144 of them are not for containers and can be dropped by relabeling" in output
    assert "\x1b" not in text
    assert max(map(len, text.splitlines())) <= WIDTH


def test_thousands_of_silent_kubelets_take_a_few_lines() -> None:
    alike = [estimate_node_cgroups(f"w-{index}", 1, 1, "not allowed") for index in range(5_000)]
    distinct = [estimate_node_cgroups(f"x-{index}", 1, 1, f"x-{index} hangs") for index in range(10)]
    output = render_flat(SeriesCounts(nodes=(*alike, *distinct)))
    assert "w-0, w-1, w-2 and 4,997 more: 35,000 cgroups, estimated from pods: not allowed" in output
    assert "x-1: 7 cgroups, estimated from pods: x-1 hangs 8 more nodes were estimated" in output
    assert "x-2" not in output


def test_a_cluster_without_nodes_costs_nothing_and_explains_nothing() -> None:
    output = render_flat(SeriesCounts())
    assert "series 0 =" in output
    assert "cannot explain" not in output


@pytest.mark.parametrize(
    ("size_bytes", "text"),
    [(None, "?"), (0, "0 kB"), (999_400, "999 kB"), (999_600_000, "1 GB"), (1_272_000_000, "1.27 GB")],
)
def test_sizes_have_three_digits(size_bytes: int | None, text: str) -> None:
    assert format_size(size_bytes) == text


def build_statuses(*states: PsiState) -> tuple[NodePsiStatus, ...]:
    fact = PsiCheck("files", PsiState.NO, "\x1b[2J " + "long words " * 9, "boot with psi=1")
    return tuple(NodePsiStatus(f"w-{index}\x1b[2J", state, (fact,)) for index, state in enumerate(states))


@pytest.mark.parametrize(
    ("states", "code", "verdict"),
    [
        ((PsiState.YES, PsiState.YES), 0, "pass"),
        ((PsiState.YES, PsiState.UNKNOWN), 6, "unknown"),
        ((PsiState.UNKNOWN, PsiState.NO, PsiState.YES), 7, "fail"),
        ((), 6, "unknown"),
    ],
)
def test_no_beats_unknown_beats_yes(states: tuple[PsiState, ...], code: int, verdict: str) -> None:
    document = json.loads(render_status_json(build_statuses(*states)))
    assert (get_status_exit_code(build_statuses(*states)), document["exit_code"]) == (code, code)
    assert document["verdict"] == verdict
    assert verdict.upper() in render_status_text(build_statuses(*states))


def test_next_command_depends_on_what_is_missing() -> None:
    def get_next_command(state: PsiState, fix: str) -> object:
        node = NodePsiStatus("w-1", state, (PsiCheck("boot", state, "", fix),))
        return json.loads(render_status_json((node,)))["next_command"]

    assert get_next_command(PsiState.YES, "") == "stressor psi estimate"
    assert get_next_command(PsiState.NO, f"boot with psi=1: {ENABLE_COMMAND}") == "stressor psi enable --help"
    assert get_next_command(PsiState.NO, "boot with cgroup v2") == "stressor psi status"


def test_node_status_shows_the_fix_and_is_escaped() -> None:
    text = render_status_text(build_statuses(PsiState.YES, PsiState.NO))
    assert "1 of 2 nodes" in text
    assert "-> boot with psi=1" in text
    assert "\x1b" not in text
    assert max(map(len, text.splitlines())) <= WIDTH
