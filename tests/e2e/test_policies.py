"""Runs on a real cluster whose admission requires a label or injects a sidecar, or whose flow control answers 429."""

import json
import time
from contextlib import closing, contextmanager
from http import HTTPStatus
from http.client import HTTPSConnection
from urllib.parse import urlsplit

import pytest
import yaml

from stressor.access.kube.credentials import open_credential_source
from stressor.access.kube.kubeconfig import build_login, load_kubeconfig, read_pem
from stressor.access.net.tls import create_verifying_context
from stressor.lab.admission import SIDECAR_COMMAND, build_owner_policy, build_sidecar_patch
from stressor.load.run.launcher import API_DEADLINE_S
from tests.e2e.conftest import render_cpu_phases
from tests.e2e.harness import wait_for
from tests.e2e.misconfigurations import LabSetup
from tests.e2e.test_controller_host_faults import NODES
from tests.e2e.webhook import ONLY_RUNS, serve_mutating_webhook

pytestmark = [pytest.mark.lab, pytest.mark.timeout(400)]

OWNED_RESOURCES = ("namespaces", "pods", "configmaps", "jobs")
OWNER_POLICY = json.dumps({"apiVersion": "v1", "kind": "List", "items": build_owner_policy(OWNED_RESOURCES, ONLY_RUNS)})

# A level without seats admits a request only while it executes no other (canAccommodateSeatsLocked in
# k8s.io/apiserver/pkg/util/flowcontrol). The latency probe is not matched, because its 429s would count in the result.
FLOW_NAME = "one-request-at-a-time"
FLOW_CONTROL = """\
apiVersion: flowcontrol.apiserver.k8s.io/v1
kind: PriorityLevelConfiguration
metadata: {name: one-request-at-a-time}
spec:
  type: Limited
  limited: {nominalConcurrencyShares: 0, borrowingLimitPercent: 0, limitResponse: {type: Reject}}
---
apiVersion: flowcontrol.apiserver.k8s.io/v1
kind: FlowSchema
metadata: {name: one-request-at-a-time}
spec:
  matchingPrecedence: 1000
  priorityLevelConfiguration: {name: one-request-at-a-time}
  rules:
    - subjects: [{kind: User, user: {name: kubernetes-admin}}]
      resourceRules:
        - {verbs: [create], apiGroups: ["", batch], resources: [pods, jobs], namespaces: ["*"]}
        - {verbs: [create], apiGroups: [authentication.k8s.io], resources: [selfsubjectreviews], clusterScope: true}
"""
REJECTED = "apiserver_flowcontrol_rejected_requests_total"
DISPATCHED = "apiserver_flowcontrol_dispatched_requests_total"
BUSY_S = API_DEADLINE_S + 3.0
"""Longer than one request's deadline, so that the client's repeats are not enough and the launcher must repeat too."""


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

        sidecar = "\x00".join(SIDECAR_COMMAND)
        wait_for(lambda: sidecar not in list_commands() or None, 30.0, lambda: "a sidecar is still running")


def read_flow_counter(bed, metric):
    """Return the counter of the test's FlowSchema, on the API server that the kubeconfig names."""
    total = 0.0
    for line in bed.kubectl("get", "--raw", "/metrics").splitlines():
        if line.startswith(metric + "{") and f'flow_schema="{FLOW_NAME}"' in line:
            total += float(line.split()[-1])
    return total


def wait_for_flow_schema(bed):
    """Wait until the API server classifies a request by the new FlowSchema."""
    dispatched_before = read_flow_counter(bed, DISPATCHED)

    def send_review():
        bed.kubectl("auth", "whoami")
        return read_flow_counter(bed, DISPATCHED) > dispatched_before or None

    wait_for(send_review, 30.0, lambda: f"no request matched the FlowSchema {FLOW_NAME}")


@contextmanager
def occupy_priority_level(bed):
    """Keep a SelfSubjectReview executing. Flow control admits a request before its body arrives."""
    login = build_login(load_kubeconfig(bed.inventory.kubeconfig_path, {}))
    client_pem = open_credential_source(login).get_credential(5.0).client_pem
    tls = create_verifying_context(read_pem(login.cluster, "certificate-authority"), client_pem)
    body = json.dumps({"apiVersion": "authentication.k8s.io/v1", "kind": "SelfSubjectReview"}).encode()
    with closing(HTTPSConnection(urlsplit(login.cluster["server"]).netloc, timeout=10.0, context=tls)) as connection:
        connection.putrequest("POST", "/apis/authentication.k8s.io/v1/selfsubjectreviews")
        connection.putheader("Content-Type", "application/json")
        connection.putheader("Content-Length", str(len(body)))
        connection.endheaders()
        yield
        connection.send(body)
        with connection.getresponse() as response:
            # This request was admitted, so every rejection meanwhile was one of the run's requests.
            assert response.status == HTTPStatus.CREATED, response.read()


def test_run_passes_although_flow_control_rejects_some_of_its_requests(bed, tmp_path):
    setup = LabSetup(bed, tmp_path, yaml.safe_load(bed.inventory_path.read_text()))
    phases = tmp_path / "phases.yaml"
    phases.write_text(render_cpu_phases(hold="10s", deadline="120s"))
    user = json.loads(bed.kubectl("auth", "whoami", "-o", "json"))["status"]["userInfo"]
    assert user["username"] == "kubernetes-admin"
    assert "system:masters" not in user["groups"], "flow control exempts this group"
    with setup.undo:
        # Registered first, because `apply` may fail after it has created one of the two objects.
        setup.undo.callback(setup.kubectl, "delete", "--ignore-not-found", "-f", "-", stdin=FLOW_CONTROL)
        setup.kubectl("apply", "-f", "-", stdin=FLOW_CONTROL)
        wait_for_flow_schema(bed)
        rejected_before = read_flow_counter(bed, REJECTED)

        run = bed.start(phases, log=tmp_path / "run.log", nodes=NODES)
        setup.undo.callback(run.clean_up)
        with occupy_priority_level(bed):
            run.wait_kind("effect.StartLoad", 40.0)
            time.sleep(BUSY_S)
            assert "event.LoadCreated" not in run.list_kinds(), "the run's requests were not throttled"

        assert run.wait_for_exit(110.0) == 0, run.read_output()
        assert json.loads(bed.stressor("report", run.name, "-o", "json").stdout)["verdict"] == "pass"
        assert run.name not in bed.kubectl("get", "namespaces")
        # Retry-After is at least 1 s, so a run that honours it is rejected about once a second.
        rejected = read_flow_counter(bed, REJECTED) - rejected_before
        assert 2 <= rejected <= 2 * BUSY_S
