"""Contract tests of the storage verdicts, against a live Ceph and against its fake."""
