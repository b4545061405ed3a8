"""API load from vegeta on this machine, written and judged without stressor's generator, probe or statistics."""

import base64
import json
import math
import subprocess
import time
from collections import defaultdict
from contextlib import contextmanager
from dataclasses import dataclass
from datetime import datetime
from pathlib import Path
from urllib.parse import urlsplit

from tests.e2e.harness import wait_for
from tests.support.load_tools import find_vegeta

WITHIN_S, MAX_MISS_SHARE = 1.0, 0.01
SLOW_S = 0.5
RATE_STEP, MAX_HOLDS = 1.08, 12
TIMEOUT_S = 5
PROBE_RATE_PER_S, PROBE_WRITES_IN_TEN, PROBE_OBJECTS = 10, 6, 12
"""Per API server, as stressor's latency probe outside a search."""


@dataclass(frozen=True)
class Result:
    server: str
    is_write: bool
    at_s: float
    latency_s: float
    has_failed: bool

    @property
    def is_miss(self):
        return self.has_failed or (self.is_write and self.latency_s > WITHIN_S)


@dataclass(frozen=True)
class Vegeta:
    """Sends requests as the service account of `namespace`. `servers` are the URLs of all API servers."""

    folder: Path
    namespace: str
    token: str
    servers: list[str]

    def build_target(self, server, path, content_type=None, body=None):
        target = {"method": "GET", "url": f"{server}/api/v1/namespaces/{self.namespace}/{path}"}
        target["header"] = {"Authorization": [f"Bearer {self.token}"]}
        if body is not None:
            target |= {"method": "PATCH", "body": base64.b64encode(json.dumps(body).encode()).decode()}
            target["header"]["Content-Type"] = [content_type]
        return target

    def build_read(self, server, is_list):
        return self.build_target(server, "resourcequotas" if is_list else "configmaps/kube-root-ca.crt")

    def list_load_targets(self, servers, write_share, count, objects):
        """Return server-side applies to `objects` ConfigMaps in turn, evenly spread among gets and lists."""
        targets, writes = [], 0
        for number in range(count):
            server = servers[number % len(servers)]
            if writes >= write_share * (number + 1):
                targets.append(self.build_read(server, is_list=(number - writes) % 2 == 1))
                continue
            name = f"load-{writes % objects}"
            # The API server does not store an unchanged object.
            body = build_config_map(name, f"{time.time_ns()}-{number}")
            path = f"configmaps/{name}?fieldManager=vegeta&force=true"
            targets.append(self.build_target(server, path, "application/apply-patch+yaml", body))
            writes += 1
        return targets

    def list_probe_targets(self, duration_s, server_rate_per_s):
        targets = []
        for number in range(round(server_rate_per_s * duration_s)):
            # Multiplying by 3 spreads the writes over each ten requests.
            position = 3 * number % 10
            for index, server in enumerate(self.servers):
                if position >= PROBE_WRITES_IN_TEN:
                    targets.append(self.build_read(server, is_list=position == 9))
                    continue
                path = f"configmaps/probe-{index}-{number % PROBE_OBJECTS}"
                body = {"data": {"value": f"{time.time_ns()}-{number}"}}
                targets.append(self.build_target(server, path, "application/merge-patch+json", body))
        return targets

    @contextmanager
    def attack(self, name, targets, rate_per_s, duration_s, in_flight):
        """Yield a list that holds the results once the block, and then the attack, has ended. Rate 0 is no limit."""
        targets_file, output = self.folder / f"{name}.json", self.folder / f"{name}.bin"
        targets_file.write_text("".join(json.dumps(target) + "\n" for target in targets))
        rate = f"{round(100 * rate_per_s)}/100s" if rate_per_s else "0"
        options = (
            *("-format=json", f"-targets={targets_file}", f"-output={output}", f"-root-certs={self.folder / 'ca'}"),
            *(f"-rate={rate}", f"-duration={duration_s}s", f"-max-workers={in_flight}", f"-timeout={TIMEOUT_S}s"),
            # As in a search: enough HTTP/2 connections for all workers, and no burst of handshakes after a stall.
            f"-max-connections={math.ceil(in_flight / 100) + 1}",
        )
        results = []
        with subprocess.Popen((find_vegeta(), "attack", "-max-body=0", *options)) as process:
            try:
                yield results
                assert process.wait(duration_s + 60) == 0
            finally:
                process.kill()
        encoded = subprocess.run((find_vegeta(), "encode", "-to=json", output), capture_output=True, check=True)
        results += map(parse_result, encoded.stdout.splitlines())

    def probe(self, duration_s, server_rate_per_s=PROBE_RATE_PER_S):
        rate_per_s = server_rate_per_s * len(self.servers)
        targets = self.list_probe_targets(duration_s, server_rate_per_s)
        return self.attack("probe", targets, rate_per_s, duration_s, TIMEOUT_S * rate_per_s)

    def hold_rate(self, servers, write_share, rate_per_s, duration_s):
        """Return the measurements of that load beside a probe."""
        with self.probe(duration_s) as probe:
            measurements = self.send_load(servers, write_share, rate_per_s, duration_s)
        return measurements | summarize_probe(probe)

    def send_load(self, servers, write_share, rate_per_s, duration_s):
        """Return the measurements of that load."""
        objects = math.ceil(TIMEOUT_S * write_share * rate_per_s)
        targets = self.list_load_targets(servers, write_share, math.ceil(rate_per_s * duration_s), objects)
        in_flight = round(2 * rate_per_s)
        with self.attack("load", targets, rate_per_s, duration_s, in_flight) as load:
            pass
        writes = [result for result in load if result.is_write]
        return {
            "offered_per_s": round(rate_per_s, 1),
            "sent_per_s": round(len(load) / duration_s, 1),
            "load_miss_ratio": max(compute_miss_share(load), compute_miss_share(writes)),
            "write_p99_s": round(sorted(result.latency_s for result in writes)[int(0.99 * len(writes))], 3),
        }

    def measure_throughput(self, servers, write_share, duration_s):
        """Return the successful requests a second without a rate limit."""
        targets = self.list_load_targets(servers, write_share, 3000, 100)
        with self.attack("throughput", targets, 0, duration_s, 16) as results:
            pass
        return round(sum(not result.has_failed for result in results) / duration_s, 1)


