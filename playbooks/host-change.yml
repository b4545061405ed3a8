---
# One change to one host, for `stressor psi enable --via ansible`: the kernel's argument, or the reboot. Whether it is
# that host's turn, and whether it has come back, stressor decides (docs/decisions/0006). The command names the boot
# that it is meant for, and does nothing in any other. With --check nothing is done.

- name: Carry one change to one host
  hosts: "control_plane:workers{{ ':etcd:!bystanders' if 'etcd' in groups else '' }}"
  gather_facts: false
  ignore_unreachable: true
  vars:
    stressor_step: "{{ lookup('ansible.builtin.file', stressor_plan) | from_json }}"
  tasks:
    - name: Change it
      ansible.builtin.raw: "{{ stressor_step.command }}"
      register: stressor_said
      changed_when: true
      failed_when: false
      when: inventory_hostname == stressor_step.host

    - name: Keep the answer
      ansible.builtin.copy:
        content: "{{ stressor_document | to_json }}"
        dest: "{{ stressor_answers }}"
        mode: "0600"
      vars:
        ansible_become: false
        ansible_python_interpreter: "{{ ansible_playbook_python }}"
        stressor_document:
          schema_version: 1
          hosts: "{{ {inventory_hostname: {'change': stressor_said}} }}"
      delegate_to: localhost
      when: inventory_hostname == stressor_step.host
