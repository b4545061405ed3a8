"""What a run records about its cluster: planted faults, a healthy control, and checks without an answer."""

import json
from dataclasses import replace
from types import SimpleNamespace

import pytest

from stressor.access.kube.model import NodeFacts, StorageClassFacts
from stressor.access.kube.parse import sum_node_requests
from stressor.access.state.lifeline import Lifeline
from stressor.base.common.checks import Check
from stressor.base.decoding import try_decode_record
from stressor.base.model.hosts import Host, Inventory, Role, Taint, Transport
from stressor.engine.journal.reader import parse_journal
from stressor.engine.journal.writer import encode_value
from stressor.load.preflight import cluster_collector, service
from stressor.load.preflight.checks.storage import check_hypervisors
from stressor.load.preflight.cluster_facts import build_cluster_facts
from stressor.load.preflight.host_discovery import DiscoverySession
from stressor.load.preflight.readings import ClusterReadings
from stressor.load.preflight.render import PreflightResult, render_preflight_text, render_run_notice
from stressor.measure.report.builder import build_report
from stressor.measure.report.formats.json import render_json_report
from stressor.measure.report.formats.markdown import render_markdown_report
from stressor.measure.report.formats.text import render_text_report
from stressor.measure.report.model import ClusterTopic, FindingState, PodGroup
from stressor.measure.report.results.cluster_text import describe_cluster, list_cluster_lines
from stressor.safety.cluster.config_collector import ConfigCollector
from stressor.safety.cluster.config_snapshot import ConfigTopic, SettingsGroup
from stressor.safety.discovery.model import EtcdStatus, HostDiscovery
from stressor.safety.etcd.model.readings import Distro
from stressor.safety.kubelet.audit import (
    UPSTREAM_EVICTION_HARD,
    KubeletConfig,
    KubeletConfigSource,
    NodeConfig,
    check_node_config,
)
from stressor.safety.storage.isolation import Isolation, IsolationFinding, Mount
from tests.support.fake_kube import FakeKube
from tests.support.journals import build_passed_run, encode_journal
from tests.support.paths import FIXTURE_DIR

FAULTY, UNKNOWN, FINE = FindingState
GIB = 2**30
TOPICS = [topic for topic in ClusterTopic if topic is not ClusterTopic.OTHER]


def make_server(name, hypervisor, **fields):
    etcd = {"etcd_metrics_url": "http://127.0.0.1:2381/metrics", "etcd_data_dir": "/var/lib/etcd", **fields}
    return Host(name, (), frozenset({Role.CONTROL_PLANE}), transport=Transport.LOCAL, hypervisor=hypervisor, **etcd)


def make_node(name, **fields):
    node = NodeFacts(name, name, name, True, False, name.startswith("cp"), cpu_cores=2.0, memory_bytes=4 * GIB)
    return replace(node, **{"pod_limit": 110, "kubelet_version": "v1.34.1", **fields})


def make_config(hard=UPSTREAM_EVICTION_HARD, overcommit=1, distro=Distro.KUBEADM, swap_kib=0, **settings):
    kubelet = KubeletConfig(hard, **{"system_reserved": {"memory": "1Gi"}, **settings})
    sysctls = {"vm.overcommit_memory": overcommit, "vm.panic_on_oom": 0, "kernel.panic": 10, "kernel.panic_on_oops": 1}
    return NodeConfig(1, kubelet, KubeletConfigSource(distro), swap_kib, sysctls)


