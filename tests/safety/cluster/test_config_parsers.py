"""Parsing the settings of hosts and servers."""

import subprocess
from pathlib import Path

import pytest

from stressor.base.common.framing import ScriptFacts, parse_facts
from stressor.safety.cluster import config_snapshot
from stressor.safety.cluster.config_snapshot import UNSET, ConfigTopic
from stressor.safety.kubelet import parse as kubelet_parse


@pytest.mark.slow
def test_local_settings_are_read_inside_the_node_config_script() -> None:
    argv = kubelet_parse.build_node_config_command(config_snapshot.SETTINGS_SCRIPT, *config_snapshot.SETTINGS_FILES)
    facts = parse_facts(kubelet_parse.SCRIPT_NAME, subprocess.check_output(argv, text=True, timeout=30))
    assert facts is not None
    settings = config_snapshot.parse_host_settings(facts)
    pid_max = Path("/proc/sys/kernel/pid_max").read_text().strip()
    assert settings[ConfigTopic.SYSCTL]["kernel.pid_max"] == pid_max
    assert settings[ConfigTopic.MACHINE]["memory"].endswith("GiB")
    assert kubelet_parse.parse_node_config(facts).sysctls


def test_only_listed_kernel_arguments_are_kept() -> None:
    line = "/proc/cmdline:root=UUID=1 rd.iscsi.password=hush psi=1 nosmt -- audit=1"
    (boot,) = config_snapshot.parse_host_settings(ScriptFacts({"setting": (line,)})).values()
    assert {k: v for k, v in boot.items() if v != UNSET} == {"psi": "1", "nosmt": "(set)"}
    assert config_snapshot.parse_host_settings(ScriptFacts({})) == {}


def test_small_memory_differences_round_to_the_same_size() -> None:
    assert config_snapshot.format_gib(16374584 * 1024) == config_snapshot.format_gib(16374592 * 1024) == "15.6GiB"


def test_configz_is_flattened_without_secrets_or_per_node_keys() -> None:
    config = {
        "featureGates": {"KubeletPSI": True, "SomeToken": False},
        "clusterDNS": ["10.96.0.10"],
        "cpuManagerPolicy": "static",
        "providerID": "aws:///i-1",
        "staticPodURL": "https://pods/hush",
        "staticPodURLHeader": {"Authorization": ["hush"]},
        "tracing": {"endpoint": "https://me:hush@there", "bearerToken": "hush"},
    }
    assert config_snapshot.parse_kubelet_settings({"kubeletconfig": config}) == {
        "featureGates.KubeletPSI": "true",
        "featureGates.SomeToken": "false",
        "clusterDNS.0": "10.96.0.10",
        "cpuManagerPolicy": "static",
        "tracing.endpoint": "(an address with a login)",
    }
    assert config_snapshot.parse_kubelet_settings({"kubeletconfig": []}) is None


def test_etcd_version_quota_and_gates_are_parsed() -> None:
    page = (
        b'etcd_server_feature_enabled{name="LeaseCheckpoint",stage="ALPHA"} 0\n'
        b"etcd_server_quota_backend_bytes 2.147483648e+09\n"
        b'etcd_server_version{server_version="3.6.5"} 1\n'
    )
    expected = {"version": "3.6.5", "quota": "2GiB", "gate LeaseCheckpoint": "false"}
    assert config_snapshot.parse_etcd_settings(page) == expected


@pytest.mark.parametrize("body", [b"", b"[]", b"\xff", b'{"gitVersion": 1}', b"[" * 60_000], ids=len)
def test_i4_unexpected_response_is_unknown(body: bytes) -> None:
    assert (
        config_snapshot.parse_apiserver_version(body)
        is config_snapshot.parse_etcd_settings(body)
        is config_snapshot.parse_feature_gates([body])
        is None
    )
