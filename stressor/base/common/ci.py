"""Read the revision and the build URL from the environment variables of common CI systems."""

from collections.abc import Iterable, Mapping
from dataclasses import dataclass

from stressor.base import wire


@wire.names()
@dataclass(frozen=True, slots=True)
class CiJob:
    """The git revision and URL of the CI job that started a run; empty if unknown."""

    revision: str = ""
    build_url: str = ""


REVISION_VARIABLES = (
    "STRESSOR_REVISION",
    "GITHUB_SHA",
    "CI_COMMIT_SHA",
    "BUILDKITE_COMMIT",
    "CIRCLE_SHA1",
    "GIT_COMMIT",
)
"""In order: stressor's override, GitHub, GitLab, Buildkite, CircleCI, Jenkins."""
BUILD_URL_VARIABLES = ("STRESSOR_BUILD_URL", "CI_JOB_URL", "BUILDKITE_BUILD_URL", "CIRCLE_BUILD_URL", "BUILD_URL")
"""In order: stressor's override, GitLab, Buildkite, CircleCI, Jenkins. GitHub has no such variable."""
_GITHUB_URL_VARIABLES = ("GITHUB_SERVER_URL", "GITHUB_REPOSITORY", "GITHUB_RUN_ID")


def detect_ci_job(env: Mapping[str, str]) -> CiJob:
    """Return the current CI job. Its fields are empty outside a known CI system."""
    server, repository, run = (env.get(name, "") for name in _GITHUB_URL_VARIABLES)
    github = f"{server}/{repository}/actions/runs/{run}" if server and repository and run else ""
    url = _get_first_value(env, BUILD_URL_VARIABLES[:1]) or github or _get_first_value(env, BUILD_URL_VARIABLES[1:])
    return CiJob(_get_first_value(env, REVISION_VARIABLES), url)


def _get_first_value(env: Mapping[str, str], names: Iterable[str]) -> str:
    return next((env[name] for name in names if env.get(name)), "")
