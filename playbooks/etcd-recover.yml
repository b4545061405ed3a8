---
# Applies one recovery level that `stressor recover` planned. See `stressor docs etcd-recovery`.
#
#   stressor recover --write-plan plan.json
#   ansible-playbook -i INVENTORY playbooks/etcd-recover.yml -e stressor_plan=$PWD/plan.json
#   ... the same with -e stressor_confirm=CLUSTER
#
# Without stressor_confirm, and with --check, it only shows the commands. Which commands, for whom and in which
# order is the plan's; here is only what `stressor recover --confirm` does with it: all hosts of a stage at the
# same time, a barrier behind it, and once something fails only what brings stopped units back. Then look
# again (`stressor recover`): the next rung stands on new facts. Hosts need sh and systemd, no Python.

- name: Perform one rung of a recovery of etcd
  hosts: "control_plane{{ ':etcd:!bystanders' if 'etcd' in groups else '' }}"
  gather_facts: false
  strategy: linear
  # With any_errors_fatal here, a host that is lost half-way would end the play, and leave units stopped.
  ignore_unreachable: true
  vars:
    ansible_ssh_use_tty: false
    # Each step may be done twice: a broken connection is tried once more.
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

    - name: Refuse a plan that is not for these hosts, or not for now
      ansible.builtin.assert:
        that:
          - stressor_recovery.schema_version == 1
          - stressor_recovery.hosts is subset(ansible_play_hosts_all)
          - stressor_cluster | default(stressor_recovery.cluster) == stressor_recovery.cluster
          - not stressor_acts or stressor_confirm == stressor_recovery.cluster
          - not stressor_acts or now().timestamp() < stressor_recovery.valid_until_unix_s
          # Members have to start together.
          - ansible_forks >= stressor_recovery.hosts | length
          # A host's own words are data, and never a template.
          - stressor_text is not search('[{]([{]|%|#)')
        fail_msg: >-
          The plan is for the cluster {{ stressor_recovery.cluster }}, for all of the hosts
          {{ stressor_recovery.hosts | join(', ') }}, for as many --forks, and for ten minutes.
          Make a new one: stressor recover --write-plan FILE
        quiet: true
      any_errors_fatal: true

    - name: Put the script of the steps in its place
      ansible.builtin.raw: "{{ stressor_recovery.carry }}"
      register: stressor_carried
      changed_when: stressor_carried.rc | default(1) == 0
      failed_when: false
      timeout: 30
      when: stressor_acts and inventory_hostname in stressor_recovery.hosts

    - name: Note who has it
      ansible.builtin.set_fact:
        stressor_told:
          carry: "{{ stressor_carried }}"
      when: stressor_acts and inventory_hostname in stressor_recovery.hosts

    - name: Go through the stages
      ansible.builtin.include_tasks:
        file: tasks/recover-stage.yml
      loop: "{{ stressor_recovery.stages }}"
      loop_control:
        loop_var: stressor_stage
        label: "{{ stressor_stage.name }}"
      when: stressor_acts

    - name: Keep the answers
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

    - name: Say whether each step was done
      ansible.builtin.assert:
        that: stressor_sound
        fail_msg: Not every step was done, or nobody could see whether etcd serves. Look again with stressor diagnose.
        success_msg: Each step was done. Look again with stressor recover.
      when: stressor_acts
