"""The commands that `stressor etcd restore` prints work as printed. Hosts, files and steps are imitated."""

import json
import shlex
import signal
from contextlib import contextmanager
from dataclasses import replace

import pytest
from click.testing import CliRunner

from stressor.base.model.hosts import Host
from stressor.safety.etcd.cli import restore as cli
from stressor.safety.etcd.diagnose.member_data import classify_members
from stressor.safety.etcd.model.facts import DatabaseSummary, MemberData, MemberFacts
from stressor.safety.etcd.model.readings import Distro, ListedMember
from stressor.safety.etcd.recover.restore_steps.model import REVISION_BUMP, FileLocation, RestoreAction
from stressor.safety.etcd.recover.target import EtcdTarget
from stressor.safety.etcd.restore import service, survey
from stressor.safety.etcd.restore.executor import RestoreExecutor
from stressor.safety.etcd.restore.model import HostInspection, InstalledTool, RestoreRefused, RestoreSource
from stressor.safety.etcd.restore.sources import SourceFinder, VerifiedSnapshot
from tests.support.etcd_clusters import HOSTS, damaged, down, healthy, leaderless
from tests.support.etcd_members import MEMBER_LIST

RESTORE = "stressor etcd restore --cluster prod"
DB_PATH = "/var/lib/etcd/member/snap/db"
INSPECTION = HostInspection(
    tools={name: InstalledTool(name, "3.6.5", True) for name in ("etcd", "etcdctl", "etcdutl")},
    has_data_dir=True,
    is_data_dir_in_manifest=True,
    free_bytes=2**30,
    copy_free_bytes=2**30,
    data_bytes=2**20,
    has_api_manifest=True,
    kubectl=("kubectl",),
)


def make_member(state, host, revision, uid="uid", **changes):
    urls = {"peer_urls": (f"https://10.0.0.{host[1]}:2380",), "client_urls": (f"https://10.0.0.{host[1]}:2379",)}
    data = MemberData(revision=revision, cluster_uid=uid if revision else None, has_wal=bool(revision))
    return replace(state(host), member_name=host, data=data, **urls, **changes)


def make_snapshot(path, revision, uid="uid", members=()):
    return RestoreSource(FileLocation("", path), False, 2**20, 60.0, DatabaseSummary(revision, "3.6.0", members, uid))


WIPED = tuple(make_member(down, host, 0) for host in HOSTS)
REBORN = make_member(healthy, "n1", 9000, "other", members=MEMBER_LIST[:1])
SURVIVOR = make_member(leaderless, "n3", 700)


class FakeCluster:
    """A wiped cluster with one snapshot. `plan` is that of the last step that ran."""

    def __init__(self):
        self.members, self.stored_members, self.inspection = WIPED, (), INSPECTION
        self.snapshots, self.damaged_paths = [make_snapshot("/backup.db", 500)], []
        self.failing_action = self.plan = None

    def collect_facts(self, _hosts, _prove, cluster_uid=None):
        return classify_members(self.members, cluster_uid)

    def list_sources(self, hosts, _inspections):
        sources = list(self.snapshots)
        for member in self.members:
            if member.host in hosts and member.has_db is not False:
                database = DatabaseSummary(member.data.revision, "3.6.0", self.stored_members, member.data.cluster_uid)
                sources.append(RestoreSource(FileLocation(member.host, DB_PATH), True, 2**20, 1.0, database))
        return sources

    @contextmanager
    def open_snapshot(self, location, _scratch):
        if location.path in self.damaged_paths:
            raise RestoreRefused("snapshot-damaged", "wrong checksum", next_step="choose another source")
        (source,) = (source for source in self.snapshots if source.location == location)
        yield VerifiedSnapshot(source, None)

    def perform_stage(self, executor, stage):
        self.plan = executor.progress.plan
        return ["n1: failed"] if stage[0].action is self.failing_action else []


