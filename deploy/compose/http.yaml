# Adds the HTTP port and a first API key to compose.yaml. See docs/deploy/docker.md.
# This is a separate file, so that updating an existing installation publishes no new port.
x-node: &node
  entrypoint: ["/usr/bin/sojournd", "--config", "/run/http/sojournd.toml"]
  volumes:
    - ./http:/etc/sojourn/http:ro
    # All nodes read the same keys file, so there are no copies that could differ.
    - {type: volume, source: cluster, target: /run/http, read_only: true, volume: {subpath: http, nocopy: true}}

services:
  setup:
    entrypoint: ["sh", "-ec", "sh /setup; sh /http/setup"]
    volumes: ["./http:/http:ro", "./sojournd.toml:/sojournd.toml:ro"]

  eu-1: *node
  eu-2: *node
  eu-3: *node
  us-1: *node
  us-2: *node
  us-3: *node
  ap-1: *node
  ap-2: *node
  ap-3: *node

  haproxy:
    command: [haproxy, -W, -db, -f, /usr/local/etc/haproxy/haproxy.cfg, -f, /usr/local/etc/haproxy/http.cfg]
    ports:
      - "${SOJOURN_BIND:-127.0.0.1}:7301:7301" # HTTP, region eu
      - "${SOJOURN_BIND:-127.0.0.1}:7302:7302" # HTTP, region us
      - "${SOJOURN_BIND:-127.0.0.1}:7303:7303" # HTTP, region ap
    volumes: ["./http/haproxy.cfg:/usr/local/etc/haproxy/http.cfg:ro"]

  # docker compose run --rm sojourn api-key list --file /run/http/api-keys.toml
  sojourn:
    volumes:
      - {type: volume, source: cluster, target: /run/http, volume: {subpath: http, nocopy: true}}
