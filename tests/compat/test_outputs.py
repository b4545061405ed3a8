"""Released files give the keys and values that the released program printed for them."""

import json
from collections import Counter

import pytest

from tests.compat import cases
from tests.compat.compare import assert_compatible

pytestmark = pytest.mark.slow


@pytest.mark.parametrize("name", cases.COMMANDS)
def test_json_output_keeps_released_keys_and_values(workspace, name):
    assert_compatible(name, workspace.run_json(*cases.COMMANDS[name].split()))


@pytest.mark.parametrize("name", cases.METRICS_PROFILES)
def test_metrics_profiles_send_the_same_queries(workspace, name):
    output = cases.query_metrics_profile(workspace, name)
    assert_compatible(f"metrics-{name}", output)
    assert all(query["figures"] or query["infos"] for query in output["queries"])


@pytest.mark.parametrize(
    ("run", "verdict", "exit_code"),
    [("rc4e96a", "pass", 0), ("rac4853", "fail", 99), ("sf2f285", "unknown", None)],
    ids=["passed", "breached", "killed"],
)
def test_report_reads_every_record_of_a_journal(workspace, run, verdict, exit_code):
    lines = (workspace.state / "runs" / run / "journal.jsonl").read_text().splitlines()
    records = [json.loads(line) for line in lines[1:]]
    samples = [item["data"]["sample"] for item in records if item["kind"] == "event.SampleTaken"]

    report = workspace.run_json("report", run)

    assert (report["verdict"], report["exit_code"]) == (verdict, exit_code)
    assert (report["unknown_kinds"], report["cut"]) == ([], False)
    counts = {(item["signal"], item["source"]): item["count"] for item in report["signals"]}
    assert counts == Counter((sample["signal"], sample["source"]) for sample in samples)


def test_import_into_released_history_keeps_its_runs_and_plan_digest(workspace):
    """A different digest would make every run after an upgrade look like a change of plan."""
    assert workspace.run("history", "import", "rf4c44a", "rc4e96a").returncode == 0
    history = workspace.run_json("history", "list")
    assert [run["run"] for run in history["runs"]] == ["rc4e96a", "rd59bf8", "rd4803b", "rf4c44a"]
    assert_compatible("history-list", history)