@pytest.fixture
def cluster(monkeypatch, tmp_path):
    fake = FakeCluster()
    hosts = tuple(Host(name, ()) for name in HOSTS)
    target = EtcdTarget("prod", hosts, ("--cluster", "prod"), cluster_uid="uid")
    monkeypatch.setattr(cli, "resolve_etcd_target", lambda *_: target)
    monkeypatch.setattr(cli, "get_state_dir", lambda _: tmp_path)
    monkeypatch.setattr(survey, "collect_member_facts", fake.collect_facts)
    for module in (survey, service):
        monkeypatch.setattr(module, "inspect_hosts", lambda *_: (dict.fromkeys(HOSTS, fake.inspection), {}))
    monkeypatch.setattr(service, "run_stage", lambda *_: [])
    monkeypatch.setattr(SourceFinder, "list_sources", fake.list_sources)
    monkeypatch.setattr(SourceFinder, "open_snapshot", fake.open_snapshot)
    monkeypatch.setattr(RestoreExecutor, "_perform", lambda executor, stage: fake.perform_stage(executor, stage))
    hangup_handler = signal.getsignal(signal.SIGHUP)
    yield fake
    signal.signal(signal.SIGHUP, hangup_handler)


def run_command(text):
    """Run the command with which `text` ends."""
    argv = shlex.split(text[text.index(RESTORE) :])[3:]
    return json.loads(CliRunner().invoke(cli.restore, [*argv, "-o", "json"], catch_exceptions=False).stdout)


def follow_advice(text=RESTORE):
    """Run the printed commands until the cluster is restored. Return the codes of the refusals."""
    codes = []
    for _ in range(3):
        result = run_command(text)
        if result["verdict"].startswith("restored"):
            return codes
        codes += [result["code"]] if result["code"] else []
        text = result["next_command"]
    pytest.fail(f"not restored after three commands: {result}")


@pytest.mark.parametrize("survivor", [SURVIVOR, make_member(healthy, "n3", 700), make_member(down, "n3", 700)])
def test_i7_reborn_member_needs_its_name_and_is_neither_source_nor_member_list(cluster, survivor):
    cluster.members = (REBORN, WIPED[1], survivor)
    assert run_command(f"{RESTORE} --from-member n3 --confirm prod")["code"] == "set-aside-required"
    assert run_command(f"{RESTORE} --from-member n1 --set-aside n1 --confirm prod")["code"] == "other-cluster"
    assert cluster.plan is None

    assert follow_advice() == ["set-aside-required"]

    assert [member.host for member in cluster.plan.inputs.members] == ["n3", "n1", "n2"]
    assert (cluster.plan.revision, cluster.plan.first_revision) == (700, 9000 + REVISION_BUMP)
    assert not cluster.plan.inputs.is_database_only
    assert "newer" not in " ".join(cluster.plan.warnings)


def test_previewed_command_still_works_after_a_wiped_member_has_started(cluster):
    command = run_command(f"{RESTORE} --copy-dir '/mnt/big disk'")["next_command"]
    cluster.members = (REBORN, *WIPED[1:])
    assert follow_advice(command) == []
    assert cluster.plan.inputs.copy_dir == "/mnt/big disk"


@pytest.mark.parametrize("name", ["n3", "n33"])
def test_member_that_is_not_lost_cannot_be_set_aside(cluster, name):
    cluster.members = (*WIPED[:2], SURVIVOR)
    result = run_command(f"{RESTORE} --set-aside {name}")
    assert (result["code"], result["next_command"]) == ("set-aside-not-lost", "stressor diagnose --cluster prod")


@pytest.mark.parametrize(
    ("state", "changes", "code"),
    [
        (healthy, {}, "quorum-holds"),
        (down, {}, "recovery-possible"),
        (down, {"distro": Distro.K3S, "unit": None}, "recovery-possible"),
    ],
)
def test_intact_majority_is_never_restored(cluster, state, changes, code):
    cluster.members = (REBORN, *(make_member(state, host, 700, **changes) for host in HOSTS[1:]))
    assert run_command(f"{RESTORE} --snapshot /backup.db --set-aside n1 --confirm prod")["code"] == code


@pytest.mark.parametrize("option", ["", "--from-member n3", f"--snapshot n3:{DB_PATH}"])
def test_database_beside_a_damaged_wal_is_restored_with_a_reason(cluster, option):
    cluster.members = (*WIPED[:2], make_member(damaged, "n3", 700))
    assert "it has revision 700" in run_command(f"{RESTORE} --snapshot /backup.db")["warnings"][1]
    assert follow_advice(f"{RESTORE} {option}") == ["checksum-missing"]
    assert (cluster.plan.revision, cluster.plan.inputs.is_database_only) == (700, True)


