# The earlier plays may have skipped a node because of --limit, and a node that was restored alone has its own users.
- name: Inspect the nodes again, also beyond --limit  # noqa: run-once[task]
  ansible.builtin.script: inspect 0
  delegate_to: "{{ item }}"
  loop: "{{ bellwether_nodes | select('in', bellwether_hosts) | list }}"
  register: bellwether_last_inspection
  run_once: true
  check_mode: false
  changed_when: false

- name: Require that no node accepts a write without a login  # noqa: run-once[task]
  ansible.builtin.assert:
    that: not item.stdout_lines | last | from_json | bellwether_may_be_open
    fail_msg: >-
      {{ item.item }} does not confirm that authentication is on. Run the playbook without --check and --limit.
      If this failure remains, run `bellwether auth enable` on that node.
    quiet: true
  loop: "{{ bellwether_last_inspection.results }}"
  loop_control: {label: "{{ item.item }}"}
  run_once: true

- name: Require that every host was reached
  ansible.builtin.assert:
    that: inventory_hostname in bellwether_hosts
    fail_msg: This host was not reached, or its inspection failed at the beginning of the run. It is unchanged.
    quiet: true

- name: Require a certificate that lasts
  ansible.builtin.assert:
    that: inventory_hostname not in bellwether_made.expiring
    fail_msg: This node's certificate expires within 14 days. Put a new one, or ca.key, beside ca.crt, and run again.
    quiet: true
