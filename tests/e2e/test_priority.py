"""I13 against the real scheduler: load displaces no pod, and gives way to any."""

import json
import time
import uuid
from dataclasses import dataclass
from pathlib import Path

import pytest
import yaml

from stressor.access.kube.client import connect_cluster
from stressor.access.kube.job import LoadRequirements, build_job_manifest, build_namespace_manifests
from stressor.access.kube.kubeconfig import build_login, load_kubeconfig
from stressor.access.kube.pod_admission import PodAdmission
from stressor.access.kube.priority import PRIORITY_CLASS, build_priority_class
from stressor.base.errors import ExitCode
from stressor.lab.paths import IMAGE_REPOSITORY, PAUSE_TAG
from stressor.lab.simulation.scenarios import make_step
from tests.e2e.conftest import LENIENT_GATE
from tests.e2e.harness import LabHarness, wait_for

pytestmark = [pytest.mark.lab, pytest.mark.timeout(400)]

NODE, OTHER_NODE = "node2", "node3"
RELEASED_ROLE = Path(__file__).parents[1] / "compat" / "b9801c61" / "rbac-run.yaml"
"""What 0.5.0 printed."""
BURST = "kind: density, hold: 5s, params: {pods: 6, cpu_request: 10m, beyond_ceiling: true}"


