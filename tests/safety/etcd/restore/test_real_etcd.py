"""`stressor etcd restore` on real etcd 3.5 and 3.6. The diagnosis and Kubernetes are imitations."""

import base64
import contextlib
import itertools
import json
import os
import re
import shutil
import signal
import stat
import subprocess
import threading
import time
import traceback
import warnings
import zipfile
from dataclasses import replace

import pytest

from stressor.base.common.polling import poll_while
from stressor.base.errors import ExitCode
from stressor.safety.etcd.maintenance.snapshot import EtcdSnapshot, get_snapshot_dir, record_snapshot
from stressor.safety.etcd.model.readings import Distro
from stressor.safety.etcd.recover.restore_steps.model import REVISION_BUMP, FileLocation, RestoreAction
from stressor.safety.etcd.restore import service, verification
from stressor.safety.etcd.restore.executor import RestoreExecutor
from stressor.safety.etcd.restore.manual_restore import verify_restore
from stressor.safety.etcd.restore.model import RestoreChoice
from stressor.safety.etcd.restore.render import ACTION_TITLES, render_result_json, render_result_text
from tests.support.etcd_clusters import HOSTS, damaged, down, healthy
from tests.support.etcd_members import MEMBER_LIST
from tests.support.restore_cluster import (
    ETCD_UID,
    assert_old_member_is_rejected,
    emptied,
    make_request,
    put_key,
    put_namespace,
    read_keys,
    save_snapshot,
    start_cluster,
)

# A forked copy of the test is killed. The threads that Python warns of are the test runner's.
pytestmark = [
    pytest.mark.lab,
    pytest.mark.no_cluster,
    pytest.mark.timeout(600),
    pytest.mark.filterwarnings("ignore:This process .* is multi-threaded"),
]

VERSIONS = ("3.5", "3.6")
SURVIVOR = {"n1": down, "n2": emptied, "n3": emptied}
ALL_EMPTY = dict.fromkeys(HOSTS, emptied)
SECRET = b"a value that must stay in etcd"


def start_filled_cluster(stack, tmp_path, distro=Distro.KUBEADM, **options):
    """Return a cluster whose snapshot has the key `early`, and lacks the key `late`."""
    etcds, hosts = start_cluster(stack, tmp_path, distro, **options)
    put_namespace(etcds)
    put_key(etcds, b"early", SECRET)
    save_snapshot(etcds, hosts.snapshot)
    put_key(etcds, b"late")
    # etcd commits to its database every 100 ms.
    databases = [member.data / "member/snap/db" for member in etcds.members]
    assert not poll_while(lambda: [path for path in databases if b"late" not in path.read_bytes()], 10.0, 0.02)
    return etcds, hosts


def from_snapshot(hosts, states=ALL_EMPTY, **options):
    return make_request(hosts, states, snapshot=FileLocation("", str(hosts.snapshot)), **options)


def restore(request, expected=ExitCode.PASS):
    result = service.run_restore(request)
    assert result.exit_code is expected, render_result_text(result)
    return result


def list_committed_keys(etcds, member):
    answer = etcds.request(member, "/v3/kv/range", {"key": "aw==", "range_end": "bA==", "serializable": True})
    return [base64.b64decode(pair["key"]) for pair in answer["kvs"]]


@pytest.mark.parametrize("version", VERSIONS)
def test_survivor_keeps_everything_that_it_had_committed(stack, tmp_path, version):
    etcds, hosts = start_cluster(stack, tmp_path, Distro.KUBEADM, version=version)
    running = hosts.list_running("n1")
    put_namespace(etcds)
    acknowledged = []

    def write_until_failure():
        for number in itertools.count():
            try:
                put_key(etcds, b"k%06d" % number)
            except OSError:
                return
            acknowledged.append(b"k%06d" % number)

    writer = threading.Thread(target=write_until_failure)
    writer.start()
    while len(acknowledged) < 50 and writer.is_alive():
        time.sleep(0.01)
    for member in etcds.members[1:]:
        hosts.destroy(member)
    writer.join()
    committed = list_committed_keys(etcds, etcds.members[0])

    result = restore(make_request(hosts, SURVIVOR, from_member="n1"))

    assert read_keys(etcds) == committed
    assert len(acknowledged) >= 50
    assert committed[: len(acknowledged)] == acknowledged
    assert "may be lost" in result.warnings[0]
    assert "standby instances" in result.scope[0]
    assert [hosts.list_running(host) for host in HOSTS] == [running] * 3
    assert (hosts.folder / "jobs").read_text() == "suspended\n"
    assert_old_member_is_rejected(etcds, etcds.members[0])


