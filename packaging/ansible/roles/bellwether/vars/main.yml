# The variables of single tasks begin with _, because a fact from an earlier play would override one of the same name.
bellwether_dir: "{{ [inventory_dir, bellwether_secrets | expanduser] | path_join }}"
bellwether_package_file: "{{ [inventory_dir, bellwether_package | expanduser] | path_join }}"
bellwether_root_password: "{{ lookup('file', bellwether_dir ~ '/root.password') }}"
bellwether_all_settings: >-
  {{ {'data_dir': '/var/lib/bellwether/data', 'forward': true, 'consistency': 'linearizable'}
     | combine(bellwether_settings) }}

bellwether_nodes: "{{ groups['bellwether'] }}"
bellwether_backups: "{{ groups['bellwether_backup'] | default([]) }}"
bellwether_is_node: "{{ inventory_hostname in bellwether_nodes }}"
bellwether_node_urls: "{{ bellwether_nodes | map('extract', bellwether_urls) | list }}"
bellwether_client:
  BELLWETHER_ENDPOINT: "{{ bellwether_node_urls | join(',') }}"
  BELLWETHER_CACERT: /etc/bellwether/ca.crt
# Defines `on_node`, a command against this host's node. Until authentication is on, that refuses other machines, and
# so also a client whose way to the node's URL leads through NAT. No certificate has the name localhost.
bellwether_on_node: |
  url=$(sed -n 's/^advertise_url = "\(.*\)"/\1/p' /etc/bellwether/node.toml)
  if grep -q '^listen =' /etc/bellwether/node.toml; then
      on_node() { bellwether "$@" --endpoint "$url" --cacert /etc/bellwether/ca.crt; }
  else
      on_node() { bellwether "$@" --endpoint "https://localhost:${url##*:}" --insecure-skip-tls-verify; }
  fi

# bellwether_hosts has the output of files/inspect for each host that was reached, from before any change.
bellwether_host: "{{ bellwether_hosts[inventory_hostname] }}"
bellwether_states: "{{ bellwether_hosts.values() | list }}"
bellwether_exists: >-
  {{ bellwether_hosts | bellwether_cluster_exists(
       (bellwether_dir ~ '/cluster.env') is file or (bellwether_dir ~ '/bootstrapped') is file) }}
bellwether_is_outdated: >-
  {{ not bellwether_host.has_program or bellwether_host.package_sum != bellwether_package_stat.stat.checksum }}
bellwether_has_new_certificate: "{{ (inventory_hostname ~ '.crt') in bellwether_made.written }}"
