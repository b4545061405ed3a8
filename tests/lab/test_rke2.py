"""The static pods of the RKE2 imitation."""

import yaml

from stressor.lab import rke2
from stressor.lab.presets import get_layout
from stressor.safety.etcd.probes.discovery import find_gateway
from stressor.safety.etcd.probes.flags import parse_etcd_config

LAYOUT = get_layout("rke2")


def build_manifest(*command, **fields):
    return yaml.safe_dump({"spec": {"containers": [{"command": list(command), **fields}]}})


def test_etcd_is_started_from_a_config_file_with_its_gateway_on_2382():
    original = build_manifest(
        "etcd",
        "--name=node1",
        "--initial-cluster=node1=https://10.203.77.11:2380",
        "--listen-client-urls=https://127.0.0.1:2379",
        *("--election-timeout=5000", "--heartbeat-interval=500", "--snapshot-count=10000"),
    )
    manifest, config = rke2.convert_etcd_manifest(original, LAYOUT)
    assert yaml.safe_load(manifest)["spec"]["containers"] == [
        {"command": ["etcd"], "args": ["--config-file=/var/lib/rancher/rke2/server/db/etcd/config"]}
    ]
    flags = parse_etcd_config(config)
    assert str(find_gateway(flags)) == "127.0.0.1:2382"
    assert (flags.election_timeout_s, flags.has_initial_corrupt_check()) == (5.0, True)
    assert flags.get("initial-cluster") == "node1=https://10.203.77.11:2380"
    for name in ("cert-file", "key-file", "trusted-ca-file"):
        for prefix in ("", "peer-"):
            assert flags.get(prefix + name).rpartition("/")[2] in LAYOUT.certificate_aliases


def test_the_api_server_rejects_anonymous_requests_and_its_probes_log_in():
    probes = {f"{kind}Probe": {"httpGet": {}} for kind in ("startup", "liveness", "readiness")}
    original = build_manifest("kube-apiserver", **probes)
    manifest = yaml.safe_load(rke2.convert_apiserver_manifest(original, LAYOUT, "abc"))
    (container,) = manifest["spec"]["containers"]
    assert "--anonymous-auth=false" in container["command"]
    for probe in probes:
        assert container[probe]["httpGet"]["httpHeaders"][0]["value"] == "Bearer abc"
