"""A real single-member control plane on loopback, without nodes, at a third of the lab's cost."""

import json
import socket
import subprocess
import tempfile
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from dataclasses import dataclass
from pathlib import Path

from bench.abort.processes import prioritize_client
from stressor.lab.binaries import find_cached_release
from stressor.lab.golang import get_binary_path, list_programs
from stressor.lab.paths import resolve_lab_paths
from stressor.lab.versions import DEFAULT_KUBERNETES, LabReleases
from tests.e2e.harness import wait_for
from tests.support.certificates import write_certificate

LIFE_S = 3600
"""Its programs exit by themselves after this long."""


@dataclass(frozen=True, slots=True)
class LocalControlPlane:
    folder: Path
    etcd_url: str
    api_url: str
    cleanup: ExitStack

    @property
    def kubeconfig(self) -> Path:
        return self.folder / "kubeconfig"

    def start(self, program: Path, **flags: object) -> None:
        args = (f"--{name.replace('_', '-')}={value}" for name, value in flags.items())
        with (self.folder / f"{program.name}.log").open("wb") as log:
            argv = ("timeout", "-k", "3", str(LIFE_S), str(program), *args)
            child = self.cleanup.enter_context(subprocess.Popen(argv, stdout=log, stderr=log, start_new_session=True))
        prioritize_client(child.pid)
        self.cleanup.callback(child.terminate)

    def kubectl(self, *args: str, stdin: str | None = None) -> str | None:
        """Return stdout, or None on failure."""
        argv = (str(_find_program("kubectl")), f"--kubeconfig={self.kubeconfig}", *args)
        result = subprocess.run(argv, input=stdin, capture_output=True, text=True, timeout=300, check=False)
        return result.stdout if result.returncode == 0 else None


@contextmanager
def run_control_plane(folder: Path) -> Iterator[LocalControlPlane]:
    folder.mkdir()
    with ExitStack() as cleanup:
        control_plane = LocalControlPlane(
            folder, f"http://{_find_free_address()}", f"https://{_find_free_address()}", cleanup
        )
        control_plane.start(
            _find_program("etcd"),
            data_dir=cleanup.enter_context(tempfile.TemporaryDirectory(dir="/dev/shm")),
            listen_client_urls=control_plane.etcd_url,
            advertise_client_urls=control_plane.etcd_url,
            listen_peer_urls=f"http://{_find_free_address()}",
        )
        _start_apiserver(control_plane, write_certificate(folder / "own", "CN=ann,O=system:masters", LIFE_S))
        wait_for(lambda: control_plane.kubectl("get", "--raw", "/readyz"), 120.0, lambda: str(folder))
        # Their leases keep etcd writing. A run is refused if etcd does no fsyncs.
        common_flags = {"kubeconfig": control_plane.kubeconfig, "leader_elect_retry_period": "1s", "secure_port": 0}
        for name in ("kube-controller-manager", "kube-scheduler"):
            control_plane.start(_find_program(name), **common_flags, kube_api_qps=200, kube_api_burst=200)
        wait_for(lambda: control_plane.kubectl("get", "sa", "default"), 120.0, lambda: str(folder))
        yield control_plane


def _start_apiserver(control_plane: LocalControlPlane, certificate_path: Path) -> None:
    """One certificate serves as the CA, the server's and the administrator's."""
    files = ("tls_cert", "tls_private_key", "client_ca", "service_account_key")
    control_plane.start(
        _find_program("kube-apiserver"),
        **{f"{name}_file": certificate_path for name in (*files, "service_account_signing_key")},
        service_account_issuer=control_plane.api_url,
        etcd_servers=control_plane.etcd_url,
        bind_address="127.0.0.1",
        advertise_address="127.0.0.1",
        endpoint_reconciler_type="none",
        secure_port=control_plane.api_url.rpartition(":")[2],
    )
    parts = {
        "cluster": {"server": control_plane.api_url, "certificate-authority": str(certificate_path)},
        "user": {"client-certificate": str(certificate_path), "client-key": str(certificate_path)},
        "context": {"cluster": "c", "user": "c"},
    }
    named = {f"{kind}s": [{"name": "c", kind: part}] for kind, part in parts.items()}
    head = {"apiVersion": "v1", "kind": "Config", "current-context": "c"}
    control_plane.kubeconfig.write_text(json.dumps({**head, **named}))


def _find_program(name: str) -> Path:
    paths = resolve_lab_paths()
    release = find_cached_release(paths, DEFAULT_KUBERNETES)
    assert release, "no Kubernetes in the lab's cache: stressor lab build"
    programs = list_programs(LabReleases(kubernetes=release))
    return next(get_binary_path(paths, program) for program in programs if program.name == name)


def _find_free_address() -> str:
    with socket.create_server(("127.0.0.1", 0)) as server:
        return f"127.0.0.1:{server.getsockname()[1]}"
