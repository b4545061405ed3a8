"""The experiment `regression`: real nights with three kubelet releases, which can be evaluated again without a lab."""
