"""The runs of 0.2.0, 0.3.0 and 0.4.0 keep their answers and verdicts, and their searches stay within their limits."""

import json

import pytest

from tests.compat.cases import (
    FIFTH_COMMANDS,
    FOURTH_COMMANDS,
    THIRD_COMMANDS,
    collect_batch_outputs,
    collect_search_limits,
)
from tests.compat.compare import assert_compatible
from tests.compat.test_second_release import ADDED_PERMISSIONS, list_permissions
from tests.compat.workspace import FIFTH_RELEASE, FOURTH_RELEASE, THIRD_RELEASE

pytestmark = pytest.mark.slow
COMMANDS = {THIRD_RELEASE: THIRD_COMMANDS, FOURTH_RELEASE: FOURTH_COMMANDS, FIFTH_RELEASE: FIFTH_COMMANDS}


@pytest.fixture(params=COMMANDS, ids=lambda path: path.name)
def release(request):
    return request.param


def test_stored_files_give_the_released_keys_and_values(workspace, release):
    for name, output in collect_batch_outputs(workspace, COMMANDS[release]):
        assert_compatible(name, output, release)
        if name.startswith("report-"):
            assert (output["unknown_kinds"], output["cut"]) == ([], False), name


@pytest.mark.parametrize("release", [THIRD_RELEASE], ids=lambda path: path.name)
def test_stored_capacity_run_shows_the_released_answers(workspace):
    """`assert_compatible` takes these amounts for messages, and would accept any number in them."""
    cpu, memory, api, *_ = workspace.run_json("report", "r3b7762")["headline"]["capacities"]

    assert (cpu["verdict"], memory["verdict"], api["verdict"]) == ("pass", "pass", "unknown")
    assert cpu["amount"] == "0.503 cores"
    assert memory["amount"] == "1.17 GiB"
    assert api["amount"] == "no answer"


@pytest.mark.parametrize("release", [FOURTH_RELEASE], ids=lambda path: path.name)
def test_stored_quick_start_shows_the_released_answers(workspace):
    amounts = [answer["amount"] for answer in workspace.run_json("report", "r7fe15f")["headline"]["capacities"]]

    released = ("0.733 cores", "2.34 GiB", "182 requests/s", "88 pods", "0.6 pods/s", "14 Gbit/s", "not measured")
    for amount, expected in zip(amounts, released, strict=True):
        assert expected in amount


def test_searches_stay_within_the_released_deadlines_and_ceilings(workspace, release):
    released = json.loads((release / "expected" / "search-limits.json").read_text())

    current = collect_search_limits(workspace)

    for name, limits in released.items():
        for key, limit in limits.items():
            assert current[name][key] <= limit, f"{name}: {key}"


def test_released_role_has_every_permission_that_a_run_needs(workspace):
    granted = list_permissions((workspace.path / "rbac-run.yaml").read_text())

    needed = list_permissions(workspace.run("manifests", "rbac", "--profile", "run").stdout)

    assert needed
    assert needed - granted <= ADDED_PERMISSIONS
