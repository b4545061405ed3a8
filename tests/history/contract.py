"""Tests that the history store must pass on every database."""

import subprocess
import sys
from dataclasses import replace
from threading import Timer

import pytest

from stressor.core.past import NOT_MEASURED, Job, Metric, Version
from stressor.core.setups import ConfigTopic, SettingsGroup
from stressor.history.columns import Columns, decoded
from stressor.history.store import Store, open_store
from tests.history.runs import figure, phase, run

P99 = Metric("lab", "nightly", "disk", "fsync_p99_s", "fio on *")


def series(store: Store, metric: Metric) -> tuple[tuple[float, float | None], ...]:
    """Return each run's start time and valid value."""
    return tuple((one.started_unix_s, one.counted) for one in store.points(metric))


class StoreContract:
    """Subclasses provide the fixtures `location` (an empty store) and `new_location` (no store yet)."""

    def test_a_run_comes_back_as_it_was_put(self, where: str) -> None:
        night = run(
            1,
            phase(figure("fsync_p99_s", 0.012, low=0.011, high=0.013), figure("fsyncs_per_s", None)),
            phase(name="cpu", doubt="step 0: no load was held"),
        )
        night = replace(night, version="0.1", versions=(Version("node1", "kubelet", "v1.34"),))
        with open_store(where) as store:
            store.put(night)
        with open_store(where) as store:
            assert store.run("r1") == night
            assert store.runs() == (replace(night, phases=(), versions=()),)
            assert store.run("r2") is None

    def test_its_setup_comes_back_and_is_no_version(self, where: str) -> None:
        night = replace(run(1), setup=(SettingsGroup(ConfigTopic.SYSCTL, ("a", "b"), (("x", "\0\ud800"),)),))
        with open_store(where) as store:
            store.put(night)
            assert store.run("r1") == night

    def test_to_import_again_replaces_what_was_known(self, where: str) -> None:
        first = run(1, phase(figure("fsync_p99_s", 1.0), figure("old_s", 2.0)))
        second = run(1, phase(figure("fsync_p99_s", 3.0)))
        with open_store(where) as store:
            store.put(first)
            store.put(second)
            store.put(second)
            assert store.run("r1") == second
            assert len(store.runs()) == 1
            assert store.metrics() == (P99,)

    def test_a_copy_from_before_a_runs_end_does_not_replace_the_whole_run(self, where: str) -> None:
        half, whole = replace(run(1), exit_code=None), run(1, phase(figure("fsync_p99_s", 1.0)))
        with open_store(where) as store:
            for copy in (half, whole, half):
                store.put(copy)
            assert store.run("r1") == whole

    def test_two_machines_may_draw_the_same_name(self, where: str) -> None:
        mine, theirs = run(1), replace(run(2), run="r1", cluster="other")
        with open_store(where) as store:
            store.put(theirs)
            store.put(mine)
            assert store.runs() == (mine, theirs)
            assert store.run("r1") == theirs

    def test_i4_a_night_without_a_value_is_none_and_stands_in_its_place(self, where: str) -> None:
        nights = (
            run(4, phase(figure("fsync_p99_s", None))),
            run(1, phase(figure("fsync_p99_s", 0.0))),
            run(2, phase(doubt="the API was away")),
            run(3, phase(figure("fsync_p99_s", 9.0), doubt="etcd's leader moved")),
            run(5, phase(name="cpu")),
            run(6, phase(figure("fsync_p99_s", 7.0)), suite="another"),
        )
        with open_store(where) as store:
            for night in nights:
                store.put(night)
            at_s = {one.run: one.started_unix_s for one in nights}
            starts = [at_s[name] for name in ("r1", "r2", "r3", "r4")]
            found = series(store, P99)
            assert found == tuple(zip(starts, (0.0, None, None, None), strict=True))
            newest = store.points(P99, last=2)
            doubtful = tuple((one.started_unix_s, one.value) for one in newest)
            assert doubtful == tuple(zip(starts[2:], (9.0, None), strict=True))
            points = store.points(P99)
        assert [one.doubt for one in points] == [
            "",
            "the API was away",
            "etcd's leader moved",
            NOT_MEASURED,
        ]
        assert [one.value for one in points] == [0.0, None, 9.0, None]

    def test_the_worst_host_of_a_night_does_not_break_a_series(self, where: str) -> None:
        with open_store(where) as store:
            store.put(run(1, phase(figure("fsync_p99_s", 1.0, "node1"))))
            store.put(run(2, phase(figure("fsync_p99_s", 2.0, "node2"))))
            assert store.metrics() == (P99,)
            assert [value for _, value in series(store, P99)] == [1.0, 2.0]

    def test_hosts_that_are_measured_side_by_side_are_told_apart(self, where: str) -> None:
        both = (figure("fsync_p99_s", 1.0, "node1"), figure("fsync_p99_s", 2.0, "node2"))
        with open_store(where) as store:
            store.put(run(1, phase(*both)))
            store.put(run(2, phase(both[1])))
            found = {one.source: series(store, one) for one in store.metrics()}
        values = {source: [value for _, value in series] for source, series in found.items()}
        assert values == {"fio on node1": [1.0, None], "fio on node2": [2.0, 2.0]}

    def test_a_suite_as_a_whole_is_what_each_of_its_metrics_says_by_itself(self, where: str) -> None:
        both = (figure("fsyncs_per_s", 1.0, "node1"), figure("fsyncs_per_s", 2.0, "node2"))
        one = phase(figure("fsync_p99_s", 1.0, low=0.5, high=2.0), figure("never_s", None))
        runs = (
            run(1, one),
            run(2, phase(figure("fsync_p99_s", 2.0, "node2", low=1.5), *both)),
            run(3, phase(figure("fsync_p99_s", 9.0), doubt="the leader moved"), phase(name="cpu")),
            run(4, phase(figure("fsync_p99_s", None), both[1])),
            run(5, phase(figure("pods_s", 7.0), name="density")),
            replace(run(6, one), cluster="other"),
            run(7, one, suite="another"),
        )
        with open_store(where) as store:
            for each in runs:
                store.put(each)
            past, found, _ = store.suite(runs[4])
            assert [known.run for known in past] == ["r1", "r2", "r3", "r4", "r5"]
            mine = [m for m in store.metrics() if (m.cluster, m.suite) == ("lab", "nightly")]
            assert list(found) == mine
            for metric in mine:
                points = {point.run: point.counted for point in store.points(metric)}
                assert found[metric].values == tuple(points.get(known.run) for known in past)
            assert found[P99].off == (1.0, None, None, None, None)
            store.put(run(8, phase(figure("fsync_p99_s", 3.0))))
            assert store.suite(runs[4])[:2] == (past, found), "later runs are excluded"
            assert store.suite(replace(runs[4], suite="none"))[:2] == ((), {})

    def test_what_was_read_once_is_read_again_only_where_it_was_written_anew(self, where: str) -> None:
        both = (figure("fsync_p99_s", 1.0, "node1"), figure("fsync_p99_s", 2.0, "node2"))
        written = (
            run(1, phase(figure("fsync_p99_s", 1.0, low=0.5, high=2.0))),
            run(5, phase(figure("fsync_p99_s", 5.0, "node2"))),
            run(5, phase(figure("fsync_p99_s", 6.0))),
            run(3, phase(figure("fsync_p99_s", 3.0), doubt="the leader moved")),
            run(3, phase(figure("fsync_p99_s", 3.0))),
            run(1, phase(figure("fsync_p99_s", None), figure("new_s", 1.0))),
            run(6, phase(*both)),
            run(7, phase(figure("fsync_p99_s", 7.0))),
        )
        last, known = run(9), Columns()
        with open_store(where) as store:
            for one in written:
                store.put(one)
                *found, new = store.suite(last, known)
                assert found == [*store.suite(last)][:2]
                assert decoded(new.encoded()).encoded() == new.encoded()
                known = decoded(new.encoded())
            lies = replace(known, figures={})
            assert store.suite(last, lies)[1] == {}, "it is used"

    def test_judgements_are_kept_for_each_suite_and_replaced(self, where: str) -> None:
        with open_store(where) as store:
            assert store.judgements("lab", "nightly") == ""
            store.keep_judgements("lab", "nightly", "first")
            store.keep_judgements("lab", "smoke", "other")
            store.keep_judgements("lab", "nightly", "second")
            assert store.judgements("lab", "nightly") == "second"
            assert store.judgements("lab", "smoke") == "other"

    def test_a_ci_job_is_kept_where_nobody_says_another_one(self, where: str) -> None:
        told, later = Job("abc", "https://ci/1"), Job("def", "https://ci/2")
        with open_store(where) as store:
            store.put(run(1), told)
            store.put(run(1), later)
            assert store.runs()[0].job == told
            store.put(replace(run(1), job=Job(build_url="https://ci/3")), later)
            assert store.runs()[0].job == Job("abc", "https://ci/3")

    def test_what_is_no_text_for_a_database_is_kept_as_it_can_be(self, where: str) -> None:
        odd = replace(run(1), run="r\0\ud800'; DROP TABLE runs", exit_code=2**70)
        with open_store(where) as store:
            store.put(odd)
            store.put(odd)
            (kept,) = store.runs()
            assert (kept.run, kept.exit_code) == ("r\\x00\\ud800'; DROP TABLE runs", None)
            assert store.run(odd.run) == kept

    @pytest.mark.slow
    def test_a_writer_that_is_killed_leaves_what_was_there_and_lets_others_write(self, where: str) -> None:
        before = run(1, phase(figure("fsync_p99_s", 1.0)))
        argv = (sys.executable, "-m", "tests.history.stuck_writer", where)
        with open_store(where) as store:
            store.put(before)
            with subprocess.Popen(argv, stdout=subprocess.PIPE, stdin=subprocess.PIPE) as writer:
                assert writer.stdout is not None
                assert writer.stdout.readline() == b"half of r1 is written\n"
                assert store.run("r1") == before, "a reader is not blocked"
                killer = Timer(0.1, writer.kill)
                killer.start()
                store.put(run(2))
                killer.join()
            assert writer.returncode == -9, "it held the store until it was killed"
            assert [one.run for one in store.runs()] == ["r1", "r2"]
            assert store.run("r1") == before

    @pytest.mark.slow
    def test_of_several_that_open_a_new_store_at_once_all_find_it_whole(self, nowhere: str) -> None:
        argv = (sys.executable, "-m", "tests.history.writer", nowhere)
        writers = [subprocess.Popen((*argv, str(night))) for night in range(4)]
        assert [writer.wait() for writer in writers] == [0, 0, 0, 0]
        with open_store(nowhere) as store:
            assert [one.run for one in store.runs()] == ["r0", "r1", "r2", "r3"]
