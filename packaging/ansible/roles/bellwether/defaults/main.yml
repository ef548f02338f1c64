# meta/argument_specs.yml describes these variables.
bellwether_secrets: .secrets
bellwether_certificate_names: []
bellwether_settings: {}
bellwether_backup_every: 1h
bellwether_backup_keep: 24
bellwether_wait_seconds: 300
