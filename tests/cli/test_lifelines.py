"""Selection of the cluster that an abort targets."""

import sys
from dataclasses import replace
from pathlib import Path

import pytest

from stressor import lifeline
from stressor.cli.lifelines import choose, may_live
from stressor.cli.runs import entry_of
from stressor.errors import ConfigError
from stressor.lifeline import CLOCK_SLACK_S, Lifeline, RunEntry
from stressor.model import Host, Route
from tests.cli.child import run

NOW = 1_790_000_000.0
HOSTS = (Host("node1", (Route("127.0.0.1", 1),)),)
OPEN = RunEntry("ra", NOW - 60, NOW + 600, "/j", "n", None, ("node1",))
CLOSED = replace(OPEN, run="rb", closed_unix_s=NOW - 1)
STALE = replace(OPEN, run="r0", started_unix_s=NOW - 9e5, deadline_unix_s=NOW - 8e5)


def known(state: Path, cluster: str, *runs: RunEntry) -> None:
    lifeline.write(state, Lifeline(cluster, 1.0, HOSTS, runs))


def damage(state: Path, cluster: str) -> None:
    known(state, cluster)
    lifeline.path_of(state, cluster).write_text("{")


def chosen(state: Path, name: str | None = None, now_unix_s: float = NOW) -> str:
    return choose(state, None, name, now_unix_s).lifeline.cluster


def refused(state: Path, name: str | None = None, now_unix_s: float = NOW) -> tuple[str, ...]:
    with pytest.raises(ConfigError) as caught:
        choose(state, None, name, now_unix_s)
    return caught.value.mistakes


def test_a_run_is_sought_where_it_is_known_not_where_another_is_open(tmp_path: Path) -> None:
    known(tmp_path, "a", OPEN)
    known(tmp_path, "b", CLOSED)
    assert chosen(tmp_path, "rb") == "b"
    assert chosen(tmp_path, "ra") == "a"
    assert chosen(tmp_path) == "a"


def test_a_run_that_no_file_knows_is_sought_nowhere_by_guess(tmp_path: Path) -> None:
    known(tmp_path, "a", OPEN)
    known(tmp_path, "b")
    question, *lines = refused(tmp_path, "rx")
    assert question == "run rx is not in any lifeline file. Choose a cluster:"
    assert lines == [f"  stressor abort --cluster {name} --run rx" for name in "ab"]


def test_with_one_cluster_a_run_from_elsewhere_is_sought_there(tmp_path: Path) -> None:
    known(tmp_path, "a", OPEN)
    assert chosen(tmp_path, "rx") == "a"


def test_a_damaged_file_keeps_no_other_cluster_from_its_abort(tmp_path: Path) -> None:
    damage(tmp_path, "a")
    known(tmp_path, "b", OPEN)
    found = choose(tmp_path, None, None, NOW)
    assert (found.lifeline.cluster, found.damaged) == ("b", ("a",))


def test_i4_a_damaged_file_is_not_taken_for_a_cluster_without_load(tmp_path: Path) -> None:
    """The other cluster has no open run, so the intended run may be in the damaged file."""
    damage(tmp_path, "a")
    known(tmp_path, "b", CLOSED)
    _, *lines = refused(tmp_path)
    assert lines[0] == "  stressor abort --cluster b"
    assert lines[1].startswith("  stressor abort --host IP ")
    script = tmp_path / "lifeline" / "abort-a.sh"
    script.write_text("")
    assert refused(tmp_path)[2] == f"  sh {script}"
    assert refused(tmp_path, "rx")[2] == f"  sh {script} rx"


def test_a_single_file_that_is_damaged_is_said_with_what_still_works(tmp_path: Path) -> None:
    damage(tmp_path, "a")
    (tmp_path / "lifeline" / "abort-a.sh").write_text("")
    wrong, line = refused(tmp_path)
    assert "a.json: damaged" in wrong
    assert line == f"  sh {tmp_path}/lifeline/abort-a.sh"


def test_a_run_that_nobody_closed_counts_until_its_deadline(tmp_path: Path) -> None:
    known(tmp_path, "a", STALE)
    known(tmp_path, "b", OPEN)
    assert chosen(tmp_path) == "b"
    assert may_live((STALE, OPEN), NOW) == (OPEN,)


def test_a_clock_that_jumped_makes_the_choice_wider_and_never_another_one(tmp_path: Path) -> None:
    """With the clock a day ahead, the current run looks expired and an earlier, longer one does not."""
    longer = replace(STALE, deadline_unix_s=NOW + 9e5)
    known(tmp_path, "a", longer)
    known(tmp_path, "b", OPEN)
    ahead = NOW + 86400
    assert may_live((longer, OPEN), ahead) == (longer, OPEN)
    assert len(refused(tmp_path, None, ahead)) == 3
    assert may_live((STALE, OPEN), ahead) == (STALE, OPEN)
    assert may_live((OPEN,), OPEN.deadline_unix_s + CLOCK_SLACK_S - 1) == (OPEN,)


def test_the_clean_up_of_a_run_needs_its_own_file_only(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    damage(tmp_path, "a")
    known(tmp_path, "b", CLOSED)
    monkeypatch.setenv("STRESSOR_STATE", str(tmp_path))
    assert entry_of("rb") == ("b", CLOSED)
    with pytest.raises(ConfigError, match="json is damaged"):
        entry_of("rx")


def test_an_abort_names_the_cluster_that_it_could_not_ask(tmp_path: Path) -> None:
    damage(tmp_path, "a")
    known(tmp_path, "b", OPEN)
    done = run(sys.executable, "-m", "stressor", "abort", "--budget", "1", state=tmp_path)
    assert done.returncode == 4, done.stderr
    lines = done.stdout.splitlines()
    assert lines[0] == "ABORT  run ra  cluster b"
    assert "WARNING  cluster skipped, lifeline file damaged: a" in lines
    assert "         to try it: stressor abort --cluster a" in lines