SERVERS = tuple(make_server(f"cp{number}", f"h{number}") for number in (1, 2, 3))
INVENTORY = Inventory("c", (*SERVERS, Host("w1", (), frozenset({Role.WORKER}), transport=Transport.LOCAL)))
NODES = tuple(make_node(host.name) for host in INVENTORY.hosts)
HEALTHY = ClusterReadings(
    node_configs={host.name: make_config() for host in INVENTORY.hosts},
    node_requests={},
    storage_classes=(StorageClassFacts("fast", "csi.example", "", "", True, {"password": "hunter2"}),),
    etcd_voters=("cp1", "cp2", "cp3"),
    quorum=check_hypervisors(SERVERS),
    storage_pairs=[IsolationFinding("w1", "cp1", Isolation.DISJOINT, "by Ceph's CRUSH rules")],
    mount_pairs=(IsolationFinding("w1", "cp1", Isolation.UNKNOWN, "different guest devices"),),
)
SNAPSHOT = (
    SettingsGroup(ConfigTopic.API_SERVER, ("cp1",), (("version", "v1.34.1"),)),
    SettingsGroup(ConfigTopic.ETCD, ("cp1",), (("quota", "2GiB"), ("version", "3.6.4"))),
)


def build_facts(nodes=NODES, inventory=INVENTORY, **changes):
    return build_cluster_facts(replace(HEALTHY, **changes), inventory, "uid", nodes, SNAPSHOT)


def change_worker(config):
    return {"node_configs": {**HEALTHY.node_configs, "w1": config}}


def drop_thresholds(*prefixes):
    return {name: value for name, value in UPSTREAM_EVICTION_HARD.items() if not name.startswith(prefixes)}


def map_problems(facts):
    return {topic: facts.get_state(topic) for topic in TOPICS if facts.get_state(topic) is not FINE}


def list_problem_codes(facts):
    return [finding.code for finding in facts.findings if finding.state is not FINE]


def test_a_healthy_cluster_is_fine_on_every_topic():
    facts = build_facts()
    assert map_problems(facts) == {}
    assert list_problem_codes(facts) == []
    assert describe_cluster(facts) == (
        "kubeadm, Kubernetes v1.34.1, etcd 3.6.4; 3 control-plane nodes with 2 CPU and 4GiB;"
        " 1 worker with 2 CPU and 4GiB"
    )
    assert [(node.is_etcd_voter, node.hypervisor) for node in facts.nodes[2:]] == [(True, "h3"), (False, "")]


@pytest.mark.parametrize(
    ("changes", "topic", "remedy"),
    [
        (change_worker(make_config(drop_thresholds("memory"))), ClusterTopic.MEMORY_EVICTION, "memory.available: 1"),
        (change_worker(make_config(drop_thresholds("nodefs.i"))), ClusterTopic.DISK_EVICTION, "kubeadm upgrade node"),
        (change_worker(make_config(overcommit=2)), ClusterTopic.OVERCOMMIT, "vm.overcommit_memory = 1"),
        ({"storage_classes": ()}, ClusterTopic.STORAGE_CLASS, "CSI driver"),
        (
            {"mount_pairs": (IsolationFinding("cp1", "cp1", Isolation.SHARED, "same device 8:1"),)},
            ClusterTopic.SHARED_STORAGE,
            "move /var/lib/etcd",
        ),
        (
            {"quorum": check_hypervisors([replace(host, hypervisor="h") for host in SERVERS])},
            ClusterTopic.QUORUM,
            "no hypervisor has more than 1",
        ),
    ],
)
def test_a_planted_fault_is_the_only_problem(changes, topic, remedy):
    facts = build_facts(**changes)
    assert map_problems(facts) == {topic: FAULTY}
    assert remedy in facts.list_findings(topic)[0].remedy
    assert remedy in list_cluster_lines(facts)[2]


