"""When `stressor etcd restore` refuses, what it plans, and how it reads its checks."""

import json
from dataclasses import replace

import pytest

from stressor.base.errors import JournalError
from stressor.safety.etcd.model.facts import MemberFacts
from stressor.safety.etcd.model.readings import Alarm, Distro, FilesystemSpace, ListedMember, ResetFlag
from stressor.safety.etcd.recover.restore_steps.model import REVISION_BUMP, FileLocation, RestoreAction
from stressor.safety.etcd.recover.restore_steps.planner import build_restore_steps, is_lost
from stressor.safety.etcd.restore import continuation, host_checks, planner, refusals, verification
from stressor.safety.etcd.restore.checkpoint import RestoreJournal
from stressor.safety.etcd.restore.executor import list_stages
from stressor.safety.etcd.restore.model import (
    DatabaseSummary,
    HostFile,
    HostInspection,
    InstalledTool,
    RestoreChoice,
    RestoreProgress,
    RestoreRefused,
    RestoreSource,
)
from stressor.safety.etcd.restore.render import ACTION_TITLES, describe_undo
from tests.support.etcd_clusters import HOSTS, OPTIONS, diagnose_facts, down, healthy, leaderless, stopped, unreachable
from tests.support.etcd_members import make_status

STORED_MEMBERS = tuple(ListedMember(host[1], host, (f"https://10.0.0.{host[1]}:2380",)) for host in HOSTS)
DATABASE = DatabaseSummary(500, "3.6.0", STORED_MEMBERS, "uid")
SNAPSHOT = RestoreSource(FileLocation("", "/backup.db"), False, 2**20, 60.0, DATABASE)
TOOLS = {name: InstalledTool(f"/usr/bin/{name}", "3.6.5", name == "etcdutl") for name in ("etcd", "etcdctl", "etcdutl")}
INSPECTION = HostInspection(
    tools=TOOLS,
    image="example.test:5000/etcd:3.6.5-0",
    has_data_dir=True,
    is_data_dir_in_manifest=True,
    free_bytes=2**30,
    has_api_manifest=True,
    units=("kubelet.service",),
    kubectl=("kubectl",),
)


def emptied(host, distro=Distro.KUBEADM, **changes):
    urls = {"peer_urls": (f"https://10.0.0.{host[1]}:2380",), "client_urls": (f"https://10.0.0.{host[1]}:2379",)}
    return down(host, distro, **{"has_db": False, "member_name": host, **urls, **changes})


ALL_EMPTY = tuple(map(emptied, HOSTS))


def plan(facts=ALL_EMPTY, source=SNAPSHOT, inspection=INSPECTION, cluster_uid="uid", failures=(), known=(), **choice):
    view = refusals.require_lost_majority(facts, diagnose_facts(*facts), OPTIONS, RestoreChoice(**choice))
    inspections = {member.host: inspection for member in view.members if not is_lost(view, member)}
    survey = planner.ClusterSurvey(view, cluster_uid, inspections, dict(failures), ("w1", "w2"), (source,))
    survey = replace(survey, **dict(known))
    return planner.plan_restore(survey, source, RestoreChoice(snapshot=source.location, **choice))


def get_refusal(*args, **options):
    with pytest.raises(RestoreRefused) as caught:
        plan(*args, **options)
    return caught.value


def change_database(**changes):
    return replace(SNAPSHOT, database=replace(DATABASE, **changes))


def disk_full(host):
    return down(host, log_tail=("no space left on device",), storage=FilesystemSpace(0))


@pytest.mark.parametrize(
    ("facts", "code"),
    [
        ((healthy("n1"), healthy("n2"), emptied("n3")), "quorum-holds"),
        (tuple(map(down, HOSTS)), "recovery-possible"),
        ((leaderless("n1"), stopped("n2"), emptied("n3")), "recovery-possible"),
        ((leaderless("n1"), down("n2"), unreachable("n3")), "recovery-possible"),
        (tuple(map(leaderless, HOSTS)), "no-step-left"),
        (tuple(map(disk_full, HOSTS)), "quorum-unattainable"),
        (
            (emptied("n1", reset_flags=(ResetFlag("force-new-cluster", "etcd.yaml"),)), *ALL_EMPTY[1:]),
            "quorum-unattainable",
        ),
        ((emptied("n1", is_start_config_unread=True), *ALL_EMPTY[1:]), "quorum-unattainable"),
        (tuple(emptied(host, Distro.TALOS) for host in HOSTS), "vendor-managed"),
    ],
)
def test_i11_restore_is_refused_while_anything_gentler_could_work_or_a_start_is_unsafe(facts, code):
    assert get_refusal(facts, powered_off=("n3",)).code == code


