"""Selection of the cluster that an abort targets."""

import sys
import time
from dataclasses import replace
from pathlib import Path

import pytest

from stressor.access.state import lifeline
from stressor.access.state.lifeline import CLOCK_SLACK_S, Lifeline, RunEntry
from stressor.access.state.lookup import find_run_entry, list_possibly_active_runs, select_lifeline
from stressor.base.errors import ConfigError
from stressor.base.model.hosts import Host, Route
from tests.support.child_process import run_isolated

NOW = 1_790_000_000.0
HOSTS = (Host("node1", (Route("127.0.0.1", 1),)),)
OPEN = RunEntry("ra", NOW - 60, NOW + 600, "/j", "n", None, ("node1",))
CLOSED = replace(OPEN, run="rb", closed_unix_s=NOW - 1)
STALE = replace(OPEN, run="r0", started_unix_s=NOW - 9e5, deadline_unix_s=NOW - 8e5)


def write_cluster(state: Path, cluster: str, *runs: RunEntry) -> None:
    lifeline.write_lifeline(state, Lifeline(cluster, 1.0, HOSTS, runs))


def damage_cluster(state: Path, cluster: str) -> None:
    write_cluster(state, cluster)
    lifeline.get_lifeline_path(state, cluster).write_text("{")


def select_cluster(state: Path, name: str | None = None, now_unix_s: float = NOW) -> str:
    return select_lifeline(state, None, name, now_unix_s).lifeline.cluster


def capture_errors(state: Path, name: str | None = None, now_unix_s: float = NOW) -> tuple[str, ...]:
    with pytest.raises(ConfigError) as caught:
        select_lifeline(state, None, name, now_unix_s)
    return caught.value.problems


def test_named_run_selects_its_cluster(tmp_path: Path) -> None:
    write_cluster(tmp_path, "a", OPEN)
    write_cluster(tmp_path, "b", CLOSED)
    assert select_cluster(tmp_path, "rb") == "b"
    assert select_cluster(tmp_path, "ra") == "a"
    assert select_cluster(tmp_path) == "a"


def test_unknown_run_with_several_clusters_is_refused(tmp_path: Path) -> None:
    write_cluster(tmp_path, "a", OPEN)
    write_cluster(tmp_path, "b")
    question, *lines = capture_errors(tmp_path, "rx")
    assert question == "run rx is not in any lifeline file. Choose a cluster:"
    assert lines == [f"  stressor abort --cluster {name} --run rx" for name in "ab"]


def test_unknown_run_with_one_cluster_selects_it(tmp_path: Path) -> None:
    write_cluster(tmp_path, "a", OPEN)
    assert select_cluster(tmp_path, "rx") == "a"


def test_damaged_file_does_not_block_other_clusters(tmp_path: Path) -> None:
    damage_cluster(tmp_path, "a")
    write_cluster(tmp_path, "b", OPEN)
    result = select_lifeline(tmp_path, None, None, NOW)
    assert result.lifeline.cluster == "b"


def test_i4_damaged_file_is_not_treated_as_idle_cluster(tmp_path: Path) -> None:
    """The other cluster has no open run, so the intended run may be in the damaged file."""
    damage_cluster(tmp_path, "a")
    write_cluster(tmp_path, "b", CLOSED)
    _, *lines = capture_errors(tmp_path)
    assert lines[0] == "  stressor abort --cluster b"
    assert lines[1].startswith("  stressor abort --host IP ")
    script = tmp_path / "lifeline" / "abort-a.sh"
    script.write_text("")
    assert capture_errors(tmp_path)[2] == f"  sh {script}"
    assert capture_errors(tmp_path, "rx")[2] == f"  sh {script} rx"


def test_only_file_damaged_suggests_abort_script(tmp_path: Path) -> None:
    damage_cluster(tmp_path, "a")
    (tmp_path / "lifeline" / "abort-a.sh").write_text("")
    wrong, line = capture_errors(tmp_path)
    assert "a.json: damaged" in wrong
    assert line == f"  sh {tmp_path}/lifeline/abort-a.sh"


def test_expired_open_run_is_ignored(tmp_path: Path) -> None:
    write_cluster(tmp_path, "a", STALE)
    write_cluster(tmp_path, "b", OPEN)
    assert select_cluster(tmp_path) == "b"
    assert list_possibly_active_runs((STALE, OPEN), NOW) == (OPEN,)


def test_i12_stale_run_does_not_select_a_cluster(tmp_path: Path) -> None:
    write_cluster(tmp_path, "a", STALE)
    write_cluster(tmp_path, "b")
    assert capture_errors(tmp_path)[1:] == ("  stressor abort --cluster a", "  stressor abort --cluster b")


def test_clock_jump_only_widens_the_candidates(tmp_path: Path) -> None:
    """With the clock a day ahead, the current run looks expired and an earlier, longer one does not."""
    longer = replace(STALE, deadline_unix_s=NOW + 9e5)
    write_cluster(tmp_path, "a", longer)
    write_cluster(tmp_path, "b", OPEN)
    ahead = NOW + 86400
    assert list_possibly_active_runs((longer, OPEN), ahead) == (longer, OPEN)
    assert len(capture_errors(tmp_path, None, ahead)) == 3
    assert list_possibly_active_runs((STALE, OPEN), ahead) == (STALE, OPEN)
    assert list_possibly_active_runs((OPEN,), OPEN.deadline_unix_s + CLOCK_SLACK_S - 1) == (OPEN,)


def test_run_lookup_ignores_other_damaged_files(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    damage_cluster(tmp_path, "a")
    write_cluster(tmp_path, "b", CLOSED)
    monkeypatch.setenv("STRESSOR_STATE", str(tmp_path))
    assert find_run_entry("rb") == ("b", CLOSED)
    with pytest.raises(ConfigError, match="json is damaged"):
        find_run_entry("rx")


@pytest.mark.slow
def test_abort_warns_about_damaged_cluster(tmp_path: Path) -> None:
    damage_cluster(tmp_path, "a")
    write_cluster(tmp_path, "b", replace(OPEN, deadline_unix_s=time.time() + 600))
    done = run_isolated(sys.executable, "-m", "stressor", "abort", "--budget", "1", state=tmp_path)
    assert done.returncode == 4, done.stderr
    lines = done.stdout.splitlines()
    assert lines[0] == "ABORT  all runs  cluster b"
    assert "WARNING  cluster a is skipped, but its lifeline file is damaged" in lines
    assert "         to abort it: stressor abort --host IP" in lines
