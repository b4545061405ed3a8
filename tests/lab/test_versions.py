"""Which versions a lab gets, and how they reach kubeadm and the images."""

import shutil
from dataclasses import replace
from pathlib import Path

import pytest
import yaml
from click.testing import CliRunner

from stressor.lab import images, kubeadm, up
from stressor.lab.demo import demo
from stressor.lab.errors import LabRefused
from stressor.lab.paths import list_default_hosts, resolve_lab_paths
from stressor.lab.presets import ProfileName, get_layout, get_profile
from stressor.lab.state import LabRecord, LabState
from stressor.lab.up import LabSpec
from stressor.lab.versions import LabReleases, LabVersions

OLD_LAB = LabRecord("b", "up", 3, flavour="kubeadm", facts={"kubernetes": "v1.29.4", "etcd": "3.5.37"})
CAPACITY = kubeadm.MachineCapacity(8 << 30, 2)
PLAIN = get_profile("plain")


@pytest.fixture
def paths(tmp_path):
    return resolve_lab_paths({"STRESSOR_CACHE": str(tmp_path / "cache"), "STRESSOR_STATE": str(tmp_path / "state")})


@pytest.mark.parametrize(
    ("spec", "record", "expected"),
    [
        (LabSpec(), None, ("1.34", "3.6")),
        (LabSpec(), replace(OLD_LAB, facts={}), ("1.34", "3.6")),
        (LabSpec(), OLD_LAB, ("1.29", "3.5")),
        (LabSpec(profile=ProfileName.STOCK), OLD_LAB, ("1.29", "3.5")),
        (LabSpec(kubernetes="1.31"), OLD_LAB, ("1.31", "3.5")),
        (LabSpec(etcd="3.5"), None, ("1.34", "3.5")),
    ],
)
def test_lab_keeps_its_versions_until_others_are_requested(spec, record, expected):
    assert spec.resolve_versions(record) == LabVersions(*expected)


def test_lab_with_another_version_of_either_program_does_not_match(paths):
    assert up.has_requested_versions(OLD_LAB, paths, LabSpec(kubernetes="1.29"))
    assert not up.has_requested_versions(OLD_LAB, paths, LabSpec(kubernetes="1.34"))
    assert not up.has_requested_versions(OLD_LAB, paths, LabSpec(etcd="3.6"))


@pytest.mark.parametrize(
    ("spec", "message"),
    [(LabSpec(kubernetes="1.30"), "not on PATH"), (LabSpec(profile=ProfileName.IN_USE), "1.30 or newer")],
)
def test_impossible_request_is_refused_before_the_lab_is_taken_down(paths, monkeypatch, spec, message):
    monkeypatch.setenv("PATH", "")
    monkeypatch.setattr(up, "take_down", lambda *_: pytest.fail("the lab was taken down"))
    LabState(paths.state_file, OLD_LAB).update()
    with pytest.raises(LabRefused, match=message):
        up.bring_up(paths, spec, print)


def render_documents(releases):
    nodes, layout = list_default_hosts(3)[:3], get_layout("rke2")
    documents = list(yaml.safe_load_all(kubeadm.render_init_config(nodes[0], nodes, CAPACITY, layout, PLAIN, releases)))
    return (*documents, yaml.safe_load(kubeadm.render_join_config(nodes[1], layout, PLAIN, releases)))


def test_kubeadm_before_1_31_gets_v1beta3_with_maps_and_patches():
    releases = LabReleases("v1.30.3", "3.5.37")
    init, cluster, kubelet, join = render_documents(releases)
    assert {document["apiVersion"] for document in (init, cluster, join)} == {"kubeadm.k8s.io/v1beta3"}
    assert (cluster["kubernetesVersion"], cluster["etcd"]["local"]["imageTag"]) == ("v1.30.3", "3.5.37-0")
    assert cluster["scheduler"] == {"extraArgs": {"leader-elect": "false"}}
    assert cluster["etcd"]["local"]["extraArgs"]["election-timeout"] == "5000"
    assert join["nodeRegistration"]["kubeletExtraArgs"] == {"node-ip": "10.203.77.12"}
    assert "extraEnvs" not in yaml.safe_dump(cluster)
    assert "failCgroupV1" not in kubelet
    assert init["patches"] == join["patches"]
    patches = kubeadm.render_patches(CAPACITY, 3, PLAIN, releases)
    patch = yaml.safe_load(patches[init["patches"]["directory"].lstrip("/") + "/etcd+strategic.yaml"])
    assert patch["spec"]["containers"] == [{"name": "etcd", "env": [{"name": "GOMAXPROCS", "value": "1"}]}]


def test_kubeadm_1_31_gets_v1beta4_and_no_patches():
    releases = LabReleases("v1.31.4", "3.6.16")
    init, cluster, kubelet, join = render_documents(releases)
    assert {document["apiVersion"] for document in (init, cluster, join)} == {"kubeadm.k8s.io/v1beta4"}
    assert cluster["scheduler"]["extraArgs"] == [{"name": "leader-elect", "value": "false"}]
    assert kubelet["failCgroupV1"] is False
    assert "patches" not in init
    assert kubeadm.render_patches(CAPACITY, 3, PLAIN, releases) == {}


def test_only_an_image_with_a_dynamic_program_gets_the_loader(tmp_path, monkeypatch):
    monkeypatch.setattr(images, "resolve_rootfs_file", lambda root, path: root / path)
    static = tmp_path / "static"
    static.write_bytes(b"\x7fELF\x02\x01".ljust(64, b"\0"))
    assert list(images.define_program_image("a", "1", {"a": static}, tmp_path).files) == ["usr/local/bin/a"]
    image = images.define_program_image("a", "1", {"a": Path(shutil.which("env"))}, tmp_path)
    assert "lib64/ld-linux-x86-64.so.2" in image.executable


def test_simulated_demo_refuses_a_version():
    result = CliRunner().invoke(demo, ["--simulated", "--etcd-version", "3.5"])
    assert (result.exit_code, "--etcd-version applies to the lab" in result.output) == (2, True)
