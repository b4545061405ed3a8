"""Read the tolerations of the Jobs that a FakeKube was asked to create."""


def list_posted_tolerations(kube):
    """One list for each Job, in the order of creation. Dry runs are left out."""
    return [
        request.body["spec"]["template"]["spec"].get("tolerations", [])
        for request in kube.api.requests
        if request.method == "POST" and "/jobs" in request.path and "dryRun" not in request.query
    ]
