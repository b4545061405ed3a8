"""A real etcd cluster with TLS on the loopback interface."""

import contextlib
import datetime
import json
import os
import select
import signal
import subprocess
import threading
import time
import urllib.request
from collections.abc import Callable, Iterator, Sequence
from dataclasses import dataclass
from ipaddress import ip_address
from pathlib import Path

from cryptography import x509
from cryptography.hazmat.primitives import hashes, serialization
from cryptography.hazmat.primitives.asymmetric import ec
from cryptography.x509.oid import ExtendedKeyUsageOID, NameOID

from stressor.access.net.tls import create_verifying_context
from stressor.lab.versions import DEFAULT_RELEASES
from tests.support.faulty_disks import mount_tmpfs
from tests.support.sshd import ProcessHandle, free_port, is_alive
from tests.support.urls import open_url

_START_S = 30.0
_DAY = datetime.timedelta(days=1)


def find_etcd_binary(cache: Path) -> Path:
    """Return the default version of etcd in the lab's cache. Raises FileNotFoundError."""
    binaries = sorted((cache / "lab").glob(f"etcd-{DEFAULT_RELEASES.etcd}-*/etcd"))
    if not binaries:
        raise FileNotFoundError("no etcd in the lab's cache: stressor lab build")
    return binaries[-1]


@dataclass(frozen=True, slots=True)
class KeyPair:
    """A certificate and its key, as files."""

    cert: Path
    key: Path


def _make_x509_name(common: str) -> x509.Name:
    return x509.Name([x509.NameAttribute(NameOID.COMMON_NAME, common)])


def create_ca(folder: Path) -> KeyPair:
    key = ec.generate_private_key(ec.SECP256R1())
    now = datetime.datetime.now(tz=datetime.UTC)
    builder = x509.CertificateBuilder(_make_x509_name("ca"), _make_x509_name("ca"), key.public_key())
    builder = builder.serial_number(x509.random_serial_number())
    builder = builder.not_valid_before(now - _DAY).not_valid_after(now + 365 * _DAY)
    builder = builder.add_extension(x509.BasicConstraints(ca=True, path_length=None), True)
    return _write_key_pair(folder, "ca", builder.sign(key, hashes.SHA256()), key)


def issue_certificate(folder: Path, name: str, ca: KeyPair, days: int = 30) -> KeyPair:
    """Issue a server and client certificate for 127.0.0.1 that expires in `days`."""
    key = ec.generate_private_key(ec.SECP256R1())
    signer = serialization.load_pem_private_key(ca.key.read_bytes(), None)
    assert isinstance(signer, ec.EllipticCurvePrivateKey)
    now = datetime.datetime.now(tz=datetime.UTC)
    usages = [ExtendedKeyUsageOID.SERVER_AUTH, ExtendedKeyUsageOID.CLIENT_AUTH]
    names = [x509.IPAddress(ip_address("127.0.0.1")), x509.DNSName("localhost")]
    names.append(x509.DNSName("kubernetes"))
    builder = x509.CertificateBuilder(_make_x509_name("ca"), _make_x509_name(name), key.public_key())
    builder = builder.serial_number(x509.random_serial_number())
    builder = builder.not_valid_before(now - 60 * _DAY).not_valid_after(now + days * _DAY)
    builder = builder.add_extension(x509.ExtendedKeyUsage(usages), False)
    builder = builder.add_extension(x509.SubjectAlternativeName(names), False)
    return _write_key_pair(folder, name, builder.sign(signer, hashes.SHA256()), key)


def _write_key_pair(folder: Path, name: str, cert: x509.Certificate, key: ec.EllipticCurvePrivateKey) -> KeyPair:
    pair = KeyPair(folder / f"{name}.crt", folder / f"{name}.key")
    pem = serialization.Encoding.PEM
    pair.cert.write_bytes(cert.public_bytes(pem))
    plain, none = serialization.PrivateFormat.PKCS8, serialization.NoEncryption()
    pair.key.write_bytes(key.private_bytes(pem, plain, none))
    return pair


