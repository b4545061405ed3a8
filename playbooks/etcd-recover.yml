---
# Applies one recovery level that `stressor recover` planned. See `stressor docs etcd-recovery`.
#
#   stressor abort
#   stressor recover --write-plan plan.json
#   ansible-playbook -i INVENTORY playbooks/etcd-recover.yml -e stressor_plan=$PWD/plan.json
#   ... the same with -e stressor_confirm=CLUSTER
#
# Without stressor_confirm, or with --check, it only shows the commands. The plan sets the commands, hosts and order.
# Like `stressor recover --confirm`, the playbook runs a stage on all its hosts at once and waits at a barrier. After
# a failure it only restarts the units that it stopped. Run `stressor recover` again afterwards: the next level is
# planned from a new diagnosis. Hosts need sh and systemd; they need no Python.

- name: Apply one etcd recovery level
  hosts: "control_plane{{ ':etcd:!bystanders' if 'etcd' in groups else '' }}"
  gather_facts: false
  strategy: linear
  # With any_errors_fatal here, a host that is lost half-way would end the play, and leave units stopped.
  ignore_unreachable: true
  vars:
    ansible_ssh_use_tty: false
    # Steps are idempotent, so a broken connection is retried once.
    ansible_ssh_retries: 1
    stressor_text: "{{ lookup('ansible.builtin.file', stressor_plan) }}"
    stressor_acts: "{{ not ansible_check_mode and stressor_confirm | default('') | length > 0 }}"
  tasks:
    - name: Read the plan
      ansible.builtin.set_fact:
        stressor_recovery: "{{ stressor_text | from_json }}"
        stressor_sound: true
        stressor_touched: false
        stressor_told: {}

    - name: Show the commands of each stage
      ansible.builtin.debug:
        msg: "{{ stressor_stage.steps | dict2items | map(attribute='value') | map(attribute='command') | list }}"
      loop: "{{ stressor_recovery.stages }}"
      loop_control:
        loop_var: stressor_stage
        label: "{{ stressor_stage.name }}"
      when: inventory_hostname == stressor_recovery.hosts | first

    - name: Refuse a plan that is outdated or for other hosts
      ansible.builtin.assert:
        that:
          - stressor_recovery.schema_version == 1
          - stressor_recovery.hosts is subset(ansible_play_hosts_all)
          - stressor_cluster | default(stressor_recovery.cluster) == stressor_recovery.cluster
          - not stressor_acts or stressor_confirm == stressor_recovery.cluster
          - not stressor_acts or now().timestamp() < stressor_recovery.valid_until_unix_s
          # Members have to start together.
          - ansible_forks >= stressor_recovery.hosts | length
          # Output from a host is data and must never be templated.
          - stressor_text is not search('[{]([{]|%|#)')
        fail_msg: >-
          The plan is for the cluster {{ stressor_recovery.cluster }}, for all of the hosts
          {{ stressor_recovery.hosts | join(', ') }}, for as many --forks, and for ten minutes.
          Make a new one: stressor recover --write-plan FILE
        quiet: true
      any_errors_fatal: true

    - name: Upload the recovery script
      ansible.builtin.raw: "{{ stressor_recovery.carry }}"
      register: stressor_carried
      changed_when: stressor_carried.rc | default(1) == 0
      failed_when: false
      timeout: 30
      when: stressor_acts and inventory_hostname in stressor_recovery.hosts

    - name: Record which hosts have the script
      ansible.builtin.set_fact:
        stressor_told:
          carry: "{{ stressor_carried }}"
      when: stressor_acts and inventory_hostname in stressor_recovery.hosts

    - name: Run the stages
      ansible.builtin.include_tasks:
        file: tasks/recover-stage.yml
      loop: "{{ stressor_recovery.stages }}"
      loop_control:
        loop_var: stressor_stage
        label: "{{ stressor_stage.name }}"
      when: stressor_acts

    - name: Save the output
      ansible.builtin.copy:
        content: "{{ stressor_document | to_json }}"
        dest: "{{ stressor_answers }}"
        mode: "0600"
      vars:
        ansible_become: false
        stressor_document:
          schema_version: 1
          hosts: "{{ dict(stressor_recovery.hosts | zip(stressor_results)) }}"
        stressor_results: "{{ stressor_recovery.hosts | map('extract', hostvars, 'stressor_told') | list }}"
      delegate_to: localhost
      when: stressor_acts and stressor_answers is defined and inventory_hostname == stressor_recovery.hosts | first

    - name: Report whether all steps completed
      ansible.builtin.assert:
        that: stressor_sound
        fail_msg: A step did not complete, or etcd's health could not be checked. Run stressor diagnose.
        success_msg: All steps completed. Load was not checked. Run stressor recover again to verify.
      when: stressor_acts
