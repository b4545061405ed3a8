"""The latency probe beside vegeta: the same requests at the same rate to the same API server, at the same time."""

import base64
import json
import math
import subprocess
from contextlib import closing

import pytest

from stressor.base.stats.latency import list_latencies_s
from stressor.measure.probe import spec
from stressor.measure.probe.engine import ProbeServer, ProbeSettings
from stressor.safety.cluster.api_servers import ApiServers
from tests.support.load_tools import find_vegeta
from tests.support.probe_runs import measure_latency

pytestmark = [pytest.mark.lab, pytest.mark.evidence, pytest.mark.timeout(900)]

SERVER, NAMESPACE = "node2", "probe-accuracy"
RATE_PER_S, DURATION_S = 11, 230
"""Enough requests for a p99. vegeta's intervals are constant, so they must not divide the CPU quota's period."""
VEGETA_OBJECTS = spec.list_object_names(1)
SATURATION = {"name": "cpu", "kind": "cpu", "placement": {"nodes": [SERVER]}, "params": {"cpu": "100%"}}


def write_vegeta_options(target, folder):
    """Give vegeta the probe's mix of requests, on objects of its own, and the same credentials."""
    lines = []
    for index in range(RATE_PER_S * DURATION_S):
        verb = spec.VERB_MIX[index * 3 % len(spec.VERB_MIX)]
        name = VEGETA_OBJECTS[index % len(VEGETA_OBJECTS)]
        request = spec.build_request(verb, NAMESPACE, name, f"{folder.name}-{index}")
        header = {"Accept": ["application/json"], "Content-Type": ["application/merge-patch+json"]}
        body = base64.b64encode(request.body).decode()
        lines.append(
            json.dumps({"method": request.method, "url": target.url + request.path, "header": header, "body": body})
        )
    (folder / "targets").write_text("\n".join(lines) + "\n")
    (folder / "ca").write_bytes(target.credentials.authority)
    (folder / "client").write_bytes(target.credentials.source.get_credential(0.0).client_pem)
    files = {"targets": "targets", "root-certs": "ca", "cert": "client", "key": "client", "output": "results"}
    return [f"-{option}={folder / name}" for option, name in files.items()]


def compare_with_vegeta(target, folder):
    """Return each tool's number of requests, p50 and p99 in milliseconds."""
    folder.mkdir()
    pace = (f"-rate={RATE_PER_S}", f"-duration={DURATION_S}s", "-format=json", "-http2=false")
    with subprocess.Popen((find_vegeta(), "attack", *pace, *write_vegeta_options(target, folder))) as vegeta:
        # One schedule, as in a run. Several would overlap each other, which vegeta's constant intervals never do.
        server = ProbeServer(SERVER, target, NAMESPACE, spec.list_object_names(0))
        windows = measure_latency([server], ProbeSettings(RATE_PER_S), DURATION_S)
    assert vegeta.returncode == 0
    encoded = subprocess.run((find_vegeta(), "encode", folder / "results"), capture_output=True, check=True).stdout
    results = list(map(json.loads, encoded.splitlines()))
    assert {result["code"] for result in results} == {200}
    return {
        "probe": summarize_latencies(list_latencies_s(windows)),
        "vegeta": summarize_latencies([result["latency"] / 1e9 for result in results]),
    }


def summarize_latencies(latencies_s):
    ordered = sorted(latencies_s)
    ranks = {f"p{percent}_ms": math.ceil(len(ordered) * percent / 100) - 1 for percent in (50, 99)}
    return {"requests": len(ordered), **{name: round(1000 * ordered[rank], 2) for name, rank in ranks.items()}}


def test_evidence_probe(lab, tmp_path, record):
    phase = {**SATURATION, "hold": f"{DURATION_S + 8}s", "deadline": f"{DURATION_S + 60}s"}
    (tmp_path / "load.yaml").write_text(
        json.dumps({"suite": "load", "baseline": "3s", "probe": "off", "phases": [phase]})
    )
    lab.kubectl("create", "namespace", NAMESPACE)
    try:
        for name in (*spec.list_object_names(0), *VEGETA_OBJECTS):
            lab.kubectl("create", "configmap", name, "-n", NAMESPACE)
        with closing(ApiServers(lab.inventory)) as servers:
            target = servers.select_access(SERVER).target
            figures = {"idle": compare_with_vegeta(target, tmp_path / "idle")}
            run = lab.start(tmp_path / "load.yaml", log=tmp_path / "run.log", nodes=(SERVER,))
            try:
                run.wait_load([SERVER])
                figures["saturated"] = compare_with_vegeta(target, tmp_path / "saturated")
            finally:
                run.clean_up()
    finally:
        lab.kubectl("delete", "namespace", NAMESPACE, "--wait=false")
    record({"rate_per_s": RATE_PER_S, "conditions": figures})
    for tools in figures.values():
        for name in ("p50_ms", "p99_ms"):
            assert tools["probe"][name] == pytest.approx(tools["vegeta"][name], abs=1.0, rel=0.15), figures
