"""Recognise misspellings of the inventory variables that stressor reads."""

import re
from difflib import get_close_matches
from functools import lru_cache

from stressor.access.config.values import CLUSTER_VARIABLES, RESTRICTED_VARIABLES, UNSUPPORTED_VARIABLES, parse_bool
from stressor.access.config.yaml_loader import did_you_mean, mask_key
from stressor.access.inventory.routes import ALL_HOST_VARIABLES

PROTECTED = "protected"
KNOWN_VARIABLES = (*ALL_HOST_VARIABLES, *CLUSTER_VARIABLES)

_SEPARATORS = re.compile(r"[\W_]+")
_STRESSOR_PREFIX = re.compile(r"\s*stressor[\W_]", re.IGNORECASE)
_UNRELATED = frozenset({"projected", "ansiblescpextraargs", "ansiblesftpextraargs"})
"""Similar to a known name but not misspelled: a Kubernetes volume type and two Ansible variables."""
_PROTECTION_WORDS = re.compile(r"(is|stressor|cluster)*prot{1,2}ec?t(|s|ed|et|ion)(cluster)?")


def describe_misspelling(name: str, value: object) -> str | None:
    """Return the error for a variable that was meant for stressor and is not read, or None."""
    if name in KNOWN_VARIABLES or name in UNSUPPORTED_VARIABLES or name in RESTRICTED_VARIABLES:
        return None
    intended = PROTECTED if means_protection(name, value) else _find_intended(name)
    if intended is not None:
        return f"unknown variable `{mask_key(name)}` (did you mean `{intended}`?)"
    if _STRESSOR_PREFIX.match(name):
        return f"unknown variable `{mask_key(name)}`{did_you_mean(name.lower(), KNOWN_VARIABLES)}"
    return None


def is_other_ansible_name(name: str) -> bool:
    """Return whether the name has Ansible's prefix and is more than a known one in another case."""
    return name.startswith("ansible_") and _normalize_name(name) not in _index_known_variables()


def means_protection(name: str, value: object) -> bool:
    """Return whether the variable is `protected` in any spelling. A related word such as `protection`
    counts only with a true value."""
    if _find_intended(name) == PROTECTED:
        return True
    return bool(_PROTECTION_WORDS.fullmatch(_normalize_name(name))) and try_parse_bool(value) is True


def try_parse_bool(value: object) -> bool | None:
    """Return the boolean that the value spells, or None."""
    if not isinstance(value, str | int):
        return None
    try:
        return parse_bool(value)
    except ValueError:
        return None


@lru_cache(maxsize=4096)
def _find_intended(name: str) -> str | None:
    """Return the known variable that differs only in case, separators or a typing error."""
    normalized = _normalize_name(name)
    if normalized in _UNRELATED:
        return None
    by_normalized = _index_known_variables()
    if normalized in by_normalized:
        return by_normalized[normalized]
    for known_normalized, known in by_normalized.items():
        # Ansible has many similar variable names, so one edit proves nothing there.
        if not known.startswith("ansible_") and _is_one_edit_apart(normalized, known_normalized):
            return known
    return next(iter(get_close_matches(name, KNOWN_VARIABLES, n=1, cutoff=0.9)), None)


@lru_cache(maxsize=1)
def _index_known_variables() -> dict[str, str]:
    return {_normalize_name(name): name for name in KNOWN_VARIABLES}


def _normalize_name(name: str) -> str:
    return _SEPARATORS.sub("", name).casefold()


def _is_one_edit_apart(first: str, second: str) -> bool:
    """One letter added, left out or replaced, or two neighbours swapped."""
    if abs(len(first) - len(second)) > 1:
        return False
    pairs = enumerate(zip(first, second, strict=False))
    start = next((index for index, (a, b) in pairs if a != b), min(len(first), len(second)))
    left, right = first[start:], second[start:]
    swapped = left[:2] == right[1::-1] and left[2:] == right[2:]
    return swapped or left[1:] in (right, right[1:]) or left == right[1:]