@pytest.mark.parametrize(
    "facts",
    [
        tuple(map(healthy, HOSTS)),
        tuple(map(leaderless, HOSTS)),
        tuple(map(disk_full, HOSTS)),
        (down("n1"), down("n2"), down("n3", reset_flags=(ResetFlag("force-new-cluster", "etcd.yaml"),))),
    ],
)
def test_reason_does_not_override_a_viable_majority_or_an_unsafe_start(facts):
    assert get_refusal(facts, majority_reason="it crashes").code == get_refusal(facts).code


def test_every_absent_host_and_member_must_be_declared_off_by_name():
    facts, failures = (emptied("n1"), unreachable("n2")), {"cp1": "unreachable"}
    refusal = get_refusal(facts, failures=failures)
    assert refusal.next_step.endswith("--powered-off n2 --powered-off cp1 --powered-off n3")
    restore = plan(facts, failures=failures, powered_off=("n2", "n3", "cp1", "w2"))
    assert ([member.host for member in restore.inputs.members], restore.nodes) == (["n1"], ("n1", "w1"))


@pytest.mark.parametrize(
    ("third", "name", "code"),
    [
        (emptied("n3"), "n3", "host-is-on"),
        (MemberFacts("n3", problem="timed out", is_scan_missing=True), "n3", "host-is-on"),
        (emptied("n3"), "n33", "unknown-host"),
    ],
)
def test_wrong_declaration_is_refused(third, name, code):
    assert get_refusal((*ALL_EMPTY[:2], third), powered_off=(name,)).code == code


@pytest.mark.parametrize(
    ("source", "cluster_uid", "code"),
    [
        (change_database(cluster_uid="other"), "uid", "other-cluster"),
        (replace(change_database(cluster_uid="other"), is_recorded=True), "uid", "other-cluster"),
        (change_database(cluster_uid=None, lacks_namespace=True), "uid", "other-cluster"),
        (change_database(alarms=frozenset({Alarm.CORRUPT})), "uid", "source-unusable"),
        (change_database(revision=0), "uid", "source-unusable"),
        (change_database(version="3.7.0"), "uid", "source-too-new"),
    ],
)
def test_no_reason_overrides_a_foreign_or_unusable_snapshot(source, cluster_uid, code):
    assert get_refusal(source=source, cluster_uid=cluster_uid, origin_reason="I am sure").code == code


@pytest.mark.parametrize(("stored_uid", "cluster_uid"), [("uid", None), (None, "uid"), (None, None)])
def test_unknown_origin_needs_a_reason_or_a_record(stored_uid, cluster_uid):
    source = change_database(cluster_uid=stored_uid)
    assert get_refusal(source=source, cluster_uid=cluster_uid).code == "origin-unknown"
    assert plan(source=source, cluster_uid=cluster_uid, origin_reason="ticket 7").warnings[-1].endswith("ticket 7")
    assert plan(source=replace(source, is_recorded=True), cluster_uid=cluster_uid).revision == 500


@pytest.mark.parametrize(
    ("changes", "text"),
    [
        ({"free_bytes": 100 * 2**20}, "100 MiB free, and the restore needs 130 MiB"),
        ({"free_bytes": None}, "could not be read"),
        ({"tools": {}}, "lacks etcd, etcdctl and etcdutl"),
        ({"image": "example.test/etcd:3.7.21-0"}, "Found: etcd 3.6.5"),
        ({"has_data_dir": False}, "has no directory /var/lib/etcd"),
        ({"is_data_dir_in_manifest": False}, "does not mount"),
        ({"has_api_manifest": False}, "no API server was found"),
        ({"kubectl": ()}, "needs kubectl"),
        ({"missing_programs": ("pgrep",)}, "lacks pgrep"),
    ],
)
def test_host_that_is_not_ready_is_refused(changes, text):
    refusal = get_refusal(inspection=replace(INSPECTION, **changes))
    assert (refusal.code, text in str(refusal)) == ("host-not-ready", True), refusal


