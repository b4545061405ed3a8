---
# One stage of a recovery plan. It mirrors etcd/recover/executor.py.

- name: Select the hosts of this stage
  ansible.builtin.set_fact:
    stressor_step: "{{ stressor_stage.steps[inventory_hostname] | default({}) }}"
    # After a failure, only steps that restart units run, and only on hosts that were changed.
    stressor_turn: >-
      {{ inventory_hostname in stressor_stage.steps
         and stressor_carried.rc | default(1) == 0
         and (stressor_sound or (stressor_stage.always and stressor_touched)) }}
    stressor_end_unix_s: "{{ now().timestamp() + stressor_stage.wait_s }}"
    stressor_done: false

- name: "Run the steps: {{ stressor_stage.name }}"
  ansible.builtin.raw: "{{ stressor_step.command }}"
  register: stressor_said
  # Only the script's last line counts. If etcd must be serving, the check is repeated until it is.
  until: >-
    (stressor_said.stdout | default('') | trim).splitlines() | last | default('')
    is match(stressor_step.expects | regex_escape)
    or now().timestamp() >= stressor_end_unix_s | float
  retries: "{{ stressor_stage.wait_s | int + 1 }}"
  delay: 1
  changed_when: stressor_step.action not in ['probe', 'read', 'ready']
  failed_when: false
  timeout: "{{ stressor_step.limit_s | int + 10 }}"
  when: stressor_turn

- name: Record the results
  ansible.builtin.set_fact:
    stressor_done: >-
      {{ (stressor_said.stdout | default('') | trim).splitlines() | last | default('')
         is match(stressor_step.expects | regex_escape) }}
    stressor_touched: "{{ stressor_touched or stressor_step.touches }}"
    stressor_told: "{{ stressor_told | combine({stressor_step.action: stressor_said}) }}"
  when: stressor_turn

- name: Check the barrier
  ansible.builtin.set_fact:
    # If no member can be queried, it is unknown whether etcd is serving.
    stressor_sound: >-
      {{ stressor_sound and stressor_dones | length > 0
         and ((stressor_dones is any) if stressor_stage.by_any else (stressor_dones is all)) }}
  vars:
    stressor_dones: "{{ stressor_stage.steps | list | map('extract', hostvars, 'stressor_done') | list }}"
