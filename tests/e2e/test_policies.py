"""Runs on a real cluster whose admission requires a label or injects a sidecar."""

import json

import pytest
import yaml

from tests.e2e.conftest import render_cpu_phases
from tests.e2e.harness import wait_for
from tests.e2e.misconfigurations import LabSetup
from tests.e2e.test_controller_host_faults import NODES
from tests.e2e.webhook import serve_mutating_webhook

pytestmark = [pytest.mark.lab, pytest.mark.timeout(400)]

OWNER_POLICY = """\
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicy
metadata: {name: require-owner}
spec:
  matchConstraints:
    objectSelector: {matchLabels: {app.kubernetes.io/name: stressor}}
    resourceRules:
      - apiGroups: ["", batch]
        apiVersions: [v1]
        operations: [CREATE]
        resources: [namespaces, pods, configmaps, jobs]
  validations:
    - {expression: "'owner' in object.metadata.labels", message: the label owner is required}
---
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicyBinding
metadata: {name: require-owner}
spec: {policyName: require-owner, validationActions: [Deny]}
"""


def build_sidecar_patch(image):
    context = {"allowPrivilegeEscalation": False, "capabilities": {"drop": ["ALL"]}}
    sidecar = {"name": "proxy", "image": image, "imagePullPolicy": "IfNotPresent", "command": ["sleep", "613"]}
    return [{"op": "add", "path": "/spec/containers/0", "value": {**sidecar, "securityContext": context}}]


def wait_for_admission_finding(setup, phases, text):
    """A new policy or webhook takes a moment to reach the API servers."""
    outputs = []

    def find_text():
        options = ("--inventory", str(setup.write_inventory()), "--only", "admission", "-o", "json")
        outputs.append(setup.bed.stressor("preflight", str(phases), *options).stdout)
        return outputs[-1] if text in outputs[-1] else None

    return wait_for(find_text, 60.0, lambda: outputs[-1])


def test_run_with_a_required_label_and_a_sidecar_passes_and_leaves_nothing(bed, tmp_path):
    setup = LabSetup(bed, tmp_path, yaml.safe_load(bed.inventory_path.read_text()))
    phases = tmp_path / "phases.yaml"
    phases.write_text(render_cpu_phases(hold="10s", deadline="120s") + "    steps: [{}, {}]\n")
    with setup.undo, serve_mutating_webhook(setup, "pods", build_sidecar_patch(bed.inventory.load_image)):
        setup.kubectl("apply", "-f", "-", stdin=OWNER_POLICY)
        setup.undo.callback(setup.kubectl, "delete", "-f", "-", stdin=OWNER_POLICY)
        assert "stressor_labels" in wait_for_admission_finding(setup, phases, "the label owner is required")
        setup.global_vars["stressor_labels"] = {"owner": "sre"}
        assert "is required" not in wait_for_admission_finding(setup, phases, "sidecar-injected")

        run = bed.start(phases, "--inventory", str(setup.write_inventory()), log=tmp_path / "run.log", nodes=NODES)
        setup.undo.callback(run.clean_up)
        assert run.wait_for_exit(110.0) == 0, run.read_output()
        assert "admission adds containers to the load pods (proxy)" in run.read_output()
        assert json.loads(bed.stressor("report", run.name, "-o", "json").stdout)["verdict"] == "pass"
        assert run.name not in bed.kubectl("get", "namespaces")

        def list_commands():
            return "".join(bed.ssh(node, "sh", "-c", "cat /proc/[0-9]*/cmdline 2>/dev/null; :") for node in NODES)

        wait_for(lambda: "sleep\x00613" not in list_commands() or None, 30.0, lambda: "a sidecar is still running")
