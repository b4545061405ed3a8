"""The main jobs, from a wheel, on the newest releases that the lab runs. The tests share one lab, in this order."""

import json
import shlex
import shutil
import signal
import subprocess
import time
from pathlib import Path

import pytest

from scripts.pages import releases as page
from stressor.access.state.lifeline import get_journal_path, get_runs_dir, get_state_dir
from stressor.lab import binaries, faults, golang, images, rootfs
from stressor.lab import host as hosting
from stressor.lab.access import home
from stressor.lab.admission import API_VERSION, build_create_rule
from stressor.lab.components import LabNode
from stressor.lab.fault_names import LabFault
from stressor.lab.versions import ETCD_RELEASES
from tests.e2e.access import CONTROL_PLANE, FROM_CHECKOUT, WORKERS, Operator, start_profile
from tests.e2e.attempts import OUTPUT_DIR, install_commit, resolve_commit
from tests.e2e.harness import LabHarness, wait_for
from tests.e2e.quorum_loss import can_read, delete_data_at_once, etcdctl, get_data_hashes
from tests.e2e.regression.attempts import Attempt
from tests.e2e.regression.replay import read_deciding_metrics
from tests.e2e.test_abort import disable_guards
from tests.e2e.test_lost_data import NEXT_COMMAND, WAIT_S, follow_printed_commands
from tests.e2e.test_quick_start import prepare_cluster, run_capacity

pytestmark = [pytest.mark.lab(profile="stock"), pytest.mark.evidence, pytest.mark.timeout(3600)]

ETCD_MANIFEST = "/etc/kubernetes/manifests/etcd.yaml"
RESTART_POLICY = "restart-the-load"
RESTART_PATCH = """[
    JSONPatch{op: "add", path: "/spec/containers/0/restartPolicy", value: "Never"},
    JSONPatch{op: "add", path: "/spec/containers/0/restartPolicyRules", value: [
        Object.spec.containers.restartPolicyRules{
            action: "Restart",
            exitCodes: Object.spec.containers.restartPolicyRules.exitCodes{operator: "In", values: [137]}
        }
    ]}
]"""


@pytest.fixture(scope="module")
def operator(tmp_path_factory):
    """An operator who has run `init` and `preflight --prepare`."""
    program = install_commit(resolve_commit())
    lab = start_profile("stock", "kubeadm", "--kubernetes-version", page.KUBERNETES, "--etcd-version", page.ETCD)
    lab.state.append("folders", str(lab.paths.access))
    shutil.rmtree(lab.paths.access, ignore_errors=True)
    home.write_direct_ssh_files(lab)
    home.write_kubeconfig(lab)
    operator = Operator(lab, tmp_path_factory.mktemp("operator"), program)
    prepare_cluster(operator, {}, ("--no-bystanders", "the stock lab has no other cluster"))
    yield operator
    runs = get_runs_dir(get_state_dir(operator.env))
    if runs.exists():
        shutil.copytree(runs, OUTPUT_DIR / "runs", ignore=shutil.ignore_patterns("*.sock"), dirs_exist_ok=True)
    # Later tests would keep these versions.
    subprocess.run((*FROM_CHECKOUT, "lab", "down"), check=True, timeout=300)


@pytest.fixture
def members(operator):
    lab = operator.lab
    return [LabNode(lab.state, lab.paths, host) for host in lab.state.record.hosts if host.name in CONTROL_PLANE]


def run_on(node, *argv):
    return hosting.run_in_host(node.state, node.host, list(argv))


def query_releases(members):
    bed = LabHarness.from_lab()
    (node, *_) = json.loads(bed.kubectl("get", "nodes", "-o", "json"))["items"]
    (member,) = json.loads(etcdctl(members[0], "endpoint", "status", "-w", "json"))
    return {
        "kubernetes": json.loads(bed.kubectl("get", "--raw", "/version"))["gitVersion"],
        "etcd": member["Status"]["version"],
        "runtime": node["status"]["nodeInfo"]["containerRuntimeVersion"],
    }


def test_evidence_current_capacity(operator, members, record):
    attempt = query_releases(members)
    try:
        run_capacity(operator, attempt)
    finally:
        record(attempt)
    assert page.evaluate_capacity(attempt)[1]


def test_evidence_current_nightly(operator, record):
    night = json.loads(operator.succeed("nightly", "--pass-while-learning", "-o", "json"))
    state = get_state_dir(operator.env)
    profiles = get_journal_path(state, night["run"]).parent.rglob("*.pb.gz")
    result = {
        "metrics": read_deciding_metrics(state, Attempt(1, "", "", [night["run"]])),
        "profiles": sorted(path.name for path in profiles),
    }
    record(result)
    assert page.evaluate_nightly(result)[1]


def freeze_api(operator):
    faults.inject_fault(operator.lab, LabFault.APISERVER, "all", None, frozen=True)


def list_verified_hosts(abort_output):
    return sorted(host["host"] for host in json.loads(abort_output)["hosts"] if host["proven"])


