"""The journals and the history of each release after the first open whole, and keep their answers and verdicts."""

import pytest

from tests.compat.cases import (
    FIFTH_COMMANDS,
    FOURTH_COMMANDS,
    SECOND_COMMANDS,
    SIXTH_COMMANDS,
    THIRD_COMMANDS,
    collect_batch_outputs,
)
from tests.compat.compare import assert_compatible
from tests.compat.workspace import FIFTH_RELEASE, FOURTH_RELEASE, SECOND_RELEASE, SIXTH_RELEASE, THIRD_RELEASE

pytestmark = pytest.mark.slow
COMMANDS = {
    SECOND_RELEASE: SECOND_COMMANDS,
    THIRD_RELEASE: THIRD_COMMANDS,
    FOURTH_RELEASE: FOURTH_COMMANDS,
    FIFTH_RELEASE: FIFTH_COMMANDS,
    SIXTH_RELEASE: SIXTH_COMMANDS,
}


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