@pytest.mark.parametrize(
    ("config", "codes"),
    [
        (make_config(drop_thresholds("memory")), ["eviction-hard-unsafe"]),
        (make_config(drop_thresholds("nodefs")), ["eviction-disk-missing"]),
        (make_config(drop_thresholds("nodefs.i")), ["eviction-inodes-missing"]),
        (make_config(overcommit=2), ["vm-overcommit-strict"]),
        (make_config(overcommit=0), ["vm-overcommit-memory-unsafe"]),
        (make_config(system_reserved={}), ["reserved-unsafe"]),
        (make_config(swap_kib=1), ["kubelet-fails-at-restart"]),
        (make_config(swap_kib=1, fail_swap_on=False), ["swap-unsafe"]),
        (make_config(swap_kib=None), ["swap-unknown"]),
        (make_config(protects_kernel_defaults=True), []),
        (
            make_config(overcommit=0, protects_kernel_defaults=True),
            ["vm-overcommit-memory-unsafe", "kubelet-fails-at-restart"],
        ),
    ],
)
def test_every_node_setting_is_recorded_once(config, codes):
    facts = build_facts(findings=list(check_node_config("w1", config)), **change_worker(config))
    assert list_problem_codes(facts) == codes
    assert {(f.check, f.hosts) for f in facts.findings if f.code} <= {("node-config", ("w1",))}


def test_every_other_problem_is_recorded_once_for_all_hosts():
    quorum, room = check_hypervisors(SERVERS[:1]), Check("etcd-room")
    findings = [
        quorum,
        Check("failure-domain").warn("one", "add more", code="single-api-server"),
        *(room.warn(f"db of {name}", "compact", name, code="etcd-db-nearly-full") for name in ("cp2", "cp1")),
        room.fail_unknown("size", "look", "cp3", code="etcd-db-size-unknown"),
        Check("storage").warn("load on cp1, etcd on cp1", "move it", code="storage-shared-with-etcd"),
        Check("admission").skip("no plan"),
        Check("webhooks").ok("none"),
    ]
    facts = build_facts(quorum=quorum, findings=findings)
    assert [(f.topic, f.state, f.code, f.hosts) for f in facts.findings if f.code] == [
        ("quorum", FAULTY, "too-few-etcd-voters", ()),
        ("quorum", FAULTY, "single-api-server", ()),
        ("other", FAULTY, "etcd-db-nearly-full", ("cp1", "cp2")),
        ("other", UNKNOWN, "etcd-db-size-unknown", ("cp3",)),
    ]
    assert facts.checks == ("etcd-room", "failure-domain", "node-config", "storage", "webhooks")
    assert any(line.startswith("etcd-room, faulty: cp1: db of cp1; cp2") for line in list_cluster_lines(facts))


@pytest.mark.parametrize(
    "finding",
    [
        Check("api").fail_unknown("bad token hunter2", "replace hunter2", code="apiserver-unreachable"),
        Check("sshd").warn("banner hunter2", "remove hunter2", code="sshd-gssapi"),
        Check("new").warn("https://me:hunter2@a fails", "check https://me:hunter2@a", code="undeclared"),
    ],
)
def test_no_secret_of_a_finding_reaches_the_record(finding):
    facts = build_facts(findings=[finding])
    assert list_problem_codes(facts) == [finding.code]
    assert "hunter2" not in json.dumps(encode_value(facts))


def test_remarks_share_one_line_of_the_report():
    codes = ("sshd-gssapi", "webhooks-unknown")
    lines = list_cluster_lines(build_facts(findings=[Check(code).warn("a", "b", code=code) for code in codes]))
    assert len(lines) == len(list_cluster_lines(build_facts())) + 1
    assert all(code in lines[-1] for code in codes)


def make_pod(owner="ReplicaSet", cpu="1", ip="10.244.0.2", **metadata):
    metadata["ownerReferences"] = [{"kind": owner, "controller": True}] if owner else []
    spec = {"containers": [{"resources": {"requests": {"cpu": cpu, "memory": "1Gi"}}}]}
    return {"metadata": metadata, "spec": spec, "status": {"podIP": ip}}


def test_movable_pods_are_those_that_a_controller_would_create_elsewhere():
    staying = [*map(make_pod, ("DaemonSet", "Node", "")), make_pod("Job", labels={"stressor.dev/run": "r1"})]
    pods = [*staying, make_pod(deletionTimestamp="now"), make_pod(), make_pod("StatefulSet"), make_pod(cpu="2")]
    requests = {"w1": sum_node_requests("w1", pods), "cp3": sum_node_requests("cp3", [make_pod(cpu="?")])}
    movable = [node.movable for node in build_facts(node_requests=requests).nodes[1:]]
    assert movable == [(), None, (PodGroup(2, 1.0, GIB), PodGroup(1, 2.0, GIB))]
    assert build_facts(node_requests=None).nodes[-1].movable is None