def test_evidence_current_stops(operator, record):
    suite, result = operator.write_suite("cpu", "100s"), {}
    with operator.start_load(suite) as (process, run):
        wait_for(lambda: operator.list_loaded_hosts(run) or None, 60.0, lambda: "no load started")
        # The run then orders no kill, so it is the guards that act, without their heartbeats.
        process.send_signal(signal.SIGSTOP)
        freeze_api(operator)
        wait_for(lambda: not operator.list_loaded_hosts(run) or None, 30.0, lambda: "no guard killed the load")
        process.send_signal(signal.SIGCONT)
        process.wait(120)
        faults.heal_faults(operator.lab)
        LabHarness.from_lab().wait_until_ready()
        result["guard_exit_code"] = process.wait(120)
    operator.succeed("cleanup", run)

    with operator.start_load(suite) as (process, run):
        wait_for(lambda: operator.list_loaded_hosts(run) or None, 60.0, lambda: "no load started")
        # The run and its guards go first, because they would stop the load when the API goes silent.
        process.send_signal(signal.SIGSTOP)
        disable_guards(LabHarness.from_lab(), run)
        process.kill()
        freeze_api(operator)
        assert operator.list_loaded_hosts(run)
        result["verified_hosts"] = list_verified_hosts(operator.succeed("abort", "-o", "json"))
        assert operator.list_loaded_hosts(run) == []
    LabHarness.from_lab().wait_until_ready()
    operator.succeed("cleanup", run)
    record(result)
    assert result == {"guard_exit_code": 99, "verified_hosts": CONTROL_PLANE + WORKERS}


def build_restart_policy():
    """A MutatingAdmissionPolicy that makes the kubelet restart a load container after SIGKILL, and its binding."""
    selector = {"matchExpressions": [{"key": "stressor.dev/run", "operator": "Exists"}]}
    spec = {
        "matchConstraints": {"resourceRules": [build_create_rule(("",), ("pods",))], "objectSelector": selector},
        "reinvocationPolicy": "Never",
        "mutations": [{"patchType": "JSONPatch", "jsonPatch": {"expression": RESTART_PATCH}}],
    }
    header = {"apiVersion": API_VERSION, "metadata": {"name": RESTART_POLICY}}
    policy = {**header, "kind": "MutatingAdmissionPolicy", "spec": spec}
    binding = {**header, "kind": "MutatingAdmissionPolicyBinding", "spec": {"policyName": RESTART_POLICY}}
    return json.dumps({"apiVersion": "v1", "kind": "List", "items": [policy, binding]})


def test_evidence_current_restart_rule(operator, record):
    bed, policy, suite = LabHarness.from_lab(), build_restart_policy(), operator.write_suite("cpu", "10s")

    def read_refusal():
        output = operator.run("preflight", suite, "--only", "admission").stdout
        return "restartPolicyRules" in output or None

    bed.kubectl("apply", "-f", "-", stdin=policy)
    try:
        wait_for(read_refusal, 60.0, lambda: "preflight does not see the policy")
        done = operator.run("run", suite)
    finally:
        bed.kubectl("delete", "-f", "-", stdin=policy)
    output = done.stdout + done.stderr
    result = {"exit_code": done.returncode, "is_named": "restartPolicyRules" in output, "has_load": " LOAD " in output}
    record(result)
    assert page.evaluate_restart_rule(result)[1]


def import_older_etcd(node, folder: Path):
    """Give the node's runtime an image of the previous etcd, and return its tag."""
    programs = golang.list_etcd_programs(page.OLDER_ETCD)
    binaries.build_programs(node.paths, print, programs)
    files = {program.name: golang.get_binary_path(node.paths, program) for program in programs}
    tag = f"{ETCD_RELEASES[page.OLDER_ETCD]}-0"
    image = images.define_program_image("etcd", tag, files, rootfs.get_rootfs_path(node.paths))
    images.write_image(image, folder / "etcd.tar")
    hosting.import_image(node.state, node.paths, node.host, folder / "etcd.tar")
    return tag


def set_etcd_tag(node, tag):
    # sed -i would leave a temporary manifest for a moment, which the kubelet would start too.
    script = 'sed "s|/etcd:.*|/etcd:$2|" "$1" >/etc/kubernetes/new.yaml && mv /etc/kubernetes/new.yaml "$1"'
    run_on(node, "sh", "-c", script, "sh", ETCD_MANIFEST, tag)


def test_evidence_current_recovery(operator, members, tmp_path, record):
    bed, result = LabHarness.from_lab(), {}
    faults.inject_fault(operator.lab, LabFault.ETCD, "all", None, frozen=True)
    assert not any(map(can_read, members))
    follow_printed_commands(operator)
    result["is_quorum_recovered"] = all(map(can_read, members))
    bed.heal()
    bed.wait_until_ready()

    bed.kubectl("create", "configmap", "before-snapshot", "-n", "default")
    operator.succeed("etcd", "snapshot", "--out", "backup.db")
    older_tag = import_older_etcd(members[2], tmp_path)
    delete_data_at_once(members)
    set_etcd_tag(members[2], older_tag)
    time.sleep(WAIT_S)
    set_aside = [f"--set-aside={name}" for name in CONTROL_PLANE]
    next_command = shlex.split(NEXT_COMMAND.findall(operator.run("diagnose").stdout)[-1])
    cluster = next_command[next_command.index("--cluster") + 1]
    refused = operator.run("etcd", "restore", "--snapshot", "backup.db", *set_aside, "--confirm", cluster, "-o", "json")
    refusal = json.loads(refused.stdout)
    manifests = [run_on(member, "ls", "/etc/kubernetes/manifests") for member in members]
    result["mixed_versions"] = {
        "code": refusal["code"],
        "next_command": refusal["next_command"],
        "are_api_servers_kept": all("kube-apiserver.yaml" in names for names in manifests),
    }

    set_etcd_tag(members[2], members[2].state.record.releases.etcd_image_tag)
    time.sleep(WAIT_S)
    operator.transcript.clear()
    follow_printed_commands(operator)
    result["restore_commands"] = [entry["command"] for entry in operator.transcript]
    keys = etcdctl(members[0], "get", "--prefix", "--keys-only", "/registry/configmaps/default/")
    result["is_restored"] = "before-snapshot" in keys and len(get_data_hashes(members)) == 1
    bed.wait_until_ready()
    record(result)
    assert page.evaluate_recovery(result)[1]
