"""Tests that the history store must pass on every database."""

import subprocess
import sys
from dataclasses import replace
from threading import Timer

import pytest

from stressor.base.common.ci import CiJob
from stressor.base.model.outcomes import Verdict
from stressor.safety.cluster.config_snapshot import ConfigTopic, SettingsGroup
from stressor.track.history.db import PROFILES, REVISION_TABLE, write_transaction
from stressor.track.history.model import NOT_MEASURED, ComponentVersion, HistoryMetric, StoredProfile
from stressor.track.history.store import HistoryStore, open_store
from tests.support.pprof_fixtures import load_kubelet_shares
from tests.support.stored_runs import build_measurement, build_phase, build_run

P99 = HistoryMetric("lab", "nightly", "disk", "fsync_p99_s", "fio on *")


PROFILED_PHASE = replace(
    build_phase(build_measurement("fsync_p99_s", 1.0)),
    profiles=(StoredProfile("etcd", reason="forbidden"), StoredProfile("kubelet", load_kubelet_shares("1.33.4"))),
)


def list_valid_values(store: HistoryStore, metric: HistoryMetric) -> tuple[tuple[float, float | None], ...]:
    """Return each run's start time and valid value."""
    return tuple((item.started_unix_s, item.valid_value) for item in store.list_points(metric))


class StoreContract:
    """Subclasses provide the fixtures `location` (an empty store) and `new_location` (no store yet)."""

    def test_saved_run_round_trips(self, location: str) -> None:
        stored_run = build_run(
            1,
            build_phase(
                build_measurement("fsync_p99_s", 0.012, low=0.011, high=0.013), build_measurement("fsyncs_per_s", None)
            ),
            build_phase(name="cpu", invalid_reason="step 0: no load was held"),
        )
        stored_run = replace(stored_run, version="0.1", versions=(ComponentVersion("node1", "kubelet", "v1.34"),))
        with open_store(location) as store:
            store.save_run(stored_run)
        with open_store(location) as store:
            assert store.get_run("r1") == stored_run
            assert store.list_runs() == (replace(stored_run, phases=(), versions=()),)
            assert store.get_run("r2") is None

    def test_config_snapshot_round_trips_separately_from_versions(self, location: str) -> None:
        stored_run = replace(
            build_run(1), config_snapshot=(SettingsGroup(ConfigTopic.SYSCTL, ("a", "b"), (("x", "\0\ud800"),)),)
        )
        with open_store(location) as store:
            store.save_run(stored_run)
            assert store.get_run("r1") == stored_run

    def test_profiles_round_trip_and_are_replaced_with_their_run(self, location: str) -> None:
        runs = (build_run(1, PROFILED_PHASE), build_run(2, build_phase()), build_run(3))
        with open_store(location) as store:
            for stored_run in (runs[0], runs[0], runs[1]):
                store.save_run(stored_run)
            assert store.get_run("r1") == runs[0]
            assert store.read_profile(runs[0], "disk", "kubelet") == PROFILED_PHASE.profiles[1]
            assert store.read_profile(runs[1], "disk", "kubelet").shares is None

    def test_i4_damaged_profile_has_a_reason_and_no_shares(self, location: str) -> None:
        stored_run = build_run(1, PROFILED_PHASE)
        with open_store(location) as store:
            store.save_run(stored_run)
            with write_transaction(store.engine) as connection:
                connection.execute(PROFILES.update().filter_by(component="kubelet").values(shares=b"noise"))
            damaged = store.read_profile(stored_run, "disk", "kubelet")
        assert damaged.shares is None
        assert "damaged" in damaged.reason

    def test_database_without_profiles_is_migrated_with_its_runs(self, location: str) -> None:
        old, new = build_run(1, replace(PROFILED_PHASE, profiles=())), build_run(2, PROFILED_PHASE)
        with open_store(location) as store:
            store.save_run(old)
            with write_transaction(store.engine) as connection:
                PROFILES.drop(connection)
                connection.exec_driver_sql(f"UPDATE {REVISION_TABLE} SET version_num = '0003'")
        with open_store(location) as store:
            store.save_run(new)
            assert (store.get_run("r1"), store.get_run("r2")) == (old, new)

    def test_reimport_replaces_the_run(self, location: str) -> None:
        first = build_run(1, build_phase(build_measurement("fsync_p99_s", 1.0), build_measurement("old_s", None)))
        second = build_run(1, build_phase(build_measurement("fsync_p99_s", 3.0)))
        with open_store(location) as store:
            store.save_run(first)
            store.save_run(second)
            store.save_run(second)
            assert store.get_run("r1") == second
            assert len(store.list_runs()) == 1
            assert store.list_metrics() == (P99,)

    def test_reimport_loses_no_figure(self, location: str) -> None:
        p99, rate = build_measurement("fsync_p99_s", 1.0), build_measurement("fsyncs_per_s", 2.0)
        corrected, extra = build_measurement("fsync_p99_s", 3.0, "node2"), build_measurement("extra_s", 4.0)
        stored = {name: build_phase(p99, rate, name=name) for name in ("emptied", "unknown", "gone", "corrected")}
        emptied = build_phase(name="emptied", invalid_reason="nothing was measured")
        unknown = build_phase(corrected, extra, build_measurement("fsyncs_per_s", None), name="unknown")
        unknown, unprofiled = (
            replace(unknown, verdict=Verdict.FAIL),
            replace(PROFILED_PHASE, profiles=(), measured="new"),
        )
        whole = build_phase(corrected, rate, name="corrected")
        with open_store(location) as store:
            store.save_run(build_run(1, *stored.values(), PROFILED_PHASE))
            saved = store.save_run(build_run(1, emptied, unknown, whole, unprofiled))
            assert store.get_run("r1") == saved.run
        assert saved.kept_phases == ("emptied", "unknown", "gone", "disk")
        filled = replace(build_phase(corrected, extra, rate, name="unknown"), verdict=Verdict.FAIL)
        profiled = replace(PROFILED_PHASE, measured="new")
        assert saved.run.phases == (stored["emptied"], filled, stored["gone"], whole, profiled)

    def test_reimport_does_not_make_a_kept_figure_valid(self, location: str) -> None:
        p99, rate = build_measurement("fsync_p99_s", 1.0), build_measurement("fsyncs_per_s", 2.0)
        invalid = build_phase(p99, rate, invalid_reason="the leader changed")
        with open_store(location) as store:
            store.save_run(build_run(1, invalid))
            assert store.save_run(build_run(1, build_phase(p99))).run.phases == (
                replace(invalid, verdict=Verdict.PASS),
            )

    def test_reimport_names_a_phase_whose_figures_became_invalid(self, location: str) -> None:
        valid = build_phase(build_measurement("fsync_p99_s", 1.0), name="disk")
        run = build_run(1, replace(valid, invalid_reason="the leader changed"))
        with open_store(location) as store:
            store.save_run(build_run(1, valid))
            assert store.save_run(run).invalidated_phases == ("disk",)
            assert store.save_run(run).invalidated_phases == ()

    def test_only_a_recorded_exit_code_replaces_the_stored_one(self, location: str) -> None:
        passed = replace(build_run(1), exit_code=0, verdict=Verdict.PASS)
        inconclusive = replace(passed, exit_code=6, verdict=Verdict.UNKNOWN)
        with open_store(location) as store:
            store.save_run(passed)
            assert store.save_run(replace(inconclusive, has_recorded_code=False)).run == passed
            assert store.save_run(inconclusive).run == inconclusive

    def test_follow_up_keeps_the_figures_of_the_run_that_it_replaces(self, location: str) -> None:
        measured = build_phase(build_measurement("fsync_p99_s", 1.0))
        with open_store(location) as store:
            store.save_run(build_run(1, measured))
            store.save_run(replace(build_run(2, build_phase()), joined_runs=("r1",)))
            assert (store.get_run("r1"), store.get_run("r2")) == (None, build_run(2, measured))

    def test_finished_run_replaces_a_phase_that_was_stored_while_it_ran(self, location: str) -> None:
        running = build_phase(build_measurement("so_far_s", 1.0), invalid_reason="the run did not finish")
        finished = build_run(1, build_phase(build_measurement("fsync_p99_s", 1.0)))
        with open_store(location) as store:
            store.save_run(replace(build_run(1, running), exit_code=None))
            assert store.save_run(finished) == (finished, (), ())

    def test_unfinished_copy_does_not_replace_finished_run(self, location: str) -> None:
        unfinished, finished = (
            replace(build_run(1), exit_code=None),
            build_run(1, build_phase(build_measurement("fsync_p99_s", 1.0))),
        )
        with open_store(location) as store:
            for copy in (unfinished, finished, unfinished):
                store.save_run(copy)
            assert store.get_run("r1") == finished

    def test_same_run_id_with_different_start_is_a_separate_run(self, location: str) -> None:
        mine, theirs = build_run(1), replace(build_run(2), run="r1", cluster="other")
        with open_store(location) as store:
            store.save_run(theirs)
            store.save_run(mine)
            assert store.list_runs() == (mine, theirs)
            assert store.get_run("r1") == theirs

    def test_i4_run_without_valid_value_is_a_none_point(self, location: str) -> None:
        runs = (
            build_run(4, build_phase(build_measurement("fsync_p99_s", None))),
            build_run(1, build_phase(build_measurement("fsync_p99_s", 0.0))),
            build_run(2, build_phase(invalid_reason="the API was away")),
            build_run(3, build_phase(build_measurement("fsync_p99_s", 9.0), invalid_reason="etcd's leader moved")),
            build_run(5, build_phase(name="cpu")),
            build_run(6, build_phase(build_measurement("fsync_p99_s", 7.0)), suite="another"),
        )
        with open_store(location) as store:
            for stored_run in runs:
                store.save_run(stored_run)
            at_s = {item.run: item.started_unix_s for item in runs}
            starts = [at_s[name] for name in ("r1", "r2", "r3", "r4")]
            actual = list_valid_values(store, P99)
            assert actual == tuple(zip(starts, (0.0, None, None, None), strict=True))
            newest = store.list_points(P99, last=2)
            raw_values = tuple((item.started_unix_s, item.value) for item in newest)
            assert raw_values == tuple(zip(starts[2:], (9.0, None), strict=True))
            points = store.list_points(P99)
        assert [item.invalid_reason for item in points] == ["", "the API was away", "etcd's leader moved", NOT_MEASURED]
        assert [item.value for item in points] == [0.0, None, 9.0, None]

    def test_changing_worst_host_keeps_one_series(self, location: str) -> None:
        with open_store(location) as store:
            store.save_run(build_run(1, build_phase(build_measurement("fsync_p99_s", 1.0, "node1"))))
            store.save_run(build_run(2, build_phase(build_measurement("fsync_p99_s", 2.0, "node2"))))
            assert store.list_metrics() == (P99,)
            assert [value for _, value in list_valid_values(store, P99)] == [1.0, 2.0]

    def test_hosts_measured_in_the_same_run_are_separate_series(self, location: str) -> None:
        both = (build_measurement("fsync_p99_s", 1.0, "node1"), build_measurement("fsync_p99_s", 2.0, "node2"))
        with open_store(location) as store:
            store.save_run(build_run(1, build_phase(*both)))
            store.save_run(build_run(2, build_phase(both[1])))
            by_source = {item.source: list_valid_values(store, item) for item in store.list_metrics()}
        values = {source: [value for _, value in series] for source, series in by_source.items()}
        assert values == {"fio on node1": [1.0, None], "fio on node2": [2.0, 2.0]}

    def test_read_suite_has_the_wanted_measurements_of_its_runs_so_far(self, location: str) -> None:
        wanted = (build_measurement("fsync_p99_s", 1.0, low=0.5, high=2.0), build_measurement("fsync_p99_s", None, "b"))
        phase = build_phase(*wanted, build_measurement("other_s", 1.0))
        invalid = build_run(2, build_phase(*wanted, invalid_reason="the leader moved"), build_phase(name="cpu"))
        others = (replace(build_run(0, phase), cluster="other"), build_run(0, suite="other"), build_run(3, phase))
        with open_store(location) as store:
            for run in (invalid, build_run(1, phase), *others):
                store.save_run(run)
            runs = store.read_suite(invalid, lambda kind, name: (kind, name) == ("disk", "fsync_p99_s"))
        assert list(runs) == [build_run(1, build_phase(*wanted)), invalid]

    def test_evaluation_cache_is_per_suite_and_replaced(self, location: str) -> None:
        with open_store(location) as store:
            assert store.load_evaluation_cache("lab", "nightly") == ""
            store.save_evaluation_cache("lab", "nightly", "first")
            store.save_evaluation_cache("lab", "smoke", "other")
            store.save_evaluation_cache("lab", "nightly", "second")
            assert store.load_evaluation_cache("lab", "nightly") == "second"
            assert store.load_evaluation_cache("lab", "smoke") == "other"

    def test_stored_ci_job_outranks_fallback_job(self, location: str) -> None:
        first, later = CiJob("abc", "https://ci/1"), CiJob("def", "https://ci/2")
        with open_store(location) as store:
            store.save_run(build_run(1), first)
            store.save_run(build_run(1), later)
            assert store.list_runs()[0].job == first
            store.save_run(replace(build_run(1), job=CiJob(build_url="https://ci/3")), later)
            assert store.list_runs()[0].job == CiJob("abc", "https://ci/3")

    def test_unstorable_values_are_sanitized(self, location: str) -> None:
        odd = replace(build_run(1), run="r\0\ud800'; DROP TABLE runs", exit_code=2**70)
        with open_store(location) as store:
            store.save_run(odd)
            store.save_run(odd)
            (stored,) = store.list_runs()
            assert (stored.run, stored.exit_code) == ("r\\x00\\ud800'; DROP TABLE runs", None)
            assert store.get_run(odd.run) == stored

    @pytest.mark.slow
    def test_killed_writer_rolls_back_and_releases_lock(self, location: str) -> None:
        before = build_run(1, build_phase(build_measurement("fsync_p99_s", 1.0)))
        argv = (sys.executable, "-m", "tests.track.history.stuck_writer", location)
        with open_store(location) as store:
            store.save_run(before)
            with subprocess.Popen(argv, stdout=subprocess.PIPE, stdin=subprocess.PIPE) as writer:
                assert writer.stdout is not None
                assert writer.stdout.readline() == b"half of r1 is written\n"
                assert store.get_run("r1") == before, "a reader is not blocked"
                killer = Timer(0.1, writer.kill)
                killer.start()
                store.save_run(build_run(2))
                killer.join()
            assert writer.returncode == -9, "it held the store until it was killed"
            assert [item.run for item in store.list_runs()] == ["r1", "r2"]
            assert store.get_run("r1") == before

    @pytest.mark.slow
    def test_concurrent_creation_gives_one_complete_store(self, new_location: str) -> None:
        argv = (sys.executable, "-m", "tests.track.history.writer", new_location)
        writers = [subprocess.Popen((*argv, str(day))) for day in range(4)]
        assert [writer.wait() for writer in writers] == [0, 0, 0, 0]
        with open_store(new_location) as store:
            assert [item.run for item in store.list_runs()] == ["r0", "r1", "r2", "r3"]