@pytest.mark.parametrize(
    ("ips", "addresses"),
    [
        (("10.244.0.2", "10.244.0.3"), [251, 253]),
        (("10.88.0.2", "10.88.0.3"), [None, None]),
        (("10.244.0.2", "10.244.0.3", "10.88.0.2"), [None, 253]),
    ],
)
def test_a_pod_cidr_counts_only_where_pods_use_it(ips, addresses):
    nodes = (make_node("w1", pod_cidr="10.244.0.0/24"), make_node("empty", pod_cidr="10.244.1.0/24"))
    requests = {"w1": sum_node_requests("w1", [make_pod(ip=ip) for ip in ips])}
    assert [node.free.addresses for node in build_facts(nodes, node_requests=requests).nodes] == addresses


def test_thresholds_for_the_nodes_file_system_are_enough_and_the_gap_is_named():
    facts = build_facts(**change_worker(make_config(drop_thresholds("imagefs"))))
    assert map_problems(facts) == {}
    assert "no imagefs.available" in facts.list_findings(ClusterTopic.DISK_EVICTION)[-1].text


def test_i11_without_readings_every_topic_is_unknown():
    facts = build_cluster_facts(ClusterReadings(), INVENTORY, "uid", NODES, ())
    assert map_problems(facts) == dict.fromkeys(TOPICS, UNKNOWN)
    assert all(finding.remedy for finding in facts.findings)
    assert {node.free.pods for node in facts.nodes} == {None}


@pytest.mark.parametrize(
    "changes", [change_worker(NodeConfig(1)), {"nodes": (*NODES, make_node("unlisted"))}], ids=["unread", "unlisted"]
)
def test_i11_the_nodes_that_were_read_do_not_speak_for_another(changes):
    topics = (ClusterTopic.MEMORY_EVICTION, ClusterTopic.DISK_EVICTION, ClusterTopic.OVERCOMMIT)
    assert map_problems(build_facts(**changes)) == dict.fromkeys(topics, UNKNOWN)


def test_free_resources_leave_out_stressors_own_pods():
    spec = {"containers": [{"resources": {"requests": {"cpu": "250m", "memory": "1Gi"}}}]}
    pods = [{"metadata": {"labels": labels}, "spec": spec} for labels in ({"app": "web"}, {"stressor.dev/run": "r1"})]
    requests = sum_node_requests("w1", pods)
    free = build_facts(node_requests={"w1": requests}).nodes[-1].free
    assert (free.cpu_cores, free.memory_bytes, free.pods) == (1.75, 3 * GIB, 109)
    assert requests.pods == 2, "a run's own load must still find room beside them"


@pytest.mark.parametrize(
    "fields",
    [{"ready": None}, {"unschedulable": True}, {"taints": (Taint("a", "NoSchedule"),)}, {"os_image": "Windows"}],
)
def test_ordinary_pods_cannot_use_every_node(fields):
    facts = build_facts((make_node("cp1"), make_node("w1", **fields)))
    assert [node.is_schedulable for node in facts.nodes] == [True, False]


def test_a_managed_cluster_is_named_and_its_etcd_is_unknown():
    nodes = (make_node("w1", labels={"eks.amazonaws.com/nodegroup": "a"}),)
    inventory = replace(INVENTORY, hosts=INVENTORY.hosts[-1:], workers_only=True)
    facts = build_facts(nodes, inventory, storage_classes=(), storage_pairs=[], mount_pairs=())
    assert facts.distribution == "EKS"
    assert [finding.code for finding in facts.findings if finding.state is UNKNOWN] == ["etcd-not-watched"] * 2
    assert "add-on of EKS" in facts.list_findings(ClusterTopic.STORAGE_CLASS)[0].remedy


