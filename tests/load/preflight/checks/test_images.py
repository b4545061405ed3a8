"""The load image check and image reference matching."""

import pytest

from stressor.access.kube.model import NodeImages
from stressor.base.common.checks import CheckFinding, CheckLevel
from stressor.load.preflight.checks.images import MAX_LISTED_IMAGES, check_images

REMOTE = "registry.example/team/stressor-load:1"
PAUSE = ("registry.k8s.io/pause:3.9", "registry.k8s.io/pause@sha256:70")
DIGEST = "sha256:0a1b"


def check_node(image: str, *names: str, listed: int = 7, policy: str = "IfNotPresent") -> CheckFinding:
    (finding,) = check_images(image, policy, {"w-1": NodeImages("w-1", (*PAUSE, *names), listed)})
    assert finding.host == "w-1"
    return finding


@pytest.mark.parametrize(
    ("image", "name"),
    [
        (REMOTE, REMOTE),
        ("stressor-load:1", "docker.io/library/stressor-load:1"),
        ("docker.io/library/stressor-load:1", "stressor-load:1"),
        ("docker.io/stressor-load:1", "docker.io/library/stressor-load:1"),
        ("stressor-load:1", "localhost/stressor-load:1"),
        ("localhost/stressor-load:1", "localhost/stressor-load:1"),
        ("team/stressor-load:1", "docker.io/team/stressor-load:1"),
        ("stressor-load", "docker.io/library/stressor-load:latest"),
        ("registry.example:5000/stressor-load", "registry.example:5000/stressor-load:latest"),
        (f"registry.example/load@{DIGEST}", f"registry.example/load@{DIGEST}"),
        # With a tag and a digest, runtimes use the digest.
        (f"registry.example/load:1@{DIGEST}", f"registry.example/load@{DIGEST}"),
    ],
)
def test_image_matches_any_equivalent_name(image: str, name: str) -> None:
    finding = check_node(image, name)
    assert (finding.level, finding.text) == (CheckLevel.PASS, f"{image} is present")


@pytest.mark.parametrize(
    ("image", "name"),
    [
        (REMOTE, "registry.example/team/stressor-load:2"),
        (REMOTE, "other.example/team/stressor-load:1"),
        (REMOTE, "localhost/team/stressor-load:1"),
        (REMOTE, "registry.example/stressor-load:1"),
        (f"registry.example/load@{DIGEST}", "registry.example/load@sha256:ff"),
        (f"registry.example/load@{DIGEST}", "registry.example/load:1"),
        ("registry.example/load", f"registry.example/load@{DIGEST}"),
        ("registry.example/load", "<none>:<none>"),
    ],
)
def test_different_image_does_not_match(image: str, name: str) -> None:
    assert check_node(image, name).level is CheckLevel.WARN


def test_an_absent_image_would_be_pulled() -> None:
    finding = check_node(REMOTE)
    assert (finding.level, finding.unknown) == (CheckLevel.WARN, False)
    assert "would be pulled (IfNotPresent)" in finding.text


@pytest.mark.parametrize(
    ("image", "reason"),
    [
        ("localhost/stressor-load:1", "not to a registry"),
        ("stressor-load:1", "docker.io/library/stressor-load"),
        ("stressor.invalid/load:1", "RFC 2606"),
        ("stressor.invalid:5000/load:1", "RFC 2606"),
    ],
)
def test_an_absent_local_image_is_a_failure(image: str, reason: str) -> None:
    finding = check_node(image)
    assert finding.level is CheckLevel.FAIL
    assert reason in finding.text
    assert "stressor_load_image" in finding.remedy


def test_localhost_with_a_port_is_a_registry() -> None:
    assert check_node("localhost:5000/load:1").level is CheckLevel.WARN


def test_never_pulling_makes_an_absent_image_a_failure() -> None:
    finding = check_node(REMOTE, policy="Never")
    assert (finding.level, "Never" in finding.text) == (CheckLevel.FAIL, True)


def test_pull_policy_always_warns_even_if_image_is_present() -> None:
    assert check_node(REMOTE, REMOTE, policy="Always").level is CheckLevel.WARN


@pytest.mark.parametrize("image", [REMOTE, "stressor-load:1"])
@pytest.mark.parametrize("listed", [MAX_LISTED_IMAGES, MAX_LISTED_IMAGES + 1, 0])
def test_i4_absence_from_possibly_incomplete_list_is_unknown(image: str, listed: int) -> None:
    finding = check_node(image, listed=listed)
    assert (finding.level, finding.unknown) == (CheckLevel.WARN, True)
    assert finding.code == "image-presence-unknown"
    assert f" {listed} images" in finding.text


def test_image_in_a_full_list_passes() -> None:
    assert check_node(REMOTE, REMOTE, listed=MAX_LISTED_IMAGES).level is CheckLevel.PASS


def test_each_node_gets_a_finding() -> None:
    nodes = {"a": NodeImages("a", (REMOTE,), 5), "b": NodeImages("b", PAUSE, 5)}
    findings = check_images(REMOTE, "IfNotPresent", nodes)
    assert [(finding.host, finding.level) for finding in findings] == [("a", CheckLevel.PASS), ("b", CheckLevel.WARN)]


def test_i4_no_node_at_all_is_unknown() -> None:
    (finding,) = check_images(REMOTE, "IfNotPresent", ())
    assert (finding.level, finding.unknown) == (CheckLevel.FAIL, True)


@pytest.mark.parametrize(
    "image",
    [
        "",
        "Load:1",
        "a b",
        "x:",
        "registry.example/",
        "registry.example//load:1",
        "registry.example/load:a b",
        "registry.example/load:-1",
        "registry.example/load@1",
        "registry.example/load@",
        "https://registry.example/load:1",
    ],
)
def test_invalid_image_name_fails_once(image: str) -> None:
    nodes = {"a": NodeImages("a", PAUSE, 5), "b": NodeImages("b", PAUSE, MAX_LISTED_IMAGES)}
    (finding,) = check_images(image, "IfNotPresent", nodes)
    assert (finding.level, finding.unknown, finding.host) == (CheckLevel.FAIL, False, "")
    assert repr(image) in finding.text
    assert finding.remedy.startswith("set stressor_load_image: ")


@pytest.mark.parametrize("image", ["a__b--c/e_f.g:V1_2.3-x", "[fd00::1]:5000/load:1", "r.io/x:1"])
def test_unusual_valid_image_names_pass(image: str) -> None:
    assert check_node(image, image).level is CheckLevel.PASS
