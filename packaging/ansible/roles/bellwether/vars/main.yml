bellwether_dir: "{{ [inventory_dir, bellwether_secrets | expanduser] | path_join }}"
bellwether_package_file: "{{ [inventory_dir, bellwether_package | expanduser] | path_join }}"
bellwether_secret_sum: "{{ lookup('file', bellwether_dir ~ '/secret', rstrip=false) | hash('sha256') }}"
bellwether_root_password: "{{ lookup('file', bellwether_dir ~ '/root.password') }}"
bellwether_all_settings: >-
  {{ {'data_dir': '/var/lib/bellwether/data', 'forward': true, 'consistency': 'linearizable'}
     | combine(bellwether_settings) }}

bellwether_nodes: "{{ groups['bellwether'] }}"
bellwether_inventory: "{{ (bellwether_nodes + groups['bellwether_backup'] | default([])) | unique }}"
bellwether_is_node: "{{ inventory_hostname in bellwether_nodes }}"
bellwether_node_urls: "{{ bellwether_nodes | map('extract', bellwether_urls) | list }}"
bellwether_client:
  BELLWETHER_ENDPOINT: "{{ bellwether_node_urls | join(',') }}"
  BELLWETHER_CACERT: /etc/bellwether/ca.crt

# bellwether_hosts has the output of files/inspect for each host that was reached, from before any change.
bellwether_host: "{{ bellwether_hosts[inventory_hostname] }}"
bellwether_states: "{{ bellwether_hosts.values() | list }}"
# The nodes get `join` once their cluster is ready. Until then they have `peers`, so that a later run can continue.
# The backups and cluster.env also come after that, and tell of the cluster even if all its nodes were reinstalled.
bellwether_exists: >-
  {{ bellwether_states | selectattr('had_cluster') | list | length > 0 or (bellwether_dir ~ '/cluster.env') is file }}
bellwether_is_outdated: >-
  {{ not bellwether_host.has_program or bellwether_host.package_sum != bellwether_package_stat.stat.checksum }}
bellwether_has_new_certificate: "{{ ('create ' ~ inventory_hostname ~ '.crt') in bellwether_made.stdout_lines }}"