@dataclass(slots=True)
class EtcdMember:
    """A member. Its ports and data directory outlive its process."""

    name: str
    client_port: int
    peer_port: int
    metrics_port: int
    data: Path
    log: Path
    process: ProcessHandle | None = None

    @property
    def metrics_url(self) -> str:
        return f"http://127.0.0.1:{self.metrics_port}/metrics"

    def signal(self, number: int) -> None:
        """Signal the process. After SIGKILL, wait until it is gone, so that its ports are free again."""
        assert self.process is not None
        self.process.signal(number)
        end_s = time.monotonic() + _START_S
        while number == signal.SIGKILL and is_alive(self.process.pid) and time.monotonic() < end_s:
            time.sleep(0.02)


@dataclass(slots=True)
class EtcdCluster:
    """A running cluster."""

    program: Path
    folder: Path
    key_pair: KeyPair
    ca: KeyPair
    members: tuple[EtcdMember, ...]
    options: tuple[str, ...] = ()

    def build_command(self, member: EtcdMember) -> list[str]:
        client = f"https://127.0.0.1:{member.client_port}"
        peer = f"https://127.0.0.1:{member.peer_port}"
        initial_cluster = ",".join(f"{m.name}=https://127.0.0.1:{m.peer_port}" for m in self.members)
        tls = [
            flag
            for kind in ("", "peer-")
            for flag in (
                f"--{kind}cert-file={self.key_pair.cert}",
                f"--{kind}key-file={self.key_pair.key}",
                f"--{kind}trusted-ca-file={self.ca.cert}",
                f"--{kind}client-cert-auth=true",
            )
        ]
        return [
            str(self.program),
            f"--name={member.name}",
            f"--data-dir={member.data}",
            f"--listen-client-urls={client}",
            f"--advertise-client-urls={client}",
            f"--listen-peer-urls={peer}",
            f"--initial-advertise-peer-urls={peer}",
            f"--initial-cluster={initial_cluster}",
            f"--listen-metrics-urls=http://127.0.0.1:{member.metrics_port}",
            *tls,
            *self.options,
        ]

    def make_free_port_flags(self, member: EtcdMember) -> tuple[str, ...]:
        """Return flags that run the same member on free ports."""
        peer = f"https://127.0.0.1:{free_port()}"
        others = [f"{m.name}=https://127.0.0.1:{m.peer_port}" for m in self.members if m != member]
        return (
            f"--listen-client-urls=https://127.0.0.1:{free_port()}",
            f"--listen-metrics-urls=http://127.0.0.1:{free_port()}",
            f"--listen-peer-urls={peer}",
            f"--initial-advertise-peer-urls={peer}",
            f"--initial-cluster={','.join((*others, f'{member.name}={peer}'))}",
        )

    def request(self, member: EtcdMember, path: str, body: object) -> dict[str, object]:
        """Send one request to the member's JSON gateway."""
        context = create_verifying_context(self.ca.cert.read_bytes())
        context.load_cert_chain(self.key_pair.cert, self.key_pair.key)
        url = f"https://127.0.0.1:{member.client_port}{path}"
        request = urllib.request.Request(url, json.dumps(body).encode())
        with open_url(request, timeout=10, context=context) as answer:
            response: dict[str, object] = json.load(answer)
            return response

    def fingerprint_data(self) -> tuple[list[int], object]:
        """Return what a recovery must preserve: the data directories' inodes, and all keys but the background one.

        Raises AssertionError if the members' key hashes differ.
        """
        # A member that serves a linearizable read has applied everything acknowledged before it.
        self.wait_for_leader()
        headers = [self.request(member, "/v3/maintenance/status", {})["header"] for member in self.members]
        oldest = min(int(member["revision"]) for member in headers if isinstance(member, dict))
        hashed = [self.request(member, "/v3/maintenance/hashkv", {"revision": oldest}) for member in self.members]
        assert len({str(member["hash"]) for member in hashed}) == 1, hashed
        all_keys = self.request(self.members[0], "/v3/kv/range", {"key": "AQ==", "range_end": "AA=="})
        return [member.data.stat().st_ino for member in self.members], all_keys.get("kvs")

    def fill_quota(self, member: EtcdMember) -> None:
        """Write until the member refuses. Raises the refusal as OSError."""
        while True:
            self.request(member, "/v3/kv/put", {"key": "AAAA", "value": "A" * 40000})

    @contextlib.contextmanager
    def background_writes(self, member: EtcdMember) -> Iterator[None]:
        """Write continuously, ignoring errors."""
        stopped = threading.Event()

        def write() -> None:
            while not stopped.wait(0.05):
                with contextlib.suppress(OSError):
                    self.request(member, "/v3/kv/put", {"key": "AAAA", "value": "AAAA"})

        thread = threading.Thread(target=write)
        thread.start()
        try:
            yield
        finally:
            stopped.set()
            thread.join()

    def wait_for_leader(self) -> None:
        """Wait until every member serves a linearizable read."""
        end_s = time.monotonic() + _START_S
        for member in self.members:
            while True:
                try:
                    self.request(member, "/v3/kv/range", {"key": "AA=="})
                    break
                except OSError:
                    if time.monotonic() > end_s:
                        raise RuntimeError(member.log.read_text()[-3000:]) from None
                    time.sleep(0.1)

    @contextlib.contextmanager
    def restarted(self, member: EtcdMember, *options: str, pipe: bool = False) -> Iterator[Callable[[], None]]:
        """Start a member again with `options` appended, which override its flags.

        With `pipe`, its log goes to a pipe that is drained until the yielded function fills it.
        """
        read, write = os.pipe()
        argv, none = (*self.build_command(member), *options), subprocess.DEVNULL
        out = write if pipe else none
        with subprocess.Popen(argv, stdin=none, stdout=out, stderr=out) as child:
            member.process = ProcessHandle.from_pid(child.pid)
            drain = _PipeDrain(read, write)
            try:
                yield drain.fill
            finally:
                child.kill()
                drain.close()

    def provoke_log_line(self, member: EtcdMember) -> None:
        """Connect without a client certificate, which etcd logs."""
        context = create_verifying_context(self.ca.cert.read_bytes())
        for _ in range(3):
            with contextlib.suppress(OSError):
                url = f"https://127.0.0.1:{member.client_port}/version"
                open_url(url, timeout=2, context=context)


