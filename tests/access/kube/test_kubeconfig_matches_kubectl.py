"""Differential test: stressor must read generated kubeconfigs exactly as kubectl does.

Each seed gives one to three files (YAML or JSON, some missing or broken), a way to select them, and every context in
turn. kubectl merges them (`config view`) and then tries a closed loopback port: it either connects or rejects the
configuration. stressor must get the same records and rejections.
"""

import base64
import json
import os
import re
import shutil
import subprocess
from collections.abc import Mapping
from dataclasses import dataclass
from datetime import UTC, datetime, timedelta
from pathlib import Path
from typing import Any

import pytest
from cryptography import x509
from cryptography.hazmat.primitives import hashes, serialization
from cryptography.hazmat.primitives.asymmetric import ec
from cryptography.x509.oid import NameOID

from stressor.access.kube.kubeconfig import Kubeconfig, load_kubeconfig
from stressor.access.kube.kubeconfig_parse import KubeconfigCluster, KubeconfigContext, KubeconfigUser
from stressor.base.errors import ConfigError
from stressor.lab.paths import resolve_lab_paths
from stressor.lab.versions import DEFAULT_KUBERNETES
from tests.support.kubeconfig_generator import EVERY_FILE, NAMES, ODD_TEXTS, KubeconfigGenerator

SEEDS = range(48)
CONNECT_ERRORS = ("connection refused", "was refused", "proxyconnect", "socks connect")
"""kubectl output that shows it accepted the configuration and tried the closed port."""
PLUGIN_ERRORS = ("executable", "fork/exec")
"""kubectl output that shows it accepted the configuration and tried to run the missing plugin."""

pytestmark = [pytest.mark.slow, pytest.mark.lab, pytest.mark.no_cluster]


@dataclass(frozen=True, slots=True)
class KubeconfigScenario:
    """The working directory, environment and --kubeconfig flag for both programs."""

    folder: Path
    env: dict[str, str]
    explicit_path: str | None


@pytest.fixture(scope="module")
def kubectl() -> str:
    built = sorted(resolve_lab_paths().cache.glob(f"lab/kubernetes-v{DEFAULT_KUBERNETES}.*/kubectl"))
    path = str(built[-1]) if built else shutil.which("kubectl")
    assert path, "no kubectl: `stressor lab build` makes one, or put one on PATH"
    return path


@pytest.fixture(scope="module")
def pair() -> tuple[bytes, bytes]:
    """A self-signed certificate and its key. kubectl reads both before connecting."""
    key = ec.generate_private_key(ec.SECP256R1())
    name = x509.Name([x509.NameAttribute(NameOID.COMMON_NAME, "ops")])
    start = datetime(2026, 1, 1, tzinfo=UTC)
    certificate = (
        x509.CertificateBuilder(name, name, key.public_key(), x509.random_serial_number())
        .not_valid_before(start)
        .not_valid_after(start + timedelta(days=9000))
        .sign(key, hashes.SHA256())
    )
    return certificate.public_bytes(serialization.Encoding.PEM), key.private_bytes(
        serialization.Encoding.PEM, serialization.PrivateFormat.PKCS8, serialization.NoEncryption()
    )


def generate_scenario(folder: Path, maker: KubeconfigGenerator, pair: tuple[bytes, bytes]) -> KubeconfigScenario:
    paths = []
    for number in range(maker.rng.randint(1, 3)):
        home = folder / f"d{number}"
        write_pki(home, number, pair)
        paths.append(f"{home}/config" if maker.happens(0.7) else f"d{number}/config")
        if not maker.happens(0.08):
            (home / "config").write_text(maker.make_file())
    env = {"HOME": str(folder / "home"), "PATH": "/usr/bin:/bin"}
    if maker.happens(0.2):
        return KubeconfigScenario(folder, env, paths[0])
    more: list[str] = maker.rng.choice(([], [""], [paths[0]]))
    listed = maker.rng.choice(("", ":")) + os.pathsep.join((*paths, *more))
    return KubeconfigScenario(folder, env | {"KUBECONFIG": listed}, None)


def write_pki(home: Path, number: int, pair: tuple[bytes, bytes]) -> None:
    """Write files whose content identifies their directory."""
    (home / "pki").mkdir(parents=True)
    mark = f"# d{number}\n".encode()
    for name, text in (("ca.crt", pair[0]), ("ops.crt", pair[0]), ("ops.key", pair[1])):
        (home / "pki" / name).write_bytes(text + mark)
    (home / "pki" / "token").write_text("t0ken\n")


def run_kubectl(kubectl: str, scenario: KubeconfigScenario, *args: str) -> subprocess.CompletedProcess[str]:
    flag = () if scenario.explicit_path is None else ("--kubeconfig", scenario.explicit_path)
    return subprocess.run(
        (kubectl, *args, *flag),
        cwd=scenario.folder,
        env=scenario.env,
        text=True,
        timeout=30,
        capture_output=True,
        check=False,
        stdin=subprocess.DEVNULL,
    )


