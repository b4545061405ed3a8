"""A real single-member control plane on loopback, without nodes, at a third of the lab's cost."""

import json
import socket
import subprocess
import tempfile
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from dataclasses import dataclass
from pathlib import Path

from bench.abort.processes import on_its_own_machine
from stressor.lab.golang import PROGRAMS, binary
from stressor.lab.places import places
from tests.certificates import certificate
from tests.lab.bed import wait_for

LIFE_S = 3600
"""Its programs exit by themselves after this long."""


@dataclass(frozen=True, slots=True)
class Plane:
    folder: Path
    etcd_url: str
    api_url: str
    ending: ExitStack

    @property
    def kubeconfig(self) -> Path:
        return self.folder / "kubeconfig"

    def start(self, program: Path, **flags: object) -> None:
        words = (f"--{name.replace('_', '-')}={value}" for name, value in flags.items())
        with (self.folder / f"{program.name}.log").open("wb") as log:
            argv = ("timeout", "-k", "3", str(LIFE_S), str(program), *words)
            child = self.ending.enter_context(subprocess.Popen(argv, stdout=log, stderr=log, start_new_session=True))
        on_its_own_machine(child.pid)
        self.ending.callback(child.terminate)

    def kubectl(self, *words: str, stdin: str | None = None) -> str | None:
        """Return stdout, or None on failure."""
        argv = (str(_program("kubectl")), f"--kubeconfig={self.kubeconfig}", *words)
        done = subprocess.run(argv, input=stdin, capture_output=True, text=True, timeout=300, check=False)
        return done.stdout if done.returncode == 0 else None


@contextmanager
def plane(folder: Path) -> Iterator[Plane]:
    folder.mkdir()
    with ExitStack() as ending:
        made = Plane(folder, f"http://{_free()}", f"https://{_free()}", ending)
        made.start(
            _program("etcd"),
            data_dir=ending.enter_context(tempfile.TemporaryDirectory(dir="/dev/shm")),
            listen_client_urls=made.etcd_url,
            advertise_client_urls=made.etcd_url,
            listen_peer_urls=f"http://{_free()}",
        )
        _serve(made, certificate(folder / "own", "CN=ann,O=system:masters", LIFE_S))
        wait_for(lambda: made.kubectl("get", "--raw", "/readyz"), 120.0, lambda: str(folder))
        # Their leases keep etcd writing. A run is refused if etcd does no fsyncs.
        alone = {"kubeconfig": made.kubeconfig, "leader_elect_retry_period": "1s", "secure_port": 0}
        for name in ("kube-controller-manager", "kube-scheduler"):
            made.start(_program(name), **alone, kube_api_qps=200, kube_api_burst=200)
        wait_for(lambda: made.kubectl("get", "sa", "default"), 120.0, lambda: str(folder))
        yield made


def _serve(made: Plane, own: Path) -> None:
    """One certificate serves as the CA, the server's and the administrator's."""
    files = ("tls_cert", "tls_private_key", "client_ca", "service_account_key")
    made.start(
        _program("kube-apiserver"),
        **{f"{name}_file": own for name in (*files, "service_account_signing_key")},
        service_account_issuer=made.api_url,
        etcd_servers=made.etcd_url,
        bind_address="127.0.0.1",
        advertise_address="127.0.0.1",
        endpoint_reconciler_type="none",
        secure_port=made.api_url.rpartition(":")[2],
    )
    parts = {
        "cluster": {"server": made.api_url, "certificate-authority": str(own)},
        "user": {"client-certificate": str(own), "client-key": str(own)},
        "context": {"cluster": "c", "user": "c"},
    }
    named = {f"{kind}s": [{"name": "c", kind: part}] for kind, part in parts.items()}
    head = {"apiVersion": "v1", "kind": "Config", "current-context": "c"}
    made.kubeconfig.write_text(json.dumps({**head, **named}))


def _program(name: str) -> Path:
    return next(binary(places(), one) for one in PROGRAMS if one.name == name)


def _free() -> str:
    with socket.create_server(("127.0.0.1", 0)) as server:
        return f"127.0.0.1:{server.getsockname()[1]}"
