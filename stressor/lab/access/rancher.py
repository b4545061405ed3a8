"""The `rancher` profile: the kubeconfig names a proxy with its own CA and token, which the API servers do not know."""

import base64
import datetime
import secrets
import sys
from ipaddress import ip_address

from cryptography import x509
from cryptography.hazmat.primitives import hashes, serialization
from cryptography.hazmat.primitives.asymmetric import ec

from stressor.lab.access import home, rancher_proxy, services
from stressor.lab.faults import RunningLab
from stressor.lab.paths import CONTROL_ADDRESS
from stressor.lab.state import write_atomic

_PORT = 8443
_DAY = datetime.timedelta(days=1)


def set_up(lab: RunningLab) -> None:
    cluster, user = home.read_admin_login(lab)
    authority, server = create_certificates(CONTROL_ADDRESS, datetime.datetime.now(datetime.UTC))
    token = f"kubeconfig-u-lab:{secrets.token_hex(24)}"
    files = {
        rancher_proxy.SERVER_FILE: server,
        rancher_proxy.TOKEN_FILE: token,
        rancher_proxy.UPSTREAM_CA_FILE: _decode(cluster["certificate-authority-data"]),
        rancher_proxy.UPSTREAM_LOGIN_FILE: _decode(user["client-certificate-data"]) + _decode(user["client-key-data"]),
    }
    for name, text in files.items():
        write_atomic(lab.paths.access / name, text, 0o600)
    arguments = (str(lab.paths.access), CONTROL_ADDRESS, str(_PORT), lab.state.record.hosts[0].address)
    argv = (sys.executable, "-m", rancher_proxy.__name__, *arguments)
    services.start_service(lab, "rancher-proxy", argv, lambda: services.is_port_open(CONTROL_ADDRESS, _PORT))
    proxy = {
        "server": f"https://{CONTROL_ADDRESS}:{_PORT}{rancher_proxy.PATH_PREFIX}",
        "certificate-authority-data": base64.b64encode(authority.encode()).decode(),
    }
    home.write_kubeconfig(lab, proxy, {"token": token})
    home.write_direct_ssh_files(lab)


def create_certificates(address: str, now: datetime.datetime) -> tuple[str, str]:
    """Return a new CA's certificate, and a server certificate for `address` followed by its key."""
    authority_key, server_key = ec.generate_private_key(ec.SECP256R1()), ec.generate_private_key(ec.SECP256R1())
    issuer = x509.Name.from_rfc4514_string("CN=lab proxy CA")

    def sign(subject: x509.Name, key: ec.EllipticCurvePrivateKey, *extensions: x509.ExtensionType) -> str:
        builder = x509.CertificateBuilder(
            issuer, subject, key.public_key(), x509.random_serial_number(), now - _DAY, now + 365 * _DAY
        )
        key_ids = (
            x509.SubjectKeyIdentifier.from_public_key(key.public_key()),
            x509.AuthorityKeyIdentifier.from_issuer_public_key(authority_key.public_key()),
        )
        for extension in (*extensions, *key_ids):
            builder = builder.add_extension(extension, critical=isinstance(extension, x509.BasicConstraints))
        return builder.sign(authority_key, hashes.SHA256()).public_bytes(serialization.Encoding.PEM).decode()

    signs_certificates = x509.KeyUsage(False, False, False, False, False, True, False, False, False)
    authority = sign(issuer, authority_key, x509.BasicConstraints(ca=True, path_length=0), signs_certificates)
    names = x509.SubjectAlternativeName([x509.IPAddress(ip_address(address))])
    server = sign(x509.Name.from_rfc4514_string("CN=lab proxy"), server_key, names)
    private = server_key.private_bytes(
        serialization.Encoding.PEM, serialization.PrivateFormat.PKCS8, serialization.NoEncryption()
    )
    return authority, server + private.decode()


def _decode(data: str) -> str:
    return base64.b64decode(data).decode()