def view_config(kubectl: str, scenario: KubeconfigScenario, *args: str) -> Any:
    """Return `config view` as JSON, or None if kubectl fails."""
    done = run_kubectl(kubectl, scenario, "config", "view", "--merge=true", "-o", "json", *args)
    return json.loads(done.stdout) if done.returncode == 0 else None


def try_config(kubectl: str, scenario: KubeconfigScenario, context: str | None) -> tuple[bool, str]:
    """Return whether kubectl accepts the configuration, and its output.

    If it prompts for a username, retry with one.
    """
    args = ["get", "--raw", "/", "--request-timeout=5s"]
    args += [] if context is None else ["--context", context]
    output = run_kubectl(kubectl, scenario, *args)
    if "Please enter Username" in output.stdout + output.stderr:
        output = run_kubectl(kubectl, scenario, *args, "--username=ops", "--password=none")
    assert output.returncode != 0
    text = output.stdout + output.stderr
    return any(marker in text for marker in (*CONNECT_ERRORS, *PLUGIN_ERRORS)), text


def load_with_stressor(scenario: KubeconfigScenario, context: str | None) -> Kubeconfig | ConfigError:
    before = Path.cwd()
    os.chdir(scenario.folder)
    try:
        return load_kubeconfig(scenario.explicit_path, scenario.env, context=context)
    except ConfigError as error:
        return error
    finally:
        os.chdir(before)


def drop_empty(value: Any) -> Any:
    """Drop null, empty and false values, which JSON may omit."""
    if isinstance(value, Mapping):
        return {k: drop_empty(v) for k, v in value.items() if k != "extensions" and drop_empty(v)}
    return [drop_empty(item) for item in value] if isinstance(value, list) else value


def b64(data: bytes) -> str:
    return base64.b64encode(data).decode()


PATHS = ("certificate-authority", "client-certificate", "client-key", "tokenFile", "command")


def strip_directories(value: Any) -> Any:
    """Strip directories from paths. `config view` does not resolve them, so they are compared separately."""
    if not isinstance(value, dict):
        return value
    return {k: os.path.basename(v) if k in PATHS else strip_directories(v) for k, v in value.items()}


def read_content(path: str, data: bytes) -> bytes:
    return Path(path).read_bytes() if path else data


def flat_json(loaded: Kubeconfig) -> dict[str, Any]:
    """Inline certificates and keys as `config view --flatten` does."""
    cluster, user = loaded.cluster, loaded.user
    return {
        "certificate-authority-data": b64(read_content(cluster.ca_path, cluster.ca_data)),
        "client-certificate-data": b64(read_content(user.certificate_path, user.certificate_data)),
        "client-key-data": b64(read_content(user.key_path, user.key_data)),
    }


def cluster_json(entry: KubeconfigCluster) -> dict[str, Any]:
    return {
        "server": entry.server,
        "tls-server-name": entry.tls_server_name,
        "insecure-skip-tls-verify": entry.insecure,
        "certificate-authority": entry.ca_path,
        "certificate-authority-data": b64(entry.ca_data),
        "proxy-url": entry.proxy_url,
        "disable-compression": entry.disable_compression,
    }


def user_json(entry: KubeconfigUser) -> dict[str, Any]:
    return {
        "client-certificate": entry.certificate_path,
        "client-certificate-data": b64(entry.certificate_data),
        "client-key": entry.key_path,
        "client-key-data": b64(entry.key_data),
        "token": entry.token,
        "tokenFile": entry.token_path,
        "username": entry.username,
        "password": entry.password,
        "as": entry.impersonation.user,
        "as-uid": entry.impersonation.uid,
        "as-groups": list(entry.impersonation.groups),
        "as-user-extra": {key: list(values) for key, values in entry.impersonation.extra},
        "exec": exec_json(entry),
    }


def exec_json(entry: KubeconfigUser) -> dict[str, Any] | None:
    plugin = entry.exec
    if plugin is None:
        return None
    return {
        "command": plugin.command,
        "args": list(plugin.args),
        "env": [{"name": name, "value": value} for name, value in plugin.env],
        "apiVersion": plugin.api_version,
        "interactiveMode": plugin.interactive_mode,
        "installHint": plugin.install_hint,
        "provideClusterInfo": plugin.provide_cluster_info,
    }


def context_json(entry: KubeconfigContext) -> dict[str, Any]:
    return {"cluster": entry.cluster, "user": entry.user, "namespace": entry.namespace}


def get_single_entry(config: Any, key: str) -> Any:
    """Return the single entry of a kind in a minified view, or an empty one."""
    entries = config[f"{key}s"] or [{key: {}}]
    assert len(entries) == 1
    return drop_empty(entries[0][key])