@pytest.mark.parametrize(
    "pair",
    [
        IsolationFinding("w1", "cp1", Isolation.UNKNOWN, "ceph: bad key hunter2", query_failed=True),
        IsolationFinding("w1", "cp1", Isolation.SHARED, "same source ftp://me:hunter2@nas/a on both hosts"),
    ],
)
def test_no_secret_reaches_the_record(pair):
    facts = build_facts(storage_pairs=[pair], **change_worker(NodeConfig(1, problem="bad token hunter2")))
    assert "hunter2" not in json.dumps(encode_value(facts))


def test_the_record_is_read_back_whole_or_not_at_all():
    facts = build_facts(storage_classes=())
    data = json.loads(json.dumps(encode_value(facts)))
    assert try_decode_record(type(facts), data) == facts
    data["findings"][-1]["state"] = 7
    assert try_decode_record(type(facts), data) is None


@pytest.mark.parametrize("render", [render_text_report, render_markdown_report, render_json_report])
def test_reports_show_the_cluster_or_say_that_it_was_not_recorded(render):
    assert "were not recorded" in render(build_run_report())
    text = " ".join(render(build_run_report(build_facts(storage_classes=()))).split())
    for expected in ("kubeadm, Kubernetes v1.34.1", "1 worker with 2 CPU", "no StorageClass exists", "CSI driver"):
        assert expected in text
    assert "not recorded" not in text


def build_run_report(*facts):
    notes = [(0.0, "note.Cluster", encode_value(item)) for item in facts]
    return build_report(parse_journal(encode_journal([*notes, *build_passed_run()]), "run"))


def test_500_nodes_take_a_few_lines():
    nodes = [make_node(f"n{n}", cpu_cores=2.0 + n % 50, kernel_version=f"6.{n}") for n in range(500)]
    lines = list_cluster_lines(build_facts((*NODES, *nodes)))
    assert len(lines) <= 12
    assert max(map(len, lines)) < 300


@pytest.fixture
def check_quorum(monkeypatch):
    """Run the check `failure-domain`. A host's metrics are those of a learner, or unreadable, if its name says so."""
    voter = (FIXTURE_DIR / "member" / "metrics.txt").read_bytes()
    metrics = {"learner": voter.replace(b"\netcd_server_is_learner 0", b"\netcd_server_is_learner 1"), "mute": b""}
    monkeypatch.setattr(service, "build_etcd_scraper", lambda host, _connect: lambda _s: metrics.get(host.name, voter))
    monkeypatch.setattr(service, "_build_cluster_checker", lambda _request: SimpleNamespace(run=tuple))

    def check(*hosts, **fields):
        inventory, only = Inventory("c", hosts), frozenset({"failure-domain"})
        request = service.PreflightRequest(inventory, Lifeline("c", 1.0, hosts), 0.5, only, **fields)
        findings = [finding for _, findings in service.run_preflight(request) for finding in findings]
        assert findings == request.readings.findings
        assert findings[0] == request.readings.quorum
        return request.readings

    return check


TWO_ON_ONE = (*SERVERS[:2], make_server("cp3", "h1"))
NO_ETCD = {"etcd_metrics_url": None, "etcd_data_dir": None}


@pytest.mark.parametrize(
    "other",
    [
        make_server("learner", "h4"),
        make_server("api-only", "h4", **NO_ETCD),
        replace(make_server("bystander", "h4"), roles=frozenset({Role.BYSTANDER})),
    ],
    ids=lambda host: host.name,
)
def test_only_voters_count_for_quorum(check_quorum, other):
    assert check_quorum(*TWO_ON_ONE, other).quorum.text.startswith("2 of 3 voting members of etcd are on h1")
    readings = check_quorum(*SERVERS, replace(other, hypervisor="h1"))
    assert (readings.quorum.level, readings.etcd_voters) == ("pass", ("cp1", "cp2", "cp3"))


