"""Check for an admission webhook that would block its own pods and those of kube-system once it is down.

The rule is `admission-controller-webhook-replacement` of digitalocean/clusterlint.
"""

from collections.abc import Sequence

from stressor.access.kube.model import SYSTEM_NAMESPACE, PodWebhook
from stressor.base.common.checks import Check, CheckFinding

NAME = "webhooks"
_CHECK = Check(NAME)


def check_webhooks(webhooks: Sequence[PodWebhook]) -> tuple[CheckFinding, ...]:
    findings = []
    for webhook in webhooks:
        needed = dict.fromkeys((webhook.service_namespace, SYSTEM_NAMESPACE))
        if all(namespace in webhook.namespaces for namespace in needed):
            namespaces = " and ".join(needed)
            text = (
                f"webhook {webhook.name} has failurePolicy Fail for pods in {namespaces}:"
                " once it is down, neither its own pods nor system pods can be created"
            )
            remedy = f"exclude {namespaces} with a namespaceSelector in {webhook.configuration}"
            findings.append(_CHECK.warn(text, remedy, code="webhook-blocks-own-restart"))
    return tuple(findings) or (_CHECK.ok(f"no webhook fails closed for both its own pods and {SYSTEM_NAMESPACE}"),)


def report_unreadable_webhooks(problem: str) -> CheckFinding:
    remedy = "allow this user to list webhook configurations, as the role from `stressor manifests rbac` does"
    return _CHECK.warn_unknown(f"the admission webhooks: {problem}", remedy, code="webhooks-unknown")
