- name: Ask whether authentication is on  # noqa: command-instead-of-shell
  ansible.builtin.shell: "{{ bellwether_on_node }} on_node auth status"
  register: bellwether_auth
  check_mode: false
  changed_when: bellwether_auth.stdout == 'disabled'
  # A dry run has not started the nodes.
  failed_when: bellwether_auth.rc != 0 and not ansible_check_mode

- name: Turn authentication on  # noqa: command-instead-of-shell
  ansible.builtin.shell: {cmd: "{{ bellwether_on_node }} on_node auth enable", stdin: "{{ bellwether_root_password }}"}
  changed_when: true
  no_log: true
  when: bellwether_auth.stdout == 'disabled'