def test_tools_come_from_the_host_then_from_the_image():
    old_tools = {"etcd": InstalledTool("/e", "3.5.21"), "etcdctl": InstalledTool("/c", "3.5.21", True)}
    assert host_checks.choose_tools(HostInspection(tools=old_tools)).etcdutl == "/c"
    restore = plan(inspection=replace(INSPECTION, tools=old_tools, is_image_cached=True))
    assert {member.tools.image for member in restore.inputs.members} == {INSPECTION.image}


def test_each_action_is_one_stage_with_a_title():
    """The journal records progress by action."""
    inputs = plan(inspection=replace(INSPECTION, tools={}, is_image_cached=True)).inputs
    for variant in (inputs, replace(inputs, has_survivor=True, snapshot=None)):
        actions = [stage[0].action for stage in list_stages(build_restore_steps(variant))]
        assert len(set(actions)) == len(actions)
        assert set(actions) <= ACTION_TITLES.keys()


def test_copied_file_does_not_look_newer_than_its_data():
    copied = replace(change_database(revision=100), age_s=1.0)
    unreadable = replace(SNAPSHOT, database=None, problem="damaged", age_s=0.0)
    assert planner.sort_sources((unreadable, copied, SNAPSHOT)) == (SNAPSHOT, copied, unreadable)


def test_journal_keeps_the_whole_plan_and_a_damaged_one_is_not_ignored(tmp_path):
    journal = RestoreJournal(tmp_path)
    progress = RestoreProgress(plan((*ALL_EMPTY[:2], unreachable("n3")), powered_off=("n3",)), [RestoreAction.CLAIM])
    journal.save(progress)
    assert journal.load() == progress
    journal.path.write_text(journal.path.read_text()[:-20])
    with pytest.raises(JournalError, match="unfinished restore cannot be read"):
        journal.load()


def test_second_restore_starts_above_the_revisions_of_the_first(tmp_path):
    journal, first = RestoreJournal(tmp_path), plan()
    journal.save(RestoreProgress(first, [RestoreAction.START_ETCD]))
    journal.close("first")
    second = plan(known={"restored_revision": journal.find_restored_revision()})
    assert (first.first_revision, second.first_revision) == (500 + REVISION_BUMP, 500 + 2 * REVISION_BUMP)


def test_host_that_rejects_the_login_or_lacks_its_manifest_is_not_taken_for_lost():
    rejecting = (*ALL_EMPTY[:2], MemberFacts("n3", problem="permission denied", has_login_error=True))
    assert get_refusal(rejecting, known={"answering_hosts": ("n3",)}, powered_off=("n3",)).code == "host-is-on"
    assert get_refusal((*ALL_EMPTY[:2], replace(ALL_EMPTY[2], distro=None))).code == "etcd-not-installed"


def stop_after(action, restore=None):
    restore = restore or plan()
    actions = [stage[0].action for stage in list_stages(build_restore_steps(restore.inputs))]
    done = actions[: actions.index(action) + 1]
    return RestoreProgress(restore, done, done)


def restored(host):
    return healthy(host, status=(make_status(host, revision=REVISION_BUMP + 500),))


def test_i11_old_journal_gives_no_stale_success():
    verified = stop_after(RestoreAction.VERIFY)
    assert RestoreAction.VERIFY in continuation.list_lasting_actions(verified, [restored("n1")])
    assert RestoreAction.VERIFY not in continuation.list_lasting_actions(verified, ALL_EMPTY)
    finished = stop_after(RestoreAction.RELEASE)
    outcomes = [continuation.is_outdated(finished, facts) for facts in (ALL_EMPTY, [healthy("n1")], [restored("n1")])]
    assert outcomes == [True, True, False]


