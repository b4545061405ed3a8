"""A credential plug-in whose tokens the lab's API servers accept for TOKEN_LIFETIME_S.

The TokenRequest API issues nothing shorter than ten minutes, so the plug-in signs service account tokens itself.
"""

import base64
import datetime
import json
import sys
import time
from pathlib import Path

from cryptography.hazmat.primitives import hashes, serialization
from cryptography.hazmat.primitives.asymmetric import padding, rsa

API_VERSION = "client.authentication.k8s.io/v1"
NAMESPACE, ACCOUNT = "kube-system", "lab-operator"
KEY_FILE, LOG_FILE = "sa.key", "issued-tokens.log"
TOKEN_LIFETIME_S = 20
_LEEWAY_S = 60
"""The API server accepts a token for this long after its `exp` claim, to allow for clock skew."""
_ISSUER = "https://kubernetes.default.svc.cluster.local"


def sign_token(key_pem: bytes, account_uid: str, now_unix_s: int) -> str:
    key = serialization.load_pem_private_key(key_pem, None, unsafe_skip_rsa_key_validation=True)
    if not isinstance(key, rsa.RSAPrivateKey):
        raise TypeError("the service account key is not an RSA key")
    issued_unix_s = now_unix_s - _LEEWAY_S
    claims = {
        "iss": _ISSUER,
        "aud": [_ISSUER],
        "sub": f"system:serviceaccount:{NAMESPACE}:{ACCOUNT}",
        "iat": issued_unix_s,
        "nbf": issued_unix_s,
        "exp": issued_unix_s + TOKEN_LIFETIME_S,
        "kubernetes.io": {"namespace": NAMESPACE, "serviceaccount": {"name": ACCOUNT, "uid": account_uid}},
    }
    payload = b".".join(_encode_base64url(json.dumps(part).encode()) for part in ({"alg": "RS256"}, claims))
    return b".".join((payload, _encode_base64url(key.sign(payload, padding.PKCS1v15(), hashes.SHA256())))).decode()


def issue_credential(folder: Path, account_uid: str) -> str:
    """Return an ExecCredential, and append the time to the folder's log."""
    now_unix_s = int(time.time())
    expiry = datetime.datetime.fromtimestamp(now_unix_s + TOKEN_LIFETIME_S, datetime.UTC)
    status = {
        "token": sign_token((folder / KEY_FILE).read_bytes(), account_uid, now_unix_s),
        "expirationTimestamp": f"{expiry:%Y-%m-%dT%H:%M:%SZ}",
    }
    with (folder / LOG_FILE).open("a") as log:
        log.write(f"{now_unix_s}\n")
    return json.dumps({"apiVersion": API_VERSION, "kind": "ExecCredential", "status": status})


def _encode_base64url(data: bytes) -> bytes:
    return base64.urlsafe_b64encode(data).rstrip(b"=")


if __name__ == "__main__":
    sys.stdout.write(issue_credential(Path(sys.argv[1]), sys.argv[2]))
