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