class _PipeDrain:
    """Drains a pipe until `fill` is called."""

    def __init__(self, read: int, write: int) -> None:
        self._read, self._write, self._stopped = read, write, threading.Event()
        self._thread = threading.Thread(target=self._drain)
        self._thread.start()

    def fill(self) -> None:
        """Stop reading and fill the pipe completely."""
        self._stop()
        os.set_blocking(self._write, False)
        for size in (4096, 1):
            with contextlib.suppress(BlockingIOError):
                while True:
                    os.write(self._write, b"x" * size)
        os.set_blocking(self._write, True)

    def close(self) -> None:
        self._stop()
        os.close(self._read)
        os.close(self._write)

    def _stop(self) -> None:
        self._stopped.set()
        self._thread.join()

    def _drain(self) -> None:
        while not self._stopped.is_set():
            if select.select([self._read], [], [], 0.05)[0]:
                os.read(self._read, 65536)


def _make_member(folder: Path, name: str) -> EtcdMember:
    log = folder.with_name(f"{folder.name}-{name}.log")
    return EtcdMember(name, free_port(), free_port(), free_port(), folder / name, log)


@contextlib.contextmanager
def running_etcds(
    program: Path, folder: Path, *options: str, names: Sequence[str] = ("n1", "n2", "n3")
) -> Iterator[EtcdCluster]:
    """Run a cluster for the duration of the block. Logs are kept next to `folder`.

    Data is on a tmpfs unless `folder` already holds test disks: a busy machine's disk takes over 0.5 s to flush, which
    makes members slow or causes elections.
    """
    folder.mkdir(parents=True, exist_ok=True)
    with contextlib.ExitStack() as stack:
        if not any(folder.iterdir()):
            stack.enter_context(mount_tmpfs(folder))
        ca = create_ca(folder)
        members = tuple(_make_member(folder, name) for name in names)
        etcds = EtcdCluster(program, folder, issue_certificate(folder, "member", ca), ca, members, options)
        for member in members:
            log = stack.enter_context(member.log.open("wb"))
            argv = etcds.build_command(member)
            child = subprocess.Popen(argv, stdin=subprocess.DEVNULL, stdout=log, stderr=log)
            member.process = ProcessHandle.from_pid(child.pid)
            stack.callback(child.wait)
            stack.callback(child.kill)
        etcds.wait_for_leader()
        yield etcds