@pytest.mark.parametrize(("status", "count"), [(EtcdStatus.ABSENT, 3), (EtcdStatus.UNKNOWN, 4)])
def test_i11_a_server_has_no_vote_only_if_discovery_found_no_etcd_there(check_quorum, status, count):
    servers = [replace(host, discovered_fields=tuple(NO_ETCD)) for host in TWO_ON_ONE]
    discovery = DiscoverySession({"cp4": HostDiscovery(status)})
    assert len(check_quorum(*servers, make_server("cp4", "h4", **NO_ETCD), discovery=discovery).etcd_voters) == count


def test_i11_a_member_that_may_be_a_learner_gives_no_pass(check_quorum):
    assert check_quorum(*SERVERS[:2], make_server("mute", "h3")).quorum.code == "etcd-voters-unknown"


def test_a_run_without_storage_load_compares_the_mounts(check_quorum, monkeypatch):
    for name in ("read_load_mounts", "read_etcd_mounts"):
        monkeypatch.setattr(cluster_collector, name, lambda paths, *_: dict.fromkeys(paths, Mount("8:1", "/dev/sda1")))
    hosts = [replace(host, roles=host.roles | {Role.WORKER}) for host in SERVERS]
    pairs = check_quorum(*hosts, config_collector=ConfigCollector()).mount_pairs
    assert [pair.load_host for pair in pairs if pair.isolation is Isolation.SHARED] == ["cp1", "cp2", "cp3"]


def test_requests_are_read_for_the_record_without_a_plan():
    checker = cluster_collector.ClusterChecker(INVENTORY, None, lambda name: name == "quotas", ConfigCollector())
    checker.check_cluster(FakeKube())
    assert checker.readings.node_requests == {}


def test_without_a_plan_only_the_workers_storage_is_recorded(monkeypatch):
    pairs = (IsolationFinding("cp1", "cp1", Isolation.SHARED, "same device"), *HEALTHY.storage_pairs)
    monkeypatch.setattr(service, "query_storage_isolation", lambda *_: SimpleNamespace(pairs=pairs))
    request = service.PreflightRequest(INVENTORY, Lifeline("c", 1.0, ()), 0.5, frozenset({"storage"}))
    list(service.run_preflight(request))
    facts = build_cluster_facts(request.readings, INVENTORY, "uid", NODES, ())
    assert facts.get_state(ClusterTopic.SHARED_STORAGE) is FINE
    assert "storage-shared-with-etcd" not in list_problem_codes(facts)


def test_the_api_checks_keep_what_they_read():
    checker = cluster_collector.ClusterChecker(INVENTORY, None, lambda name: name == "storage-class")
    checker.check_cluster(FakeKube())
    assert checker.readings.storage_classes == ()


@pytest.mark.parametrize("voters", [TWO_ON_ONE, SERVERS[:1]])
def test_a_known_way_to_lose_quorum_is_always_shown(voters):
    result = PreflightResult("c", (), (check_hypervisors(voters),), 0.0)
    for text in (render_preflight_text(result), render_run_notice(result)):
        assert "loses quorum" in " ".join(text.split())
    assert "PASS      cluster c is ready to be tested: 1 warning" in render_preflight_text(result)


@pytest.mark.parametrize(("role", "code"), [(Role.BYSTANDER, "bystander-context"), (Role.ETCD, "etcd-no-leader")])
def test_a_bystanders_fault_is_not_this_clusters(role, code):
    host = Host("other", (), frozenset({role}), transport=Transport.LOCAL)
    finding = Check("etcd-baseline").fail("has no leader", "diagnose it", "other", code="etcd-no-leader")
    facts = build_facts(inventory=replace(INVENTORY, hosts=(*INVENTORY.hosts, host)), findings=[finding])
    assert [entry.code for entry in facts.findings if entry.hosts == ("other",)] == [code]
