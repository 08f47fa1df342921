# A trial cluster on one machine, three nodes with their own certificates: podman compose --file deploy/compose.yaml up --build
# deploy/README.md says how to put and get something.
name: pentad

x-node: &node
  image: pentad
  restart: unless-stopped
  # A leader transfers leadership first.
  stop_grace_period: 1m
  depends_on:
    certificates:
      condition: service_completed_successfully
  healthcheck:
    test: ["CMD-SHELL", "pentad --certs /certs --endpoints 127.0.0.1:7420 cluster status"]
    interval: 10s
    timeout: 5s
    start_period: 10s

x-settings: &settings
  PENTAD_SERVE_STORE: /data
  PENTAD_SERVE_CERTS: /certs
  PENTAD_SERVE_LISTEN: 0.0.0.0:7420
  PENTAD_SERVE_HTTP: 0.0.0.0:7520
  # The first node founds the cluster when all three are empty.
  PENTAD_SERVE_JOIN: n1:7420,n2:7420,n3:7420

services:
  # The keys of the CAs admit nodes to the cluster, so no other service mounts the volume `ca`.
  certificates:
    image: pentad
    build:
      context: ..
      dockerfile: deploy/Containerfile
    volumes: ["ca:/ca", "n1-certs:/issued/n1", "n2-certs:/issued/n2", "n3-certs:/issued/n3"]
    entrypoint: ["sh", "-ec"]
    command:
      - |
        test -e /ca/node-ca.crt || pentad certs ca /ca
        for node in n1 n2 n3; do
          test -e /issued/$$node/node.crt || pentad certs node --ca /ca --out /issued/$$node $$node
        done

  n1:
    <<: *node
    command: ["serve"]
    environment:
      <<: *settings
      PENTAD_SERVE_ADVERTISE: n1:7420
    volumes: ["n1-certs:/certs:ro", "n1:/data"]
    ports: ["127.0.0.1:7420:7420", "127.0.0.1:7520:7520"]

  n2:
    <<: *node
    command: ["serve"]
    environment:
      <<: *settings
      PENTAD_SERVE_ADVERTISE: n2:7420
    volumes: ["n2-certs:/certs:ro", "n2:/data"]
    ports: ["127.0.0.1:7421:7420", "127.0.0.1:7521:7520"]

  n3:
    <<: *node
    command: ["serve"]
    environment:
      <<: *settings
      PENTAD_SERVE_ADVERTISE: n3:7420
    volumes: ["n3-certs:/certs:ro", "n3:/data"]
    ports: ["127.0.0.1:7422:7420", "127.0.0.1:7522:7520"]

volumes:
  ca:
  n1-certs:
  n2-certs:
  n3-certs:
  n1:
  n2:
  n3:
