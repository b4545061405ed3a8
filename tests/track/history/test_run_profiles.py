"""A run's own CPU profiles reach the history and `stressor compare`, or a reason does."""

import json
from dataclasses import replace

import pytest
from click.testing import CliRunner

from stressor.access.state.lifeline import get_journal_path
from stressor.measure.profiling.cli import profile as profile_command
from stressor.measure.profiling.model import (
    KubeComponent,
    ProfileCollection,
    ProfileRecording,
    RecordingState,
    dump_collection,
)
from stressor.measure.profiling.store import get_run_profiles_dir
from stressor.track.history.cli import history
from stressor.track.history.service import load_run_from_journal
from stressor.track.regression.compare_cli import compare_command
from tests.support.journals import HEADER, PLAN, STEP, build_aborted_run, build_passed_run, encode_journal
from tests.support.pprof_fixtures import FIXTURES, load_kubelet_shares

RECORDED = ProfileRecording(KubeComponent.KUBELET, "node1", RecordingState.RECORDED, "kubelet.pb.gz")


def write_run(state, name, version="1.32.3", recording=RECORDED, items=None):
    plan = replace(PLAN, steps=(replace(STEP, params={**STEP.params, "cpu_profile": True}),))
    items = [(at_s, kind, plan if kind == "note.Plan" else data) for at_s, kind, data in items or build_passed_run()]
    journal = get_journal_path(state, name)
    folder = get_run_profiles_dir(journal, STEP.phase)
    folder.mkdir(parents=True)
    journal.write_bytes(encode_journal(items).replace(HEADER.run.encode(), name.encode()))
    collection = ProfileCollection("lab", 1.0, 40, name, STEP.phase, (recording,))
    (folder / "collection.json").write_text(dump_collection(collection))
    (folder / RECORDED.file).write_bytes((FIXTURES / f"kubelet-{version}.pb.gz").read_bytes())
    return journal


def load_profile(journal):
    (profile,) = load_run_from_journal(journal).phases[0].profiles
    return profile


def invoke(state, command, *args):
    env = {"STRESSOR_STATE": str(state), "STRESSOR_CONFIG": "/dev/null", "STRESSOR_HISTORY": None}
    return CliRunner().invoke(command, args, env=env, catch_exceptions=False)


def test_recorded_profile_is_loaded_with_the_run(tmp_path):
    assert load_profile(write_run(tmp_path, "r1")).shares == load_kubelet_shares("1.32.3")


@pytest.mark.parametrize("file", ["collection.json", RECORDED.file])
@pytest.mark.parametrize("is_deleted", [True, False])
def test_i4_missing_or_damaged_file_gives_a_reason(tmp_path, file, is_deleted):
    journal = write_run(tmp_path, "r1")
    path = get_run_profiles_dir(journal, STEP.phase) / file
    path.write_bytes(path.read_bytes()[:50])
    if is_deleted:
        path.unlink()
    profile = load_profile(journal)
    assert profile.shares is None
    assert file in profile.reason


def test_failed_recording_keeps_its_reason_and_remedy(tmp_path):
    refused = replace(RECORDED, state=RecordingState.MISSING, file="", reason="forbidden", remedy="add the role")
    profile = load_profile(write_run(tmp_path, "r1", recording=refused))
    assert (profile.shares, profile.reason) == (None, "no profile from node1: forbidden -> add the role")


def test_stopped_phase_has_no_shares(tmp_path):
    profile = load_profile(write_run(tmp_path, "r1", items=build_aborted_run()))
    assert profile.shares is None
    assert "load was stopped" in profile.reason


@pytest.mark.slow
@pytest.mark.parametrize("is_imported", [False, True])
def test_compare_names_the_function_and_fails_only_on_request(tmp_path, is_imported):
    for name, version in (("r1", "1.32.3"), ("r2", "1.33.4"), ("r3", "1.34.3")):
        write_run(tmp_path, name, version)
    if is_imported:
        assert invoke(tmp_path, history, "import").exit_code == 0
        (tmp_path / "runs").rename(tmp_path / "archived")
    worse = invoke(tmp_path, compare_command, "r1", "r2", "--fail-if-worse")
    assert worse.exit_code == 8
    assert "getAllocatedPods 0 -> 19.1 %" in " ".join(worse.output.split())
    assert "(fio on node2)" not in worse.output
    assert "(fio on node2)" in invoke(tmp_path, compare_command, "r1", "r2", "-v").output
    document = json.loads(invoke(tmp_path, compare_command, "r1", "r2", "-o", "json").stdout)
    assert (document["exit_code"], document["verdict"], document["worse"]) == (0, "fail", True)
    assert document["functions"][0]["functions"][0]["function"].endswith("getAllocatedPods")
    assert invoke(tmp_path, compare_command, "r1", "r3", "--fail-if-worse").exit_code == 0


@pytest.mark.slow
def test_profile_diff_accepts_the_directories_of_two_runs(tmp_path):
    journals = write_run(tmp_path, "r1"), write_run(tmp_path, "r2", "1.33.4")
    folders = [str(get_run_profiles_dir(journal, STEP.phase)) for journal in journals]
    assert "getAllocatedPods" in invoke(tmp_path, profile_command, "diff", *folders).output
