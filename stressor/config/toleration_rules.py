"""Tolerations: the API server's rules, plus a ban on those that are unsafe for load."""

import re
from collections.abc import Iterator

from stressor.kube.taints import EFFECTS, NODE_CONDITION_PREFIX, is_node_condition
from stressor.model import Toleration

_NAME = re.compile(r"[A-Za-z0-9]([-_.A-Za-z0-9]{0,61}[A-Za-z0-9])?")
_NAME_RULE = "at most 63 letters, digits, `-`, `_` and `.`, with a letter or digit at each end"
_DNS_SUBDOMAIN = re.compile(r"[a-z0-9]([-a-z0-9]*[a-z0-9])?(\.[a-z0-9]([-a-z0-9]*[a-z0-9])?)*")
_MAX_PREFIX_LENGTH = 253


def validate_toleration(toleration: Toleration) -> Iterator[tuple[str, str]]:
    """Yield the field and the message of each error."""
    key, value = toleration.key, toleration.value
    if not key:
        yield "key", "a toleration without a `key` would tolerate every taint: add the taint's key"
    elif is_node_condition(key):
        message = f"`{key}` cannot be tolerated: {NODE_CONDITION_PREFIX}* taints mark a node that"
        yield "key", f"{message} is unhealthy or cordoned. Fix the node, or place load elsewhere"
    elif not _is_qualified_name(key):
        yield "key", f"`key` is `{key}`: use an optional DNS prefix and `/`, then {_NAME_RULE}"
    if toleration.operator not in ("", "Equal", "Exists"):
        yield "operator", f"`operator` is `{toleration.operator}`: use Equal or Exists"
    if value and toleration.operator == "Exists":
        yield "value", "`operator: Exists` matches any value: remove `value`, or use Equal"
    elif value and not _NAME.fullmatch(value):
        yield "value", f"`value` is `{value}`: use {_NAME_RULE}"
    if toleration.effect not in ("", *EFFECTS):
        yield "effect", f"`effect` is `{toleration.effect}`: use one of {', '.join(EFFECTS)}"


def _is_qualified_name(key: str) -> bool:
    prefix, slash, name = key.rpartition("/")
    if slash and not (len(prefix) <= _MAX_PREFIX_LENGTH and _DNS_SUBDOMAIN.fullmatch(prefix)):
        return False
    return bool(_NAME.fullmatch(name))
