"""The targets and the results of the experiments on the newest releases."""

from collections.abc import Callable, Mapping
from typing import Any

from scripts.pages.searches import QUICK_START_PHASES
from scripts.pages.summary import Case, Detail, Evaluation, Job

Data = Mapping[str, Any]
KUBERNETES, ETCD, OLDER_ETCD = "1.37", "3.7", "3.6"
NIGHTLY_METRICS, NIGHTLY_PROFILES, LAB_HOSTS = 10, 2, 5


def evaluate_capacity(data: Data) -> Evaluation:
    answers = QUICK_START_PHASES & set(data.get("answers", ()))
    return f"exit {data['exit_code']}, {len(answers)} answers", data["exit_code"] == 0 and answers == QUICK_START_PHASES


def evaluate_nightly(data: Data) -> Evaluation:
    metrics, profiles = sum(value is not None for value in data["metrics"].values()), len(data["profiles"])
    return f"{metrics} metrics, {profiles} profiles", metrics >= NIGHTLY_METRICS and profiles == NIGHTLY_PROFILES


def evaluate_stops(data: Data) -> Evaluation:
    verified = len(data["verified_hosts"])
    text = f"guards: exit {data['guard_exit_code']}; cold abort: {verified} of {LAB_HOSTS} hosts verified"
    return text, data["guard_exit_code"] == 99 and verified == LAB_HOSTS


def evaluate_restart_rule(data: Data) -> Evaluation:
    is_refused = data["exit_code"] != 0 and data["is_named"] and not data["has_load"]
    return f"exit {data['exit_code']}, {'after' if data['has_load'] else 'before any'} load", is_refused


def evaluate_recovery(data: Data) -> Evaluation:
    mixed = data["mixed_versions"]
    is_refused = mixed["code"] == "source-too-new" and mixed["are_api_servers_kept"]
    text = f"restored with {len(data['restore_commands'])} commands; with an older member: {mixed['code']}"
    return text, data["is_quorum_recovered"] and data["is_restored"] and is_refused


def evaluate_closed_network(data: Data) -> Evaluation:
    refusals = max(data["refused_logins"].values())
    image = "kept" if data["is_image_kept"] else "collected"
    is_met = data["api_load"] == "api_distributed" and data["is_image_kept"] and 0 < refusals <= 2
    return f"refused logins per host: {refusals}; the image was {image}", is_met


def _define_case(evidence: str, title: str, job: Job, target: str, evaluate: Callable[[Data], Evaluation]) -> Case:
    return Detail("versions", title, job, target, evaluate, evidence)


CASES = (
    _define_case("current-capacity", "Quick start on 1.37", Job.READINESS, "6 answers", evaluate_capacity),
    _define_case(
        "current-nightly", "One night on 1.37", Job.REGRESSION, "every metric, both profiles", evaluate_nightly
    ),
    _define_case("current-stops", "Stops with the API frozen on 1.37", Job.STOP, "every host verified", evaluate_stops),
    _define_case("current-restart-rule", "A policy that restarts the load", Job.STOP, "refused", evaluate_restart_rule),
    _define_case(
        "current-recovery", "Recovery on etcd 3.7", Job.STOP, "only an older member is refused", evaluate_recovery
    ),
    Detail(
        "closed-network",
        "No internet, five keys",
        Job.READINESS,
        "2 refused logins; the image is kept",
        evaluate_closed_network,
    ),
)
