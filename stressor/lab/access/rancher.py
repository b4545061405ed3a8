"""The `rancher` profile: the kubeconfig names a proxy with its own CA and token, which the API servers do not know."""

import base64
import secrets
import sys

from stressor.lab.access import certificates, home, rancher_proxy, services
from stressor.lab.faults import RunningLab
from stressor.lab.paths import CONTROL_ADDRESS
from stressor.lab.state import write_atomic

_PORT = 8443


def set_up(lab: RunningLab) -> None:
    cluster, user = home.read_admin_login(lab)
    authority = certificates.create_authority("lab proxy CA")
    server = certificates.issue_certificate(authority, CONTROL_ADDRESS)
    token = f"kubeconfig-u-lab:{secrets.token_hex(24)}"
    files = {
        rancher_proxy.SERVER_FILE: server.certificate + server.key,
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
        "certificate-authority-data": base64.b64encode(authority.certificate.encode()).decode(),
    }
    home.write_kubeconfig(lab, proxy, {"token": token})
    home.write_direct_ssh_files(lab)


def _decode(data: str) -> str:
    return base64.b64decode(data).decode()
