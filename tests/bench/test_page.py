"""The benchmark page and the README show the recorded results."""

import json
import re
from statistics import median

import pytest

from bench.abort import results
from bench.abort.judge import PLAIN_SSH, compute_worst_ms
from bench.abort.roster import CLIENTS
from bench.abort.speed_targets import Comparison, SpeedRow
from bench.section import replace_section
from scripts.pages.benchmarks import list_abort_rows


@pytest.fixture
def document():
    return json.loads(results.PATH.read_text())


def read_cpus(document):
    return {row.title: row.cpu for row in list_abort_rows(document)}


def read_seconds_at_200_hosts(document, row):
    (comparison,) = [entry for entry in document["speed"][row]["comparisons"] if entry["case"] == "200 hosts"]
    return median(comparison["measured_ms"]) / 1000, median(comparison["baseline_ms"]) / 1000


def test_the_readme_quotes_the_recorded_results(document):
    readme = " ".join((results.ROOT / "README.md").read_text().split())
    no_fork = document["scenarios"]["cannot_fork"]["clients"]["stressor, armed, paramiko"]
    assert f"guards stop the load in {compute_worst_ms(no_fork, 'emptied'):.0f} ms" in readme
    armed_s, warm_ssh_s = read_seconds_at_200_hosts(document, "armed")
    assert f"200 hosts in {armed_s:.1f} s, and ssh over open connections in {warm_ssh_s:.1f} s" in readme
    cold_s, cold_ssh_s = read_seconds_at_200_hosts(document, "cold")
    assert f"needs {cold_s:.0f} s for 200 hosts, twice as long" in readme
    assert round(cold_s / cold_ssh_s) == 2


def test_each_result_records_its_commit_and_date(document):
    stamps = [client["made"] for size in document["sizes"].values() for client in size.values()]
    stamps += [scenario["made"] for scenario in document["scenarios"].values()]
    assert stamps
    assert all(stamp["revision"] and stamp["at"].endswith("Z") for stamp in stamps)
    assert document["machine"]["cores"]


def test_client_that_missed_hosts_is_shown_as_failed(document):
    for trial in document["sizes"]["200"]["clush"]["trials"]:
        trial["emptied"]["missing"] = 1
    (row,) = [row for row in list_abort_rows(document) if row.title.startswith("Other tools")]
    assert re.search(r"clush[^;]*: failed", row.result)


def test_a_section_replaces_only_the_text_between_its_markers():
    text = "before\n<!-- bench: abort -->\nold\n<!-- /bench: abort -->\nafter\n"
    written = replace_section(text, "abort", "new\n")
    assert written == "before\n<!-- bench: abort -->\n\nnew\n\n<!-- /bench: abort -->\nafter\n"
    assert replace_section("no markers", "abort", "new\n") is None


def test_the_abort_latency_is_quoted_as_recorded():
    record = json.loads((results.ROOT / "docs/evidence/abort-latency.json").read_text())
    median_s = record["figures"]["median_s"]
    assert f"{median_s:.1f} s from a breach" in (results.ROOT / "README.md").read_text()


def test_column_from_another_machine_names_its_own_commit_and_cpu(document, tmp_path, monkeypatch):
    path = tmp_path / "results.json"
    path.write_text(json.dumps(document))
    monkeypatch.setattr(results, "describe_machine", lambda: {"cpu": "Other", "programs": {"ssh": "10"}})
    monkeypatch.setattr(results, "_read_revision", lambda: "abc1234")
    (client,) = [client for client in CLIENTS if client.name == PLAIN_SSH]
    results.save_client(path, 200, client, document["sizes"]["200"][client.name]["trials"])
    saved = results.read_results(path)
    assert saved["machine"] == {**document["machine"], "programs": {"ssh": "10"}}
    assert saved["sizes"]["200"][client.name]["made"]["revision"] == "abc1234"
    assert read_cpus(saved)["Other tools: 200 hosts"] == "Other"


def test_speed_row_from_another_machine_does_not_relabel_the_other_results(document, tmp_path, monkeypatch):
    path = tmp_path / "results.json"
    path.write_text(json.dumps(document))
    monkeypatch.setattr(results, "describe_machine", lambda: {"cpu": "Other"})
    results.save_speed_row(path, SpeedRow.SCAN, [Comparison("new", [1.0], [1.0])])
    saved = results.read_results(path)
    assert saved["machine"] == document["machine"]
    assert [title for title, cpu in read_cpus(saved).items() if cpu == "Other"] == ["CPU of one scan: new"]