@dataclass
class Tenant:
    """A user with a namespace and a PriorityClass of -10, both called `name`."""

    lab: LabHarness
    name: str

    def __post_init__(self):
        self.kube = connect_cluster(build_login(load_kubeconfig(self.lab.inventory.kubeconfig_path, {})))

    def apply(self, manifest):
        self.lab.kubectl("apply", "-f", "-", stdin=json.dumps(manifest))

    def create_pod(self, name, millicores, **spec):
        container = {"name": "pause", "image": f"{IMAGE_REPOSITORY}/pause:{PAUSE_TAG}"}
        container["resources"] = {"requests": {"cpu": f"{millicores}m"}}
        spec |= {"nodeSelector": {"kubernetes.io/hostname": NODE}, "containers": [container]}
        spec["terminationGracePeriodSeconds"] = 1
        self.apply(
            {"apiVersion": "v1", "kind": "Pod", "metadata": {"name": name, "namespace": self.name}, "spec": spec}
        )

    def count_free_millicores(self):
        (node,) = (node for node in self.kube.list_nodes(deadline_s=10.0) if node.name == NODE)
        requested = sum(item.cpu_cores for item in self.kube.list_node_requests(deadline_s=30.0) if item.node == NODE)
        return round(1000 * (node.cpu_cores - requested))

    def fill_node(self, free_millicores):
        """Request the rest of the node's CPU with three pods of priority -10."""
        total = self.count_free_millicores() - free_millicores
        for number, millicores in enumerate((total // 3, total // 3, total - 2 * (total // 3))):
            self.create_pod(f"batch-{number}", millicores, priorityClassName=self.name)
        wait_for(lambda: self.count_batch_pods() == 3 or None, 30.0, lambda: "the pods were not scheduled")

    def count_batch_pods(self):
        """Count those that are on the node, and are not being deleted."""
        pods = json.loads(self.lab.kubectl("get", "pods", "-n", self.name, "-o", "json"))["items"]
        staying = [pod for pod in pods if "deletionTimestamp" not in pod["metadata"] and "nodeName" in pod["spec"]]
        return sum(pod["metadata"]["name"].startswith("batch-") for pod in staying)

    def delete_load_class(self):
        self.lab.kubectl("delete", "priorityclass", PRIORITY_CLASS, "--ignore-not-found")

    def assert_plain_pod_preempts(self):
        self.create_pod("plain", 50)
        wait_for(lambda: self.count_batch_pods() < 3 or None, 30.0, lambda: "the control preempted no pod")


@pytest.fixture
def tenant(lab):
    tenant = Tenant(lab, f"tenant-{uuid.uuid4().hex[:8]}")
    low_class = build_priority_class() | {"metadata": {"name": tenant.name}, "value": -10}
    low_class["preemptionPolicy"] = "PreemptLowerPriority"
    try:
        tenant.apply(low_class)
        lab.kubectl("create", "namespace", tenant.name)
        account = ("get", "serviceaccount", "default", "-n", tenant.name, "--ignore-not-found")
        wait_for(lambda: lab.kubectl(*account) or None, 30.0, lambda: "the namespace has no service account")
        yield tenant
    finally:
        lab.kubectl("delete", "pods", "--all", "-n", tenant.name, "--force", "--grace-period=0")
        lab.kubectl("delete", "namespace", tenant.name, "--ignore-not-found", "--wait=false")
        lab.kubectl("delete", "priorityclass", tenant.name, "--ignore-not-found")


@pytest.fixture
def released_role(lab, tenant, tmp_path):
    """The options for an inventory whose kubeconfig has only the role of 0.5.0."""
    role = RELEASED_ROLE.read_text().replace("namespace: stressor}", f"namespace: {tenant.name}}}")
    role = yaml.safe_dump_all(manifest for manifest in yaml.safe_load_all(role) if manifest["kind"] != "Namespace")
    try:
        lab.kubectl("apply", "-f", "-", stdin=role)
        kubeconfig = yaml.safe_load(Path(lab.inventory.kubeconfig_path).read_text())
        token = lab.kubectl("create", "token", "stressor-run", "-n", tenant.name).strip()
        kubeconfig["users"][0]["user"] = {"token": token}
        (tmp_path / "kubeconfig").write_text(yaml.safe_dump(kubeconfig))
        inventory = yaml.safe_load(lab.inventory_path.read_text())
        inventory["all"]["vars"]["stressor_kubeconfig"] = str(tmp_path / "kubeconfig")
        (tmp_path / "inventory.yaml").write_text(yaml.safe_dump(inventory))
        yield "--inventory", str(tmp_path / "inventory.yaml")
    finally:
        lab.kubectl("delete", "--ignore-not-found", "-f", "-", stdin=role)


def write_phases(folder, settings, node=NODE):
    phase = yaml.safe_load(f"{{name: load, placement: {{nodes: [{node}]}}, deadline: 150s, {settings}}}")
    path = folder / f"{node}.yaml"
    path.write_text(
        yaml.safe_dump({"suite": "priority", "baseline": "3s", "phases": [phase | yaml.safe_load(LENIENT_GATE)]})
    )
    return path


def run_to_end(lab, phases, *options):
    run = lab.start(phases, *options, log=phases.with_suffix(".log"))
    try:
        return run.wait_for_exit(200.0), run
    finally:
        run.clean_up()


@pytest.mark.ci
def test_i13_load_waits_on_a_full_node_where_a_plain_pod_preempts(lab, tenant):
    kube, run = tenant.kube, f"t{uuid.uuid4().hex[:12]}"
    namespace, now_unix_s = f"stressor-{run}", int(time.time())
    tenant.delete_load_class()
    tenant.fill_node(free_millicores=0)
    times = {"start_by_unix_s": now_unix_s + 30, "end_by_unix_s": now_unix_s + 60, "deadline_s": 60.0}
    load = {"image": lab.inventory.load_image, "argv": ("sleep", "1"), "needs": LoadRequirements()}
    job = build_job_manifest(run=run, namespace=namespace, step=make_step(), node=NODE, **load, **times)

    def find_waiting_pod():
        pods = kube.list_pods(run, namespace, deadline_s=10.0)
        return next((pod for pod in pods if pod.reason == "Unschedulable"), None)

    try:
        manifests = build_namespace_manifests(run=run, namespace=namespace, jobs=1, host_path=False)
        kube.apply_namespace(manifests, deadline_s=30.0)
        kube.create_job(PodAdmission(kube, 10.0).adapt_job(job), deadline_s=10.0)
        # The scheduler reports a pod as unschedulable only after it has tried to preempt for it.
        pod = wait_for(find_waiting_pod, 30.0, lambda: "no load pod waits")
        assert (pod.nominated_node, tenant.count_batch_pods()) == ("", 3)
        tenant.assert_plain_pod_preempts()
    finally:
        lab.kubectl("delete", "namespace", namespace, "--ignore-not-found", "--wait=false")


def test_i13_density_beyond_the_ceiling_removes_no_pod_of_a_full_worker(lab, tenant, tmp_path):
    tenant.delete_load_class()
    tenant.fill_node(free_millicores=20)
    code, run = run_to_end(lab, write_phases(tmp_path, BURST))
    assert tenant.count_batch_pods() == 3
    assert "event.LoadFinished" in run.list_kinds(), (code, run.read_output())
    tenant.assert_plain_pod_preempts()


def test_i13_role_of_0_5_0_refuses_only_the_node_with_a_lower_pod(lab, tenant, released_role, tmp_path):
    tenant.delete_load_class()
    tenant.fill_node(free_millicores=20)
    phases = write_phases(tmp_path, BURST)
    preflight = lab.stressor("preflight", str(phases), *released_role, "--only", "pod-priority", "-o", "json")
    assert "lower-priority-pod" in preflight.stdout, preflight.stdout + preflight.stderr
    refused = lab.stressor("run", str(phases), *released_role)
    assert refused.returncode == ExitCode.REFUSED, refused.stderr
    assert f"{tenant.name}/batch-" in refused.stderr + refused.stdout

    code, run = run_to_end(
        lab, write_phases(tmp_path, "kind: cpu, hold: 5s, params: {workers: 1, load: 10%}", OTHER_NODE), *released_role
    )
    assert code == ExitCode.PASS, run.read_output()

    # The role needs no further rule to use the class.
    tenant.apply(build_priority_class())
    code, run = run_to_end(lab, phases, *released_role)
    assert "event.LoadFinished" in run.list_kinds(), (code, run.read_output())
    assert tenant.count_batch_pods() == 3


def test_i13_class_with_other_values_is_not_used(lab, tenant, tmp_path):
    tenant.delete_load_class()
    tenant.fill_node(free_millicores=20)
    try:
        tenant.apply(build_priority_class() | {"value": 1000, "preemptionPolicy": "PreemptLowerPriority"})
        refused = lab.stressor("run", str(write_phases(tmp_path, BURST)))
    finally:
        tenant.delete_load_class()
    assert (refused.returncode, tenant.count_batch_pods()) == (ExitCode.REFUSED, 3), refused.stderr
    assert f"{tenant.name}/batch-" in refused.stderr + refused.stdout


@pytest.mark.parametrize(
    "settings",
    [
        "kind: cpu, hold: 40s, params: {workers: 1, load: 10%}",
        "kind: density, hold: 40s, params: {pods: 3, cpu_request: 10m}",
        "kind: pods_held, hold: 40s, params: {held_pods: 3}",
    ],
    ids=["cpu", "density", "pods_held"],
)
def test_i13_load_gives_way_to_a_pod_of_low_priority_and_is_inconclusive(lab, tenant, tmp_path, settings):
    run = lab.start(write_phases(tmp_path, settings), log=tmp_path / "run.log", nodes=(NODE,))
    try:
        run.wait_loading()
        tenant.create_pod("batch-0", tenant.count_free_millicores() + 1, priorityClassName=tenant.name)
        wait_for(lambda: tenant.count_batch_pods() or None, 30.0, lambda: "the load did not give way")
        assert run.wait_for_exit(150.0) == ExitCode.INCONCLUSIVE, run.read_output()
        assert "was preempted" in lab.stressor("report", run.name, "-o", "json").stdout
    finally:
        run.clean_up()
