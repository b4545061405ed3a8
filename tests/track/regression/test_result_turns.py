"""Series that take turns, as the three busiest nodes of a `topk` query do."""

import random
from pathlib import Path

import pytest

from tests.support.result_files import FIRST_NIGHT_S, build_response, evaluate, make_values, write_json

NIGHTS = 30


def write_busiest_nodes(folder: Path, nodes: int, slow_nights: int, seed: int, newest_count: int = 3) -> Path:
    """Write the CPU of each night's three busiest nodes, beside a steady metric. All nodes use 50% more at the end."""
    rng = random.Random(seed)
    samples: dict[int, list] = {}
    for night in range(NIGHTS):
        level = 150 if night >= NIGHTS - slow_nights else 100
        usage = sorted(((level * rng.gauss(1, 0.05), node) for node in range(nodes)), reverse=True)
        for value, node in usage[: newest_count if night == NIGHTS - 1 else 3]:
            samples.setdefault(node, []).append([FIRST_NIGHT_S + 86400 * night, str(value)])
    response = build_response(make_values(50, nights=NIGHTS), __name__="steady")
    for node, values in samples.items():
        response["data"]["result"].append({"metric": {"__name__": "cpu", "node": f"n{node}"}, "values": values})
    write_json(folder / "query.json", response)
    return folder / "query.json"


@pytest.mark.parametrize("seed", range(8))
def test_i12_regression_of_all_busiest_nodes_does_not_pass(tmp_path: Path, seed: int) -> None:
    path = write_busiest_nodes(tmp_path, nodes=12, slow_nights=2, seed=seed)
    result = evaluate(path)
    assert result["exit_code"] == 8 or "with --label node, cpu regresses" in result["reasons"]
    assert evaluate(path, "--label", "node")["regressions"] == {"cpu": "2026-05-29"}


@pytest.mark.parametrize("nodes", [4, 6, 12])
@pytest.mark.parametrize("seed", range(3))
def test_healthy_busiest_nodes_pass(tmp_path: Path, nodes: int, seed: int) -> None:
    assert evaluate(write_busiest_nodes(tmp_path, nodes, slow_nights=0, seed=seed))["exit_code"] == 0


@pytest.mark.parametrize("newest_count", [0, 2])
def test_i4_newest_run_with_fewer_nodes_is_unknown(tmp_path: Path, newest_count: int) -> None:
    result = evaluate(write_busiest_nodes(tmp_path, nodes=4, slow_nights=0, seed=0, newest_count=newest_count))
    assert result["exit_code"] == 6
    assert "not measured in the latest run" in result["reasons"]


def test_nodes_without_a_baseline_name_the_option_that_joins_them(tmp_path: Path) -> None:
    path = write_busiest_nodes(tmp_path, nodes=30, slow_nights=0, seed=0)
    assert "To join series that take turns, pass --label node" in evaluate(path, "--metric", "cpu")["reasons"]
    assert evaluate(path, "--metric", "cpu", "--label", "node")["exit_code"] == 0