def test_intact_member_precedes_a_damaged_one_of_equal_revision(cluster):
    cluster.members = (WIPED[0], make_member(damaged, "n2", 700), SURVIVOR)
    assert (follow_advice(), cluster.plan.choice.from_member) == ([], "n3")


@pytest.mark.parametrize("is_learner", [True, False])
def test_stopped_learner_is_restored_from_its_database(cluster, is_learner):
    cluster.members = (*WIPED[:2], make_member(down, "n3", 700))
    cluster.stored_members = (ListedMember("3", "n3", (), is_learner=is_learner),)
    assert ("learner" in " ".join(run_command(RESTORE)["problems"])) is is_learner
    follow_advice()
    assert cluster.plan.inputs.is_database_only is is_learner


def test_unusable_snapshots_are_passed_over_with_a_warning(cluster):
    packed = replace(make_snapshot("/packed.zip", 0), database=None, age_s=1.0)
    cluster.snapshots += [make_snapshot("/bad.db", 600), make_snapshot("/foreign.db", 900, "other"), packed]
    cluster.damaged_paths = ["/bad.db"]
    assert follow_advice(f"{RESTORE} --snapshot /bad.db --confirm prod") == ["snapshot-damaged"]
    assert cluster.plan.revision == 500
    assert cluster.plan.warnings[1].startswith("/bad.db is newer")
    assert cluster.plan.warnings[2].endswith("unknown: /packed.zip")


def test_intact_majority_that_keeps_crashing_is_restored_with_a_reason(cluster):
    cluster.members = tuple(make_member(down, host, 700, log_tail=("panic: unheard of",)) for host in HOSTS)
    command = f"{RESTORE} --snapshot /backup.db"
    refusal = run_command(command)
    assert refusal["next_command"] == "stressor recover --cluster prod"
    assert "--accept majority=REASON" in str(refusal["problems"])
    assert follow_advice(f"{command} --accept 'majority=etcd panics at each start'") == []
    assert "it has revision 700" in str(cluster.plan.warnings)
    assert "etcd panics at each start" in str(cluster.plan.warnings)


def test_snapshot_with_other_peer_urls_is_of_unknown_origin(cluster):
    cluster.snapshots = [make_snapshot("/old.db", 500, None, (ListedMember("9", "n1", ("http://localhost:2380",)),))]
    assert follow_advice() == ["origin-unknown"]


def test_missing_source_and_url_say_where_to_put_the_file(cluster, monkeypatch, tmp_path):
    monkeypatch.chdir(tmp_path)
    cluster.snapshots = []
    refusal = run_command(RESTORE)
    url_refusal = run_command(f"{RESTORE} --snapshot s3://bucket/a.db?key=secret")
    assert (url_refusal["exit_code"], url_refusal["code"]) == (3, "snapshot-unreadable")
    assert (refusal["code"], "secret" in str(url_refusal)) == ("no-source", False)
    assert refusal["next_command"].endswith("--snapshot ./snapshot.db")
    cluster.snapshots = [make_snapshot(str(tmp_path / "snapshot.db"), 500)]
    assert follow_advice(refusal["next_command"]) == follow_advice(url_refusal["next_command"]) == []


def test_refusals_about_hosts_keep_the_other_options(cluster):
    cluster.inspection = replace(INSPECTION, kubectl=())
    refusal = run_command(run_command(f"{RESTORE} --set-aside n1 --powered-off n9")["next_command"])
    assert refusal["code"] == "host-not-ready"
    assert refusal["next_command"] == f"correct this, then: {RESTORE} --snapshot /backup.db --set-aside n1"


@pytest.mark.parametrize("has_db", [True, False])
def test_plan_warns_of_newer_data_that_is_served_from_deleted_files(cluster, has_db):
    cluster.members = (*WIPED[:2], replace(SURVIVOR, has_db=has_db))
    warnings = " ".join(run_command(RESTORE)["warnings"])
    assert ("n3 has the newer revision 700" in warnings) is not has_db


