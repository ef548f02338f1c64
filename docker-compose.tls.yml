# The same cluster with TLS, by certificates to try it with:
#   docker compose -f docker-compose.yml -f docker-compose.tls.yml up --build
#   docker compose cp node1:/secret/tls/ca.crt . && curl --cacert ca.crt https://localhost:4001/status
# For real use put certificates of your own where `certs` writes these.

x-settings: &settings
  BELLWETHER_PEER_TRUSTED_CA_FILE: /secret/tls/peer-ca.crt
  BELLWETHER_CORS_ORIGINS: https://localhost:4001,https://localhost:4002,https://localhost:4003

services:
  # Ends as soon as the files are there.
  certs:
    image: bellwether
    build:
      context: .
      args:
        PROFILE: ${PROFILE:-release}
    command: [certs, /secret/tls, --host, node1, --host, node2, --host, node3]
    volumes: ["secret:/secret"]

  node1:
    depends_on: {certs: {condition: service_completed_successfully}}
    environment:
      <<: *settings
      PEERS: https://node2:4000,https://node3:4000
      BELLWETHER_CERT_FILE: /secret/tls/node-1.crt
      BELLWETHER_KEY_FILE: /secret/tls/node-1.key
      BELLWETHER_PEER_CERT_FILE: /secret/tls/node-1.peer.crt
      BELLWETHER_PEER_KEY_FILE: /secret/tls/node-1.peer.key

  node2:
    depends_on: {certs: {condition: service_completed_successfully}}
    environment:
      <<: *settings
      PEERS: https://node1:4000,https://node3:4000
      BELLWETHER_CERT_FILE: /secret/tls/node-2.crt
      BELLWETHER_KEY_FILE: /secret/tls/node-2.key
      BELLWETHER_PEER_CERT_FILE: /secret/tls/node-2.peer.crt
      BELLWETHER_PEER_KEY_FILE: /secret/tls/node-2.peer.key

  node3:
    depends_on: {certs: {condition: service_completed_successfully}}
    environment:
      <<: *settings
      PEERS: https://node1:4000,https://node2:4000
      BELLWETHER_CERT_FILE: /secret/tls/node-3.crt
      BELLWETHER_KEY_FILE: /secret/tls/node-3.key
      BELLWETHER_PEER_CERT_FILE: /secret/tls/node-3.peer.crt
      BELLWETHER_PEER_KEY_FILE: /secret/tls/node-3.peer.key
