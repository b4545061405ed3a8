from stressor.measure.soak.parts import fit_to_etcd_space as fit_api_load, leave_out_api_load  # noqa
