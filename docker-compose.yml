# The cluster of the course chapter that README.md names, with the same names, ports and order of leaders:
# `docker compose up --build`, then http://localhost:4001 to 4003. The data outlives the containers.
# The nodes have no logins, so only this machine gets their ports.

x-node: &node
  image: bellwether
  build:
    context: .
    args:
      PROFILE: ${PROFILE:-release}
  # A stopping leader drains and hands over: up to about ten seconds.
  stop_grace_period: 15s
  # After a crash or a reboot; who was stopped or killed by hand stays down.
  restart: unless-stopped

x-settings: &settings
  PORT: "4000"
  BELLWETHER_ELECTION: lowest-id
  BELLWETHER_CLUSTER_SECRET_FILE: /secret/cluster
  # The page of one node listens to the others.
  BELLWETHER_CORS_ORIGINS: http://localhost:4001,http://localhost:4002,http://localhost:4003

services:
  node1:
    <<: *node
    container_name: store-node1
    ports: ["127.0.0.1:4001:4000"]
    environment:
      <<: *settings
      NODE_ID: node-1
      PEERS: http://node2:4000,http://node3:4000
    volumes: ["node1:/data", "secret:/secret"]

  node2:
    <<: *node
    container_name: store-node2
    ports: ["127.0.0.1:4002:4000"]
    environment:
      <<: *settings
      NODE_ID: node-2
      PEERS: http://node1:4000,http://node3:4000
    volumes: ["node2:/data", "secret:/secret"]

  node3:
    <<: *node
    container_name: store-node3
    ports: ["127.0.0.1:4003:4000"]
    environment:
      <<: *settings
      NODE_ID: node-3
      PEERS: http://node1:4000,http://node2:4000
    volumes: ["node3:/data", "secret:/secret"]

volumes:
  node1:
  node2:
  node3:
  # What members know each other by; the first node makes it.
  secret:
