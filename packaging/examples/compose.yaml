# Three members on one machine, for development: `docker compose up` or `podman compose up`.
# Clients on this machine use http://127.0.0.1:2379, http://127.0.0.1:22379 and http://127.0.0.1:32379.
name: quorate

x-member: &member
  image: quorate:0.1.0-rc.2
  restart: on-failure
  stop_grace_period: 10s
  healthcheck:
    test: [CMD, quorate, endpoint, health]
    interval: 5s
    timeout: 5s
    start_period: 30s

x-environment: &environment
  ETCD_AUTO_COMPACTION_RETENTION: 1h
  ETCD_DATA_DIR: /var/lib/quorate
  ETCD_INITIAL_CLUSTER: a=http://a:2380,b=http://b:2380,c=http://c:2380
  ETCD_INITIAL_CLUSTER_TOKEN: compose
  ETCD_LISTEN_CLIENT_URLS: http://0.0.0.0:2379
  ETCD_LISTEN_PEER_URLS: http://0.0.0.0:2380

services:
  a:
    <<: *member
    environment:
      <<: *environment
      ETCD_NAME: a
      ETCD_ADVERTISE_CLIENT_URLS: http://a:2379
      ETCD_INITIAL_ADVERTISE_PEER_URLS: http://a:2380
    ports: ["127.0.0.1:2379:2379"]
    volumes: [data-a:/var/lib/quorate]
  b:
    <<: *member
    environment:
      <<: *environment
      ETCD_NAME: b
      ETCD_ADVERTISE_CLIENT_URLS: http://b:2379
      ETCD_INITIAL_ADVERTISE_PEER_URLS: http://b:2380
    ports: ["127.0.0.1:22379:2379"]
    volumes: [data-b:/var/lib/quorate]
  c:
    <<: *member
    environment:
      <<: *environment
      ETCD_NAME: c
      ETCD_ADVERTISE_CLIENT_URLS: http://c:2379
      ETCD_INITIAL_ADVERTISE_PEER_URLS: http://c:2380
    ports: ["127.0.0.1:32379:2379"]
    volumes: [data-c:/var/lib/quorate]

# With names of one letter, Compose would take them for drives of Windows.
volumes:
  data-a:
  data-b:
  data-c:
