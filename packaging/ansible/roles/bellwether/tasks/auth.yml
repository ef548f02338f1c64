- name: Ask whether authentication is on
  ansible.builtin.command: bellwether auth status
  register: bellwether_auth
  check_mode: false
  changed_when: bellwether_auth.stdout == 'disabled'
  # A dry run has not started the nodes, nor changed their addresses.
  failed_when: bellwether_auth.rc != 0 and not ansible_check_mode

- name: Turn authentication on
  ansible.builtin.command: {cmd: bellwether auth enable, stdin: "{{ bellwether_root_password }}"}
  changed_when: true
  no_log: true
  when: bellwether_auth.stdout == 'disabled'

- name: Write the variables for the command line
  ansible.builtin.template: {src: cluster.env.j2, dest: "{{ bellwether_dir }}/cluster.env", mode: "0600"}
  delegate_to: localhost
  vars: {ansible_become: false}
  when: bellwether_made.is_writable

# cluster.env tells a later run of the cluster, but it has this machine's paths, so a clone from git lacks it.
- name: Mark secrets that git may share as those of a cluster
  ansible.builtin.copy:
    content: "These secrets belong to a cluster, so the playbook does not bootstrap another one with them.\n"
    dest: "{{ bellwether_dir }}/bootstrapped"
    mode: "0644"
    force: false
  delegate_to: localhost
  vars: {ansible_become: false}
  when: bellwether_made.is_writable and bellwether_made.is_encrypted
