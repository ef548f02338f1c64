# Sets up a Bellwether cluster, or changes one that it has set up. docs/guides/deployment.md is its manual.
- name: Check the hosts, and start the nodes that are not running
  hosts: bellwether:bellwether_backup
  become: true
  gather_facts: false
  any_errors_fatal: true
  vars: {bellwether_has_all_plays: true}
  roles: [bellwether]

- name: Restart one node at a time
  hosts: bellwether:&bellwether_reached
  become: true
  gather_facts: false
  any_errors_fatal: true
  serial: 1
  tasks:
    - name: Apply a new package or setting
      ansible.builtin.include_role: {name: bellwether, tasks_from: restart.yml}
      when: bellwether_needs_restart and not ansible_check_mode

- name: Secure the cluster
  hosts: bellwether:&bellwether_reached
  become: true
  gather_facts: false
  any_errors_fatal: true
  tasks:
    - name: Require logins  # noqa: run-once[task]
      ansible.builtin.import_role: {name: bellwether, tasks_from: auth.yml}
      environment: "{{ bellwether_client }}"
      run_once: true

- name: Back up continuously
  hosts: bellwether_backup:&bellwether_reached
  become: true
  gather_facts: false
  tasks:
    - name: Set up the backup
      ansible.builtin.import_role: {name: bellwether, tasks_from: backup.yml}

- name: Report what is left to do
  hosts: bellwether:bellwether_backup
  gather_facts: false
  tasks:
    - name: Require that every host was reached
      ansible.builtin.assert:
        that: inventory_hostname in bellwether_hosts
        fail_msg: This host was not reached, or its inspection failed at the beginning of the run. It is unchanged.
        quiet: true

    - name: Require a certificate that lasts
      ansible.builtin.assert:
        that: ('expiring ' ~ inventory_hostname ~ '.crt') not in bellwether_made.stdout_lines
        fail_msg: This node's certificate expires within 14 days. Put a new one, or ca.key, beside ca.crt, and run again.
        quiet: true