def fail_restore_at(cluster, action):
    """Return the command that failed."""
    command, cluster.failing_action = run_command(RESTORE)["next_command"], action
    assert run_command(command)["code"] == action
    cluster.failing_action = None
    return command


@pytest.mark.parametrize(("action", "is_kept"), [(RestoreAction.COPY_SNAPSHOT, True), (RestoreAction.STAGE, False)])
def test_failed_copy_keeps_the_restore_id_but_not_the_source(cluster, action, is_kept):
    command = fail_restore_at(cluster, action)
    restore_id = cluster.plan.inputs.restore_id
    cluster.snapshots.append(make_snapshot("/newer.db", 600))
    assert "/newer.db" in run_command(RESTORE)["next_command"]
    assert follow_advice(command) == []
    assert (cluster.plan.inputs.restore_id == restore_id) is is_kept


def test_failed_temporary_etcd_continues_from_the_database(cluster):
    cluster.members = (*WIPED[:2], SURVIVOR)
    command = fail_restore_at(cluster, RestoreAction.SAVE_SNAPSHOT)
    assert follow_advice(f"{command} --accept checksum=crashed --copy-dir /mnt") == ["copy-dir-differs"]
    assert (cluster.plan.revision, cluster.plan.inputs.is_database_only) == (700, True)


def test_i7_continuation_needs_the_name_of_a_member_that_was_rebuilt_since(cluster):
    cluster.members = (make_member(down, "n1", 700), *WIPED[1:])
    command = fail_restore_at(cluster, RestoreAction.STOP_CONTROL_PLANE)
    cluster.members = (REBORN, *WIPED[1:])
    assert run_command(command)["code"] == "source-unusable"
    assert follow_advice(f"{RESTORE} --snapshot /backup.db --confirm prod") == ["set-aside-required"]


def test_continuation_passes_a_quorum_that_depends_on_a_lost_member(cluster):
    cluster.members = (*WIPED[:2], SURVIVOR)
    command = fail_restore_at(cluster, RestoreAction.STOP_CONTROL_PLANE)
    cluster.members = (REBORN, WIPED[1], make_member(healthy, "n3", 700))
    assert follow_advice(command) == []


def test_i11_cluster_that_was_rebuilt_after_the_swap_is_not_stopped(cluster):
    command = fail_restore_at(cluster, RestoreAction.SWAP)
    cluster.members = (REBORN, *WIPED[1:])
    assert run_command(command)["code"] == "plan-outdated"
    cluster.members = WIPED
    assert follow_advice(command) == []


@pytest.mark.parametrize(
    "slow",
    [
        replace(WIPED[2], distro=None, is_installation_unread=True, problem="units: output incomplete after 6 s"),
        MemberFacts("n3", is_scan_missing=True, problem="processes: output incomplete after 10 s"),
    ],
    ids=["units", "processes"],
)
@pytest.mark.parametrize("source", ["", "--from-member n3", "--snapshot /backup.db"])
def test_member_that_is_not_read_in_time_is_not_taken_for_lost(cluster, slow, source):
    cluster.members = (*WIPED[:2], slow)
    result = run_command(f"{RESTORE} {source}")
    assert result["code"] == "inspection-failed"
    assert slow.problem in json.dumps(result)
    assert "power" not in json.dumps(result)
    assert run_command(f"{RESTORE} --snapshot /backup.db --powered-off n3")["code"] == "host-is-on"


@pytest.mark.parametrize("slow_host", ["n3", "cp1"])
def test_host_whose_inspection_times_out_is_not_taken_for_lost(cluster, monkeypatch, slow_host):
    inspections = {host: INSPECTION for host in HOSTS if host != slow_host}
    monkeypatch.setattr(survey, "inspect_hosts", lambda *_: (inspections, {slow_host: "no result within 60 s"}))
    monkeypatch.setattr(survey, "list_answering_hosts", lambda *_: [slow_host])
    cluster.snapshots = []
    assert run_command(RESTORE)["code"] == "inspection-failed"


def test_query_that_times_out_does_not_count_as_a_missing_unit(cluster):
    cluster.inspection = replace(INSPECTION, has_api_manifest=False, timed_out_programs=("systemctl",))
    assert run_command(RESTORE)["code"] == "inspection-failed"