@pytest.mark.parametrize("last", [RestoreAction.START_API_SERVERS, RestoreAction.SUSPEND_JOBS])
def test_api_servers_are_started_again_until_one_has_answered(last):
    lasting = continuation.list_lasting_actions(stop_after(last), [restored("n1")])
    assert (RestoreAction.START_API_SERVERS in lasting) is (last is RestoreAction.SUSPEND_JOBS)


@pytest.mark.parametrize(
    ("facts", "code"),
    [
        ((healthy("n1"), healthy("n2"), unreachable("n3")), "quorum-holds"),
        ((restored("n1"), restored("n2"), leaderless("n3")), "host-is-on"),
    ],
)
def test_i11_verified_restore_does_not_continue_beside_old_data(facts, code):
    progress = stop_after(RestoreAction.VERIFY, plan((*ALL_EMPTY[:2], unreachable("n3")), powered_off=("n3",)))
    arguments = (progress, progress.plan.choice)
    known_hosts = (*HOSTS, "w1", "w2")
    continuation.require_safe_continuation(*arguments, (restored("n1"), unreachable("n3")), known_hosts, OPTIONS)
    with pytest.raises(RestoreRefused) as caught:
        continuation.require_safe_continuation(*arguments, facts, known_hosts, OPTIONS)
    assert caught.value.code == code


def test_i11_plan_is_outdated_once_a_member_has_run_again():
    def check(database_age_s):
        inspection = replace(INSPECTION, database=HostFile("db", 1, database_age_s))
        progress = stop_after(RestoreAction.STOP_ETCD)
        continuation.require_unchanged_data(progress, dict.fromkeys(HOSTS, inspection), 3600.0, "abandon")

    check(3601.0)
    with pytest.raises(RestoreRefused, match="has run since"):
        check(3500.0)


def test_advice_to_move_data_back_names_this_restore_and_comes_only_before_kubernetes_ran():
    assert "stressor-r1/old-member" in " ".join(describe_undo(stop_after(RestoreAction.SWAP), ()))
    for progress in (None, stop_after(RestoreAction.STOP_ETCD), stop_after(RestoreAction.START_API_SERVERS)):
        assert "old-member" not in " ".join(describe_undo(progress, ("stressor-r1",)))


def print_members(names=HOSTS, **third):
    """Return etcdctl's output, with other values for the third member."""
    values = [{"cluster_id": 7, "member_id": n, "revision": REVISION_BUMP + 500, "hash": 9} for n in range(3)]
    values[2] |= third
    hashes = [{"HashKV": {"header": value, "hash": value["hash"]}} for value in values]
    return f"is healthy\n{json.dumps({'members': [{'name': name} for name in names]})}\n{json.dumps(hashes)}\n"


@pytest.mark.parametrize(
    ("output", "text"),
    [
        (print_members(hash=8), "hashes differ"),
        (print_members(revision=REVISION_BUMP + 501), "different revisions"),
        (print_members(revision=500), "a member has revision 500"),
        (print_members(cluster_id=8), "Expected: one new ID"),
        (print_members(member_id=0), "2 answered"),
        (print_members(names=("n1", "n2")), "the members are n1, n2"),
        ("", "cannot be read"),
    ],
)
def test_i4_members_pass_only_with_the_restored_data(output, text):
    assert verification.find_member_problems(print_members(), plan()) == []
    assert text in verification.find_member_problems(output, plan())[0]


def test_member_whose_program_is_older_than_its_image_name_showed_stops_the_restore():
    outputs = {"n1": "etcd Version: 3.7.4\nGit SHA: 0\n", "n2": "etcd Version: 3.6.16\nGit SHA: 0\n"}
    (problem,) = verification.find_older_programs(outputs, replace(plan(), etcd_version="3.7.0"))
    assert problem.startswith("n2 has etcd 3.6, which cannot read the data of etcd 3.7")


def test_copies_of_the_snapshot_must_match_each_other_and_the_source():
    good = 'ab  snapshot.db\n{"revision":500}\n'
    assert verification.find_snapshot_problems({"n1": good, "n2": good}, plan()) == []
    for bad in (good.replace("ab", "cd"), good.replace("500", "499"), ""):
        assert verification.find_snapshot_problems({"n1": good, "n2": bad}, plan())