@pytest.mark.parametrize("version", VERSIONS)
def test_i7_snapshot_gives_exactly_its_keys_and_nothing_is_deleted(stack, tmp_path, version):
    etcds, hosts = start_cluster(stack, tmp_path, Distro.SYSTEMD, version=version)
    put_namespace(etcds)
    keys = [b"large-%d" % number for number in range(10)]
    for key in keys:
        put_key(etcds, key, SECRET + os.urandom(2**20))
    save_snapshot(etcds, hosts.snapshot)
    assert hosts.snapshot.stat().st_size > 8 * 2**20
    put_key(etcds, b"late")
    for member in etcds.members:
        member.signal(signal.SIGKILL)
    old_files = {member.name: (member.data / "member/snap/db").read_bytes() for member in etcds.members}

    result = restore(from_snapshot(hosts, dict.fromkeys(HOSTS, damaged)))

    assert read_keys(etcds) == keys
    for member in etcds.members:
        work_dir = member.data / "stressor-r1"
        assert (work_dir / "old-member/snap/db").read_bytes() == old_files[member.name]
        assert f"{work_dir}/old-member" in " ".join(result.notes)
        assert stat.S_IMODE((work_dir / "snapshot.db").stat().st_mode) == 0o600
        assert (member.data / "member/snap/db").stat().st_uid == ETCD_UID
    (journal,) = (hosts.folder / "state/restore/prod").iterdir()
    assert journal.name == "stressor-r1.json"
    assert SECRET not in journal.read_bytes()
    assert (hosts.folder / "jobs").read_text() == "suspended\n"


def run_until_killed(request, is_kill_point):
    """Run the command in a child that gets SIGKILL after a step, before it is journaled. Return its exit code."""
    with warnings.catch_warnings():
        warnings.simplefilter("ignore", DeprecationWarning)
        pid = os.fork()
    if pid:
        return os.waitstatus_to_exitcode(os.waitpid(pid, 0)[1])
    perform = RestoreExecutor._perform

    def perform_and_die(executor, stage):
        problems = perform(executor, stage)
        if not problems and is_kill_point(stage[0].action):
            os.kill(os.getpid(), signal.SIGKILL)
        return problems

    RestoreExecutor._perform = perform_and_die
    try:
        result = service.run_restore(request)
        print(render_result_text(result), flush=True)
        os._exit(result.exit_code)
    finally:
        traceback.print_exc()
        os._exit(1)


@pytest.mark.parametrize("version", VERSIONS)
@pytest.mark.parametrize(
    ("distro", "source", "keys"),
    [(Distro.KUBEADM, "survivor", [b"early", b"late"]), (Distro.SYSTEMD, "snapshot", [b"early"])],
)
def test_i7_restore_killed_after_any_step_completes_on_rerun(stack, tmp_path, version, distro, source, keys):
    etcds, hosts = start_filled_cluster(stack, tmp_path, distro, version=version)
    for member in etcds.members[1 if source == "survivor" else 0 :]:
        hosts.destroy(member)
    request = make_request(hosts, SURVIVOR, from_member="n1") if source == "survivor" else from_snapshot(hosts)
    kills = tmp_path / "kills"
    kills.mkdir()

    def is_first_time(action):
        is_first = not (kills / action).exists()
        (kills / action).touch()
        return is_first

    for attempt in itertools.count(1):
        options = replace(request.options, recovery_id=f"r{attempt}")
        if (exit_code := run_until_killed(replace(request, options=options), is_first_time)) != -signal.SIGKILL:
            break

    assert exit_code == 0
    unused = {RestoreAction.INSTALL_TOOLS}
    if source == "snapshot":
        unused |= {RestoreAction.COPY_DATA, RestoreAction.SAVE_SNAPSHOT}
    assert set(os.listdir(kills)) == ACTION_TITLES.keys() - unused
    assert read_keys(etcds) == keys
    assert [sorted(os.listdir(member.data)) for member in etcds.members] == [["member", "stressor-r1"]] * 3
    assert "late" not in (hosts.folder / "jobs").read_text()