@pytest.mark.parametrize("seed", SEEDS)
def test_generated_kubeconfig_matches_kubectl(
    seed: int, kubectl: str, pair: tuple[bytes, bytes], tmp_path: Path
) -> None:
    compare_with_kubectl(kubectl, generate_scenario(tmp_path, KubeconfigGenerator(seed, pair), pair))


@pytest.mark.parametrize("text", ODD_TEXTS)
def test_unusual_first_file_matches_kubectl(text: str, kubectl: str, tmp_path: Path) -> None:
    (tmp_path / "odd").write_text(text)
    (tmp_path / "plain").write_text(EVERY_FILE)
    env = {"HOME": str(tmp_path), "PATH": "/usr/bin:/bin", "KUBECONFIG": "odd:plain"}
    compare_with_kubectl(kubectl, KubeconfigScenario(tmp_path, env, None))


@pytest.mark.parametrize("server", ["http://127.0.0.1:1", "https://127.0.0.1:1"])
def test_tls_only_rules_match_kubectl(server: str, kubectl: str, pair: tuple[bytes, bytes], tmp_path: Path) -> None:
    authority = f", insecure-skip-tls-verify: true, certificate-authority-data: {b64(pair[0])}"
    plain = EVERY_FILE.replace('"https://127.0.0.1:1"', f'"{server}"')
    texts = (plain.replace('127.0.0.1:1"', f'127.0.0.1:1"{authority}'), plain.replace("token: t", "tokenFile: gone"))
    for number, text in enumerate(texts):
        (tmp_path / str(number)).write_text(text)
        env = {"HOME": str(tmp_path), "PATH": "/usr/bin:/bin", "KUBECONFIG": str(number)}
        scenario = KubeconfigScenario(tmp_path, env, None)
        compare_with_kubectl(kubectl, scenario)
        assert isinstance(load_with_stressor(scenario, None), Kubeconfig) == server.startswith("http:")


def compare_with_kubectl(kubectl: str, scenario: KubeconfigScenario) -> None:
    for context in (None, *NAMES, "2026-01-02"):
        loaded = load_with_stressor(scenario, context)
        chosen = () if context is None else ("--context", context)
        minified = view_config(kubectl, scenario, "--raw", "--minify", *chosen)
        if minified is None or not get_single_entry(minified, "cluster").get("server"):
            # Without a server kubectl tries localhost:8080, which stressor deliberately refuses.
            assert isinstance(loaded, ConfigError), context
            continue
        usable, output = try_config(kubectl, scenario, context)
        assert isinstance(loaded, Kubeconfig) == usable, (context, loaded, output)
        if isinstance(loaded, ConfigError):
            assert_same_error(loaded, output)
        else:
            assert_same_records(loaded, minified)
            assert_same_paths(loaded, view_config(kubectl, scenario, "--flatten", "--minify", *chosen), output)


def assert_same_error(loaded: ConfigError, output: str) -> None:
    """Both programs must fail on the same unreadable path."""
    for path in re.findall(r"(/\S+) cannot be read", str(loaded)):
        assert f"open {path}: no such file" in output


def assert_same_records(loaded: Kubeconfig, minified: Any) -> None:
    for kind, record in (
        ("cluster", cluster_json(loaded.cluster)),
        ("user", user_json(loaded.user)),
        ("context", context_json(loaded.context)),
    ):
        assert strip_directories(drop_empty(record)) == strip_directories(get_single_entry(minified, kind))
    assert loaded.context.name == minified["current-context"]


def assert_same_paths(loaded: Kubeconfig, flat: Any, output: str) -> None:
    """Certificates, keys and the plugin must resolve to the same files.

    kubectl cannot flatten if any file is missing, even an unused one.
    """
    if flat is not None:
        flattened = get_single_entry(flat, "cluster") | get_single_entry(flat, "user")
        expected = {key: flattened[key] for key in flat_json(loaded) if key in flattened}
        assert drop_empty(flat_json(loaded)) == expected
    plugin = re.search(r"executable (\S+) not found|fork/exec (\S+): no such file", output)
    if plugin:
        assert loaded.user.exec
        assert loaded.user.exec.command == (plugin[1] or plugin[2])


def test_generated_cases_include_valid_and_invalid_configs(pair: tuple[bytes, bytes], tmp_path: Path) -> None:
    """The comparison is only useful if enough cases are accepted and enough rejected."""
    scenarios = [generate_scenario(tmp_path / str(seed), KubeconfigGenerator(seed, pair), pair) for seed in SEEDS]
    results = [isinstance(load_with_stressor(scenario, name), Kubeconfig) for scenario in scenarios for name in NAMES]
    assert min(results.count(True), results.count(False)) > 40