@pytest.mark.parametrize(
    ("state", "powered_off", "hosts_without_run", "counts"),
    [
        ("UNREACHABLE", ["w1"], [], (0, 0)),
        ("UNREACHABLE", [], ["w1"], (0, 1)),
        ("UNREACHABLE", [], [], (1, 0)),
        ("SURVIVORS", ["w1"], ["w1"], (1, 0)),
    ],
)
def test_i5_only_an_absent_host_may_stay_unproven(state, powered_off, hosts_without_run, counts):
    hosts = [{"host": "n1", "state": "CLEAN", "proven": True}, {"host": "w1", "state": state, "proven": False}]
    output = json.dumps({"hosts": hosts, "scope": {"hosts_without_known_run": hosts_without_run}})
    assert tuple(map(len, verification.evaluate_abort(4, output, powered_off))) == counts
    assert verification.evaluate_abort(2, "", powered_off)[0]


def test_i12_restored_node_status_alone_is_not_ready():
    watch = verification.NodeWatch()
    for second in range(3):
        watch.observe(
            "node alive ready=True 10.0.0.1\nnode dead ready=True\nnode broken ready=False\n"
            f"lease alive {second}\nlease dead 0\nlease broken {second}\n"
        )
    nodes = [watch.find_node(host, [host]) for host in ("10.0.0.1", "dead", "broken", "new")]
    assert [bool(watch.describe_problem(node)) for node in nodes] == [False, True, True, True]


def plan_with_images(source, **tags):
    inspections = {
        host: replace(INSPECTION, image=f"example.test:5000/etcd:{tag}", is_image_cached=True)
        for host, tag in tags.items()
    }
    return plan(source=source, known={"inspections": inspections})


def test_every_member_must_be_able_to_open_the_source():
    with pytest.raises(RestoreRefused) as caught:
        plan_with_images(change_database(version="3.7.0"), n1="3.7.4-0", n2="3.6.16-0", n3="3.6.16-0")
    assert caught.value.code == "source-too-new"
    assert caught.value.next_step.startswith("install etcd 3.7 on n2, n3,")


def test_member_whose_own_etcd_would_raise_the_data_above_the_others_is_refused():
    tags = {"n1": "3.7.4-0", "n2": "3.6.16-0", "n3": "3.6.16-0"}
    with pytest.raises(RestoreRefused, match=r"would be copied by etcd 3\.7") as caught:
        plan_with_images(replace(SNAPSHOT, location=FileLocation("n1", "/db"), is_member=True), **tags)
    assert caught.value.code == "source-too-new"
    older_member = replace(SNAPSHOT, location=FileLocation("n2", "/db"), is_member=True)
    planner._require_readable_version(older_member, tags)


def test_source_cannot_change_to_one_that_the_oldest_member_cannot_open():
    mixed = plan_with_images(SNAPSHOT, n1="3.7.4-0", n2="3.6.16-0", n3="3.7.4-0")
    with pytest.raises(RestoreRefused) as caught:
        planner.switch_to_snapshot(mixed, change_database(version="3.7.0"), mixed.choice, "uid", OPTIONS)
    assert caught.value.code == "source-too-new"


@pytest.mark.parametrize(("distro", "word"), [(Distro.KUBEADM, "--skip-hash-check"), (Distro.RKE2, "openssl")])
def test_copy_of_a_database_needs_a_reason_and_is_then_restored_without_a_checksum(distro, word):
    facts, copy = [emptied(host, distro) for host in HOSTS], replace(SNAPSHOT, is_database_only=True)
    inspection = replace(INSPECTION, has_server_program=True, has_server_token=True)
    refusal = get_refusal(facts, copy, inspection)
    assert refusal.code == "checksum-missing"
    assert "--accept 'checksum=" in refusal.command
    for source in (copy, SNAPSHOT):
        steps = build_restore_steps(plan(facts, source, inspection, checksum_reason="the only backup").inputs)
        assert (word in str([step.commands for step in steps])) is source.is_database_only
