- name: Create the secrets of a new cluster, and renew certificates
  ansible.builtin.command:
    argv: "{{ ['bash', role_path ~ '/files/make-secrets', bellwether_dir, ansible_check_mode | string, is_new | string] + pairs }}"
  vars:
    is_new: "{{ not bellwether_exists and bellwether_states | selectattr('secret_sum') | list | length == 0 }}"
    nodes: "{{ bellwether_nodes | select('in', ansible_play_hosts) | select('in', bellwether_hosts) | list }}"
    # Until its restart, a node is reached at its former address.
    former: "{{ nodes | map('extract', bellwether_hosts, 'url') | map('regex_replace', '^.*//[/[]?|]?:[0-9]+$', '') | list }}"
    pairs: "{{ nodes | zip(nodes | map('extract', bellwether_addresses) | zip(former) | map('join', ',')) | map('join', '=') | list }}"
  register: bellwether_made
  check_mode: false
  changed_when: bellwether_made.stdout is search('create ')

- name: Refuse the secret of another cluster
  ansible.builtin.assert:
    that: bellwether_hosts[item].secret_sum == bellwether_secret_sum
    fail_msg: "{{ item }} has another secret than {{ bellwether_dir }}/secret. No host was changed."
    quiet: true
  loop: "{{ bellwether_hosts | list }}"
  when: bellwether_hosts[item].secret_sum != ''

- name: Leave the script that the guides use
  ansible.builtin.copy: {src: issue-cert, dest: "{{ bellwether_dir }}/issue-cert", mode: "0600"}