@pytest.mark.parametrize("version", VERSIONS)
def test_lost_hosts_must_be_declared_off_and_cannot_join_afterwards(stack, tmp_path, version):
    etcds, hosts = start_filled_cluster(stack, tmp_path, version=version)
    for member in etcds.members[1:]:
        member.signal(signal.SIGKILL)

    refusal = restore(make_request(hosts, {"n1": down}, from_member="n1", powered_off=("n2",)), ExitCode.REFUSED)
    assert refusal.code == "not-declared-powered-off"
    assert refusal.next_step.endswith("--from-member n1 --powered-off n2 --powered-off n3")
    result = restore(make_request(hosts, {"n1": down}, from_member="n1", powered_off=("n2", "n3")))

    assert read_keys(replace(etcds, members=etcds.members[:1])) == [b"early", b"late"]
    assert [step.commands[0][1:4] for step in result.manual_steps] == [("member", "add", "n2"), ("member", "add", "n3")]
    assert "tolerates no failure" in " ".join(result.warnings)
    assert_old_member_is_rejected(etcds, etcds.members[1])


def test_faults_of_the_snapshot_or_a_host_are_refused_before_anything_is_stopped(stack, tmp_path):
    etcds, hosts = start_filled_cluster(stack, tmp_path, names=("n1",))
    root, intact, running = hosts.folder / "n1", hosts.snapshot.read_bytes(), hosts.list_running("n1")

    def get_refusal(**options):
        result = restore(from_snapshot(hosts, {"n1": damaged}, **options), ExitCode.REFUSED)
        assert (hosts.list_running("n1"), os.listdir(etcds.members[0].data)) == (running, ["member"])
        return result.code, " ".join(result.problems)

    for content in (intact[:-4096], intact[: len(intact) // 2], intact.replace(b"early", b"wrong"), b"", b"text\n"):
        hosts.snapshot.write_bytes(content)
        assert get_refusal()[0] == "snapshot-damaged"
    hosts.snapshot.unlink()
    assert get_refusal()[0] == "snapshot-unreadable"
    hosts.snapshot.write_bytes(intact)
    assert get_refusal(cluster_uid="another", origin_reason="I am sure")[0] == "other-cluster"
    assert get_refusal(cluster_uid=None)[0] == "origin-unknown"

    (root / "bin/etcdutl").rename(root / "etcdutl")
    assert "n1 lacks etcd, etcdctl and etcdutl" in get_refusal()[1]
    (root / "etcdutl").rename(root / "bin/etcdutl")
    space = shutil.disk_usage(etcds.members[0].data)
    subprocess.run(("mount", "-o", f"remount,size={space.used + 2**26}", etcds.members[0].data), check=True)
    assert "64 MiB free, and the restore needs" in get_refusal()[1]
    subprocess.run(("mount", "-o", f"remount,size={space.total}", etcds.members[0].data), check=True)

    (backup := root / "etc/kubernetes/manifests/etcd.yaml.bak").write_text("metadata:\n  name: etcd\n")
    problems = restore(from_snapshot(hosts, {"n1": damaged}), ExitCode.REFUSED).problems
    assert "the kubelet also starts pods from" in problems[0]
    backup.unlink()

    (root / "var/lib/stressor/restore").mkdir(parents=True)
    (root / "var/lib/stressor/restore/active").write_text("stressor-of-a-colleague\n")
    assert get_refusal()[0] == "other-restore"
    assert service.abandon_restore(from_snapshot(hosts, {"n1": damaged})).verdict == "the restore is abandoned"

    result = restore(from_snapshot(hosts, {"n1": damaged}, cluster_uid=None, origin_reason="from the nightly backup"))
    assert "from the nightly backup" in " ".join(result.warnings)
    assert read_keys(etcds) == [b"early"]


@pytest.mark.parametrize(
    ("distro", "path"),
    [
        (Distro.KUBEADM, "active/kube-controller-manager.service"),
        (Distro.SYSTEMD, "etc/kubernetes/manifests/kube-controller-manager.yaml"),
    ],
)
def test_i3_controller_that_would_keep_running_refuses_the_restore(stack, tmp_path, distro, path):
    etcds, hosts = start_filled_cluster(stack, tmp_path, distro=distro, names=("n1",))
    controller = hosts.folder / "n1" / path
    controller.touch()
    refusal = restore(from_snapshot(hosts, {"n1": damaged}), ExitCode.REFUSED)
    assert refusal.code == "host-not-ready"
    assert controller.name in refusal.problems[0]
    controller.unlink()
    restore(from_snapshot(hosts, {"n1": damaged}))
    assert read_keys(etcds) == [b"early"]


def test_survivor_that_cannot_be_copied_is_replaced_by_a_snapshot(stack, tmp_path):
    etcds, hosts = start_filled_cluster(stack, tmp_path)
    for member in etcds.members[1:]:
        hosts.destroy(member)
    (etcds.members[0].data / "member/unreadable").symlink_to("nowhere")

    failure = restore(make_request(hosts, SURVIVOR, from_member="n1"), ExitCode.FAILED)
    assert (failure.code, hosts.list_running("n1")) == ("copy_data", [])
    assert "--snapshot FILE" in failure.notes[-1]
    assert "continue the unfinished restore" in service.show_restore_plan(make_request(hosts, SURVIVOR), False).verdict
    restore(from_snapshot(hosts, SURVIVOR))

    assert read_keys(etcds) == [b"early"]


def test_i11_unfinished_restore_is_not_continued_on_a_quorum_or_with_another_source(stack, tmp_path):
    etcds, hosts = start_filled_cluster(stack, tmp_path)
    for member in etcds.members[1:]:
        hosts.destroy(member)
    request = make_request(hosts, SURVIVOR, from_member="n1")
    assert run_until_killed(request, lambda action: action is RestoreAction.SWAP) == -signal.SIGKILL

    repaired = make_request(hosts, dict.fromkeys(HOSTS, healthy), from_member="n1")
    assert restore(repaired, ExitCode.REFUSED).code == "quorum-holds"
    assert restore(from_snapshot(hosts, SURVIVOR), ExitCode.REFUSED).code == "source-differs"
    assert hosts.list_running("n1") == []
    restore(make_request(hosts, SURVIVOR))

    assert read_keys(etcds) == [b"early", b"late"]


@pytest.mark.parametrize(("fault", "action"), [("dead-kubelet", "check_nodes"), ("rejects-writes", "check_write")])
def test_i12_restored_etcd_does_not_hide_a_broken_node_or_api_server(stack, tmp_path, fault, action):
    etcds, hosts = start_filled_cluster(stack, tmp_path)
    for member in etcds.members:
        hosts.destroy(member)
    (hosts.folder / "n2" / fault).touch()

    result = restore(replace(from_snapshot(hosts), start_limit_s=6.0), ExitCode.UNVERIFIED_HOSTS)

    assert (result.code, [problem.split(":")[0] for problem in result.problems]) == (action, ["n2"])
    assert "kube-controller-manager" in hosts.list_running("n1")


@pytest.mark.parametrize(
    ("fault", "action", "text"),
    [
        ("n1/lacks-key", "check_secrets", "--encryption-provider-config"),
        ("n1/not-ready", "check_ready", "n1: [-]etcd failed"),
        ("dead-kube-scheduler", "check_controllers", "kube-scheduler: no instance renews"),
    ],
)
def test_i12_unusable_control_plane_fails_restore_and_verify_until_repaired(stack, tmp_path, fault, action, text):
    etcds, hosts = start_filled_cluster(stack, tmp_path, names=("n1",))
    hosts.destroy(etcds.members[0])
    (hosts.folder / fault).touch()
    request = replace(from_snapshot(hosts, {"n1": emptied}), start_limit_s=6.0)
    member = healthy("n1", members=MEMBER_LIST[:1], data_dir=str(etcds.members[0].data))
    check = replace(request, choice=RestoreChoice(), collect_facts=lambda *_: (member,))

    for result in (service.run_restore(request), verify_restore(check)):
        assert (result.exit_code, result.code) == (ExitCode.UNVERIFIED_HOSTS, action)
        assert text in render_result_json(result, "prod")
        assert "a-listed-secret" not in (hosts.folder / "n1/run/stressor/restore/output").read_text()
    (hosts.folder / fault).unlink()
    assert verify_restore(check).exit_code is ExitCode.PASS


@pytest.mark.parametrize("version", VERSIONS)
def test_client_that_keeps_writing_does_not_block_the_restore(stack, tmp_path, monkeypatch, version):
    etcds, hosts = start_filled_cluster(stack, tmp_path, version=version)
    for member in etcds.members:
        hosts.destroy(member)
    finished = threading.Event()

    def write_until_finished():
        while not finished.wait(0.001):
            with contextlib.suppress(OSError):
                put_key(etcds, b"busy")

    for _ in range(4):
        writer = threading.Thread(target=write_until_finished)
        writer.start()
        stack.callback(writer.join)
    stack.callback(finished.set)
    find_problems = verification.find_member_problems

    def require_one_revision(output, plan, hash_revision):
        if hash_revision is None:
            return ["the client has not written between the hashes yet"]
        # A retry could pass by luck, in a pause between two writes.
        assert find_problems(output, plan, hash_revision) == []
        return []

    monkeypatch.setattr(verification, "find_member_problems", require_one_revision)
    restore(from_snapshot(hosts))


@pytest.mark.parametrize("version", VERSIONS)
def test_damaged_wal_is_reported_and_the_database_alone_is_restored(stack, tmp_path, version):
    etcds, hosts = start_filled_cluster(stack, tmp_path, version=version)
    for member in etcds.members[1:]:
        hosts.destroy(member)
    etcds.members[0].signal(signal.SIGKILL)
    (wal,) = etcds.members[0].data.glob("member/wal/*.wal")
    wal.write_bytes(wal.read_bytes().replace(b"early", b"wrong"))

    failure = restore(make_request(hosts, SURVIVOR, from_member="n1"), ExitCode.FAILED)
    assert re.search("the temporary etcd exited: .*crc mismatch", failure.problems[0])
    assert "--accept checksum=" in " ".join(failure.notes)
    restore(make_request(hosts, SURVIVOR, from_member="n1", checksum_reason="the WAL is damaged"))

    assert read_keys(etcds) == [b"early", b"late"]


def test_copy_dir_keeps_the_copies_off_the_disk_of_etcd(stack, tmp_path):
    etcds, hosts = start_filled_cluster(stack, tmp_path)
    for member in etcds.members[1:]:
        hosts.destroy(member)
    copy_dir = tmp_path / "the  $copies"
    request = make_request(hosts, SURVIVOR, from_member="n1", copy_dir=str(copy_dir))

    assert "Create that directory" in restore(request, ExitCode.REFUSED).problems[0]
    copy_dir.mkdir()
    (copy_dir / "stressor-r1-n2").symlink_to(tmp_path)
    assert "is a link or has another owner" in restore(request, ExitCode.REFUSED).problems[0]
    (copy_dir / "stressor-r1-n2").unlink()
    result = restore(request)

    assert read_keys(etcds) == [b"early", b"late"]
    assert sorted(os.listdir(etcds.members[0].data / "stressor-r1")) == ["old-member", "staged"]
    assert [stat.S_IMODE(path.stat().st_mode) for path in copy_dir.iterdir()] == [0o700] * 3
    assert str(copy_dir) in result.notes[-1]


@pytest.mark.parametrize("version", VERSIONS)
def test_quota_alarm_of_the_snapshot_is_cleared(stack, tmp_path, version):
    etcds, hosts = start_filled_cluster(stack, tmp_path, names=("n1",), version=version)
    alarm = {"action": "ACTIVATE", "alarm": "NOSPACE", "memberID": put_key(etcds, b"last")["member_id"]}
    etcds.request(etcds.members[0], "/v3/maintenance/alarm", alarm)
    save_snapshot(etcds, hosts.snapshot)
    hosts.destroy(etcds.members[0])

    result = restore(from_snapshot(hosts, {"n1": emptied}))

    assert "NOSPACE" in " ".join(result.warnings)
    assert int(put_key(etcds, b"new")["revision"]) > REVISION_BUMP


def test_kubernetes_starts_without_a_host_that_died_after_etcd_was_restored(stack, tmp_path):
    etcds, hosts = start_filled_cluster(stack, tmp_path)
    for member in etcds.members:
        hosts.destroy(member)
    killed = run_until_killed(from_snapshot(hosts), lambda action: action is RestoreAction.START_API_SERVERS)
    assert killed == -signal.SIGKILL
    remaining = {"n1": emptied, "n2": emptied}

    assert restore(from_snapshot(hosts, remaining), ExitCode.UNVERIFIED_HOSTS).code == "start_api_servers"
    result = restore(from_snapshot(hosts, remaining, powered_off=("n3",)))

    assert "on n1, n2; ready API servers that accept a write and read Secrets: 2;" in result.verdict
    assert result.verdict.endswith("Ready nodes: 2")


def test_i12_verify_fails_while_the_controllers_are_parked(stack, tmp_path):
    etcds, hosts = start_filled_cluster(stack, tmp_path, names=("n1",))
    hosts.destroy(etcds.members[0])
    request = from_snapshot(hosts, {"n1": emptied})
    assert run_until_killed(request, lambda action: action is RestoreAction.SUSPEND_JOBS) == -signal.SIGKILL
    member = healthy("n1", members=MEMBER_LIST[:1], data_dir=str(etcds.members[0].data))
    check = replace(request, choice=RestoreChoice(), collect_facts=lambda *_: (member,))

    unfinished = verify_restore(check)
    restore(request)

    assert unfinished.exit_code is ExitCode.UNVERIFIED_HOSTS
    assert "kube-controller-manager.yaml" in unfinished.problems[0]
    assert verify_restore(check).exit_code is ExitCode.PASS


def test_plan_lists_the_sources_newest_first_and_changes_nothing(stack, tmp_path):
    etcds, hosts = start_filled_cluster(stack, tmp_path)
    record = EtcdSnapshot(str(hosts.snapshot), "n2", time.time() - 3 * 3600, hosts.snapshot.stat().st_size, "", 0)
    record_snapshot(get_snapshot_dir(hosts.folder / "state", "prod"), record)
    for member in etcds.members[1:]:
        hosts.destroy(member)
    request, running = make_request(hosts, SURVIVOR), hosts.list_running("n1")

    plan = service.show_restore_plan(request, False)

    sources = json.loads(render_result_json(plan, "prod"))["sources"]
    assert [(source["kind"], source["revision"]) for source in sources] == [("member", 4), ("snapshot", 3)]
    assert "3 hours old, revision 3" in " ".join(render_result_text(plan).split())
    assert (
        plan.next_step
        == "stressor etcd restore --cluster prod --from-member n1 --set-aside n2 --set-aside n3 --confirm prod"
    )
    assert "is newer than this source" in service.show_restore_plan(from_snapshot(hosts, SURVIVOR), False).warnings[1]
    assert restore(request, ExitCode.REFUSED).next_step == plan.next_step
    assert (hosts.list_running("n1"), os.listdir(etcds.members[0].data)) == (running, ["member"])


@pytest.mark.parametrize("distro", [Distro.RKE2, Distro.K3S])
def test_rancher_distributions_get_printed_steps_with_the_snapshot_that_was_found(stack, tmp_path, distro):
    etcds, hosts = start_filled_cluster(stack, tmp_path)
    hosts.distro = distro
    for host in HOSTS:
        (hosts.folder / host / "bin" / distro).symlink_to("/bin/true")
    root_dir = hosts.folder / "n2/rancher"
    archive_path = root_dir / "server/db/snapshots/etcd-snapshot-n2-1767000000.zip"
    archive_path.parent.mkdir(parents=True)
    with zipfile.ZipFile(archive_path, "w", zipfile.ZIP_DEFLATED) as archive:
        archive.write(hosts.snapshot, "etcd-snapshot-n2-1767000000")

    (root_dir / "server/token").write_text("a token")

    def emptied_server(host, distro, **flags):
        return emptied(host, distro, **{**flags, "data_dir": f"{hosts.folder}/{host}/rancher/server/db/etcd"})

    request = make_request(hosts, dict.fromkeys(HOSTS, emptied_server))
    plan = service.show_restore_plan(request, False)

    (reset,) = (step for step in plan.manual_steps if step.action is RestoreAction.RESET)
    unpacked = root_dir / "server/stressor-r1.db"
    assert (reset.hosts, reset.commands[-1][-2]) == (("n2",), f"--cluster-reset-restore-path={unpacked}")
    (unpack,) = (step for step in plan.manual_steps if step.action is RestoreAction.CHECK_SNAPSHOT)
    assert unpack.commands[0][-2:] == (str(archive_path), str(unpacked))
    assert not re.search(r"SNAPSHOT|\bDATA_DIR|_OF_", render_result_text(plan))
    assert plan.sources[0].revision == 3
    chosen = replace(request, choice=replace(request.choice, snapshot=FileLocation("n2", str(archive_path))))
    assert restore(chosen, ExitCode.REFUSED).code == "not-performed"
    marker = hosts.folder / f"n3/etc/rancher/{distro}/config.yaml.d/50-rancher.yaml"
    marker.parent.mkdir(parents=True)
    marker.touch()
    assert "Restore through Rancher" in service.show_restore_plan(request, False).problems[0]
    assert read_keys(etcds) == [b"early", b"late"]


def test_copy_of_a_members_database_is_restored_once_that_is_accepted(tmp_path):
    with contextlib.ExitStack() as stack:
        etcds, hosts = start_filled_cluster(stack, tmp_path)
        shutil.copyfile(etcds.members[0].data / "member/snap/db", hosts.snapshot)
        for member in etcds.members:
            hosts.destroy(member)
        assert restore(from_snapshot(hosts), ExitCode.REFUSED).code == "checksum-missing"
        restore(from_snapshot(hosts, checksum_reason="the only backup"))
        assert read_keys(etcds) == [b"early", b"late"]
