"""The operator's labels and annotations: from the inventory to each object that stressor creates."""

import threading
from dataclasses import replace

import pytest

from stressor.access.config.object_metadata import validate_key
from stressor.access.kube.job import RUN_LABEL
from stressor.access.kube.metadata import add_metadata
from stressor.base.errors import ConfigError
from stressor.base.model.hosts import MetadataEntry
from stressor.engine.controller import events as ev
from stressor.lab.simulation.scenarios import make_plan
from stressor.measure.probe.objects import create_objects
from stressor.safety.cluster import connect
from tests.contract.kube.conftest import login, serve
from tests.load.preflight.checks.test_rbac import acquire_lock, make_job, make_namespace
from tests.load.run.test_launcher import STEP, LauncherHarness
from tests.support.fake_kube import FakeKube, MemoryApi
from tests.support.inventories import load_inventory

OWNER = MetadataEntry("", "labels", "owner", "sre")
SAFE_TO_EVICT, DO_NOT_DISRUPT = "cluster-autoscaler.kubernetes.io/safe-to-evict", "karpenter.sh/do-not-disrupt"


def load_variables(tmp_path, *lines):
    variables = "".join(f"    {line}\n" for line in ("stressor_cluster: c", *lines))
    path = tmp_path / "inventory.yaml"
    path.write_text(f"all:\n  vars:\n{variables}  children:\n    control_plane: {{hosts: {{10.0.0.1: }}}}\n")
    return load_inventory(path)


def list_posted_objects(api):
    return [request.body for request in api.requests if request.method == "POST"]


def test_every_created_or_dry_run_object_gets_the_common_labels():
    step = replace(STEP, kind="disk", params={"storage_class": "fast"})
    harness = LauncherHarness(plan=make_plan(step), kube=FakeKube(object_metadata=(OWNER,)))
    assert isinstance(harness.start(), ev.LoadCreated)
    create_objects(harness.kube, harness.plan, 1, threading.Event())
    acquire_lock(harness.kube, harness.kube.api)
    posted = list_posted_objects(harness.kube.api)
    assert {body["kind"] for body in posted} == {"Namespace", "ResourceQuota", "Job", "Pod", "ConfigMap", "Lease"}
    assert {body["metadata"]["labels"].get("owner") for body in posted} == {"sre"}
    template = next(body for body in posted if body["kind"] == "Job")["spec"]["template"]
    claim = template["spec"]["volumes"][1]["ephemeral"]["volumeClaimTemplate"]
    assert template["metadata"]["labels"]["owner"] == claim["metadata"]["labels"]["owner"] == "sre"


def test_variable_for_one_kind_overrides_the_common_one_only_there(tmp_path):
    inventory = load_variables(
        tmp_path,
        "stressor_pod_labels: {owner: pod}",
        "stressor_labels: {owner: all, empty: ''}",
        "stressor_namespace_annotations: {example.com/contact: SRE <sre@example.com>}",
    )
    job = add_metadata(make_job(), inventory.object_metadata)
    namespace, quota = (add_metadata(manifest, inventory.object_metadata) for manifest in make_namespace())
    assert job["metadata"]["labels"]["owner"] == "all"
    assert job["spec"]["template"]["metadata"]["labels"]["owner"] == "pod"
    assert namespace["metadata"]["annotations"] == {"example.com/contact": "SRE <sre@example.com>"}
    assert "annotations" not in quota["metadata"]


@pytest.mark.slow
def test_client_of_an_inventory_adds_its_labels(tmp_path, monkeypatch):
    api = MemoryApi()
    with serve(api) as server:
        url = f"http://127.0.0.1:{server.server_port}"
        monkeypatch.setattr(connect, "load_inventory_credentials", lambda _: login(url))
        kube = connect.open_cluster(load_variables(tmp_path, "stressor_labels: {owner: sre}"))
        kube.apply_namespace(make_namespace(), deadline_s=30.0)
        server.shutdown()
    assert [body["metadata"]["labels"]["owner"] for body in list_posted_objects(api)] == ["sre", "sre"]


@pytest.mark.parametrize("variable", ["", "stressor_annotations", "stressor_pod_annotations"])
def test_load_pod_blocks_scale_down_unless_the_operator_allows_it(tmp_path, variable):
    inventory = load_variables(tmp_path, f"{variable}: {{{SAFE_TO_EVICT}: 'true'}}" if variable else "")
    harness = LauncherHarness(kube=FakeKube(object_metadata=inventory.object_metadata))
    harness.start()
    posted = {body["kind"]: body for body in list_posted_objects(harness.kube.api)}
    for pod in (posted["Job"]["spec"]["template"], posted["Pod"]):
        assert pod["metadata"]["annotations"][SAFE_TO_EVICT] == ("true" if variable else "false")
        assert pod["metadata"]["annotations"][DO_NOT_DISRUPT] == "true"


def test_i5_no_setting_can_replace_a_mark():
    harness = LauncherHarness(kube=FakeKube(object_metadata=(MetadataEntry("", "labels", RUN_LABEL, "other"),)))
    harness.start()
    for body in list_posted_objects(harness.kube.api):
        metadata = body["metadata"]
        assert metadata["labels"][RUN_LABEL] == "r1"
        for key in (*metadata["labels"], *metadata.get("annotations", ())):
            if key in (SAFE_TO_EVICT, DO_NOT_DISRUPT):
                continue
            with pytest.raises(ValueError, match="is set by"):
                validate_key(key)


@pytest.mark.parametrize(
    ("value", "message"),
    [
        ("owner=sre", "`owner=sre` must be a mapping"),
        ("{stressor.dev/run: x}", "`stressor.dev/run` is set by stressor"),
        ("{pod-security.kubernetes.io/enforce: privileged}", "is set by stressor"),
        ("{inject: false}", "`inject` must have text as its value: put the value in quotes"),
        ("{owner: }", "`owner` has no value"),
        ("{owner: sre@example.com}", "has the invalid value `sre@example.com`"),
        ('{owner: "sre\\n"}', "has the invalid value"),
        (f"{{owner: {'x' * 64}}}", "has a value of 64 characters (limit 63)"),
        (f"{{{'x' * 64}: a}}", "has a name of 64 characters (limit 63)"),
        (f"{{{'x' * 254}/a: a}}", "has a prefix of 254 characters (limit 253)"),
        ("{cost center: a}", "`cost center` is not a valid key"),
        ("{Example.com/owner: a}", "has an invalid prefix"),
        ("{/owner: a}", "has an invalid prefix"),
        ("{a/b/c: a}", "has an invalid prefix"),
    ],
    ids=lambda text: text[:24],
)
def test_invalid_label_is_an_error_with_its_line(tmp_path, value, message):
    with pytest.raises(ConfigError) as error:
        load_variables(tmp_path, f"stressor_labels: {value}")
    assert "inventory.yaml:4: `stressor_labels`: " in str(error.value)
    assert message in str(error.value)
