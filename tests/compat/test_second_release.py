"""The journals, history, phase files and role of fcc26c1 open whole and keep their meaning."""

import pytest
import yaml

from stressor.probe.spec import list_extra_object_permissions
from tests.compat.cases import SECOND_COMMANDS, collect_batch_outputs
from tests.compat.compare import assert_compatible
from tests.compat.workspace import SECOND_RELEASE

pytestmark = pytest.mark.slow
ADDED_PERMISSIONS = {
    # Without this, a run does not count the kubelet's work.
    ((None, ""), "nodes/metrics", None, "get"),
    # Only phases of kind api need these. A released role had them only with --api-load.
    *(((None, ""), "configmaps", None, verb) for verb in ("list", "watch", "delete")),
}


@pytest.fixture
def release():
    return SECOND_RELEASE


def test_stored_files_give_the_released_keys_and_values(workspace, release):
    for name, output in collect_batch_outputs(workspace, SECOND_COMMANDS):
        assert_compatible(name, output, release)
        if name.startswith("report-"):
            assert (output["unknown_kinds"], output["cut"]) == ([], False), name


def list_permissions(manifests):
    permissions = set()
    for manifest in filter(None, yaml.safe_load_all(manifests)):
        namespace = manifest["metadata"].get("namespace")
        for rule in manifest.get("rules", []):
            scope = (namespace, *rule.get("apiGroups", []))
            for resource in rule.get("resources") or rule["nonResourceURLs"]:
                for name in rule.get("resourceNames", [None]):
                    permissions.update((scope, resource, name, verb) for verb in rule["verbs"])
    return permissions


def test_released_role_has_every_permission_that_a_run_needs(workspace):
    granted = list_permissions((workspace.path / "rbac-run.yaml").read_text())

    needed = list_permissions(workspace.run("manifests", "rbac", "--profile", "run").stdout)

    assert needed
    # Without these, the probe uses one ConfigMap per server.
    optional = {((None, ""), query.resource, query.name, query.verb) for query in list_extra_object_permissions("")}
    # Without this, a run does not name the policies that may block its pods (tests/run/test_network_policies.py).
    optional.add(((None, "networking.k8s.io"), "networkpolicies", None, "list"))
    assert needed - granted == optional | ADDED_PERMISSIONS
