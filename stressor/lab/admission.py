"""Manifests of the admission webhooks and policies that the lab and its tests install. No I/O."""

import base64
from collections.abc import Mapping, Sequence
from typing import Any

Manifest = dict[str, Any]

API_VERSION = "admissionregistration.k8s.io/v1"
OWNER_LABEL = "owner"
OWNER_POLICY = "require-owner"
SIDECAR_NAME = "proxy"
SIDECAR_COMMAND = ("sleep", "31536613")
"""It outlasts any lab. The odd number tells it from other processes."""


def build_webhook_configuration(
    kind: str, name: str, url: str, authority_pem: str, settings: Mapping[str, Any]
) -> Manifest:
    """Build a configuration of `kind` with one webhook. `settings` has its rules, selectors and failure policy."""
    webhook = {
        "name": name,
        "clientConfig": {"url": url, "caBundle": base64.b64encode(authority_pem.encode()).decode()},
        "sideEffects": "None",
        "admissionReviewVersions": ["v1"],
        **settings,
    }
    return {"apiVersion": API_VERSION, "kind": kind, "metadata": {"name": name}, "webhooks": [webhook]}


def build_create_rule(groups: Sequence[str], resources: Sequence[str]) -> Manifest:
    return {"apiGroups": list(groups), "apiVersions": ["v1"], "resources": list(resources), "operations": ["CREATE"]}


def build_owner_policy(resources: Sequence[str], selectors: Mapping[str, Any]) -> tuple[Manifest, Manifest]:
    """Build a policy and its binding that reject new `resources` without an owner label.

    `resources` are of the core and batch groups. `selectors` has a namespaceSelector or an objectSelector.
    """
    validation = {
        "expression": f"has(object.metadata.labels) && '{OWNER_LABEL}' in object.metadata.labels",
        "message": f"the label {OWNER_LABEL} is required",
    }
    constraints = {"resourceRules": [build_create_rule(("", "batch"), resources)], **selectors}
    policy = {
        "apiVersion": API_VERSION,
        "kind": "ValidatingAdmissionPolicy",
        "metadata": {"name": OWNER_POLICY},
        "spec": {"matchConstraints": constraints, "validations": [validation]},
    }
    binding = {
        "apiVersion": API_VERSION,
        "kind": "ValidatingAdmissionPolicyBinding",
        "metadata": {"name": OWNER_POLICY},
        "spec": {"policyName": OWNER_POLICY, "validationActions": ["Deny"]},
    }
    return policy, binding


def build_sidecar_patch(image: str) -> list[Manifest]:
    """Build a JSON patch that gives a pod a first container that never exits. Pod Security `restricted` allows it."""
    sidecar = {
        "name": SIDECAR_NAME,
        "image": image,
        "imagePullPolicy": "IfNotPresent",
        "command": list(SIDECAR_COMMAND),
        "securityContext": {"allowPrivilegeEscalation": False, "capabilities": {"drop": ["ALL"]}},
    }
    return [{"op": "add", "path": "/spec/containers/0", "value": sidecar}]
