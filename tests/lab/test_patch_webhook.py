"""The lab's mutating webhook, on the loopback interface."""

import base64
import json
import ssl
from contextlib import closing
from http.client import HTTPSConnection

import pytest

from stressor.lab.access.certificates import create_authority, issue_certificate
from stressor.lab.admission import build_sidecar_patch
from stressor.lab.patch_webhook import PatchServer
from tests.lab.test_access_profiles import serve

PATCH = build_sidecar_patch("image:1")


@pytest.mark.parametrize(
    ("spares_dry_runs", "is_dry_run", "expected_patch"),
    [(False, False, PATCH), (False, True, PATCH), (True, False, PATCH), (True, True, None)],
)
def test_review_gets_the_patch_unless_it_is_a_spared_dry_run(tmp_path, spares_dry_runs, is_dry_run, expected_patch):
    authority = create_authority("test")
    key_pair = issue_certificate(authority, "127.0.0.1")
    (tmp_path / "key.pem").write_text(key_pair.certificate + key_pair.key)
    server = PatchServer(("127.0.0.1", 0), tmp_path / "key.pem", PATCH, spares_dry_runs=spares_dry_runs)
    tls = ssl.create_default_context(cadata=authority.certificate)
    review = {"kind": "AdmissionReview", "request": {"uid": "7", "dryRun": is_dry_run}}
    with serve(server) as address, closing(HTTPSConnection(*address, timeout=10, context=tls)) as client:
        client.request("POST", "/", json.dumps(review))
        answer = json.load(client.getresponse())
    response = answer["response"]
    patch = json.loads(base64.b64decode(response["patch"])) if "patch" in response else None
    assert (answer["kind"], response["uid"], response["allowed"]) == ("AdmissionReview", "7", True)
    assert patch == expected_patch