def find_highest_rate(is_rate_met, start_per_s):
    """Go up from a rate that is met, or down from one that is not, until the result changes."""
    rate_per_s = start_per_s
    is_rising = is_rate_met(rate_per_s)
    for _ in range(MAX_HOLDS):
        next_per_s = rate_per_s * RATE_STEP if is_rising else rate_per_s / RATE_STEP
        if is_rate_met(next_per_s) != is_rising:
            return min(rate_per_s, next_per_s)
        rate_per_s = next_per_s
    raise AssertionError(f"vegeta found no limit from {start_per_s:.0f} to {rate_per_s:.0f} requests/s: check the lab")


def parse_result(line):
    entry = json.loads(line)
    at_s = datetime.fromisoformat(entry["timestamp"]).timestamp()
    has_failed = bool(entry["error"]) or not 200 <= entry["code"] < 300
    return Result(urlsplit(entry["url"]).netloc, entry["method"] == "PATCH", at_s, entry["latency"] / 1e9, has_failed)


def compute_miss_share(results):
    return round(sum(result.is_miss for result in results) / len(results), 4)


def summarize_probe(results):
    """Return the worst server's share of missed writes, and its longest run of seconds with mostly slow writes."""
    by_server = defaultdict(list)
    for result in results:
        if result.is_write:
            by_server[result.server].append(result)
    return {
        "probe_miss_ratio": max(map(compute_miss_share, by_server.values())),
        "slow_seconds": max(map(count_slow_seconds, by_server.values())),
    }


def count_slow_seconds(writes):
    by_second = defaultdict(list)
    for write in writes:
        by_second[int(write.at_s)].append(write.latency_s > SLOW_S)
    longest = current = 0
    for _, are_slow in sorted(by_second.items()):
        current = current + 1 if 2 * sum(are_slow) > len(are_slow) else 0
        longest = max(longest, current)
    return longest


def meets_objective(measurements):
    return max(measurements["load_miss_ratio"], measurements["probe_miss_ratio"]) <= MAX_MISS_SHARE


def build_config_map(name, value):
    return {"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": name}, "data": {"value": value}}


@contextmanager
def open_vegeta(lab, folder):
    """Yield a Vegeta with a namespace of its own."""
    namespace = f"alone-{time.time_ns()}"
    servers = [host.apiserver_url.rstrip("/") for host in lab.inventory.hosts if host.apiserver_url]

    def kubectl(*argv, stdin=None):
        return lab.kubectl("--namespace", namespace, *argv, stdin=stdin)

    def find_authority():
        if not kubectl("get", "serviceaccount", "default", "--ignore-not-found"):
            return None
        query = ("get", "configmap", "kube-root-ca.crt", "--ignore-not-found", "-o", r"jsonpath={.data.ca\.crt}")
        return kubectl(*query) or None

    lab.kubectl("create", "namespace", namespace)
    try:
        kubectl("create", "role", "load", "--verb=get,list,create,patch", "--resource=configmaps,resourcequotas")
        kubectl("create", "rolebinding", "load", "--role=load", f"--serviceaccount={namespace}:default")
        kubectl("create", "quota", "load", "--hard=pods=1000,count/jobs.batch=1000,services=0")
        for index in range(len(servers)):
            objects = [build_config_map(f"probe-{index}-{slot}", "") for slot in range(PROBE_OBJECTS)]
            kubectl("create", "--validate=false", "-f", "-", stdin="\n".join(map(json.dumps, objects)))
        (folder / "ca").write_text(wait_for(find_authority, 60.0, lambda: f"{namespace} has no service account"))
        yield Vegeta(folder, namespace, kubectl("create", "token", "default").strip(), servers)
    finally:
        lab.kubectl("delete", "namespace", namespace, "--wait=false")
