# Runs a nine-node, three-region cluster on one machine, with HAProxy, Prometheus and Grafana:
# docker compose --file deploy/compose/compose.yaml up
# To serve the HTTP port too, add --file deploy/compose/http.yaml.
# See docs/deploy/docker.md for how to use it and how to simulate a network partition.
name: sojourn

x-node: &node
  image: sojourn
  build:
    context: ../..
    dockerfile: deploy/container/Dockerfile
  depends_on:
    setup: {condition: service_completed_successfully}
  restart: on-failure
  # Longer than a node's graceful shutdown, which waits up to 5 s for requests and then writes a checkpoint.
  stop_grace_period: 30s
  read_only: true
  cap_drop: [ALL]
  security_opt: ["no-new-privileges:true"]
  # The node sizes its session cache from this limit: (limit - 256 MiB) / 2.
  mem_limit: 512m

x-configuration: &configuration ./sojournd.toml:/etc/sojourn/sojournd.toml:ro

services:
  # Generates the CA, certificates, cluster key and Redis password in the shared volume. The HAProxy image includes OpenSSL.
  setup:
    image: haproxy:3.2
    user: "0:0"
    network_mode: none
    entrypoint: ["sh", "/setup"]
    volumes: ["./setup:/setup:ro", "./forward:/forward:ro", "cluster:/cluster"]

  eu-1:
    <<: *node
    container_name: eu-1.example
    environment: {NODE: eu-1, REGION: eu}
    networks: [eu, wan]
    # The web console.
    ports: ["127.0.0.1:7081:7081"]
    volumes:
      - *configuration
      - {type: volume, source: cluster, target: /var/lib/sojourn, volume: {subpath: eu-1, nocopy: true}}

  eu-2:
    <<: *node
    container_name: eu-2.example
    environment: {NODE: eu-2, REGION: eu}
    networks: [eu, wan]
    volumes:
      - *configuration
      - {type: volume, source: cluster, target: /var/lib/sojourn, volume: {subpath: eu-2, nocopy: true}}

  eu-3:
    <<: *node
    container_name: eu-3.example
    environment: {NODE: eu-3, REGION: eu}
    networks: [eu, wan]
    volumes:
      - *configuration
      - {type: volume, source: cluster, target: /var/lib/sojourn, volume: {subpath: eu-3, nocopy: true}}

  us-1:
    <<: *node
    container_name: us-1.example
    environment: {NODE: us-1, REGION: us}
    networks: [us, wan]
    volumes:
      - *configuration
      - {type: volume, source: cluster, target: /var/lib/sojourn, volume: {subpath: us-1, nocopy: true}}

  us-2:
    <<: *node
    container_name: us-2.example
    environment: {NODE: us-2, REGION: us}
    networks: [us, wan]
    volumes:
      - *configuration
      - {type: volume, source: cluster, target: /var/lib/sojourn, volume: {subpath: us-2, nocopy: true}}

  us-3:
    <<: *node
    container_name: us-3.example
    environment: {NODE: us-3, REGION: us}
    networks: [us, wan]
    volumes:
      - *configuration
      - {type: volume, source: cluster, target: /var/lib/sojourn, volume: {subpath: us-3, nocopy: true}}

  ap-1:
    <<: *node
    container_name: ap-1.example
    environment: {NODE: ap-1, REGION: ap}
    networks: [ap, wan]
    volumes:
      - *configuration
      - {type: volume, source: cluster, target: /var/lib/sojourn, volume: {subpath: ap-1, nocopy: true}}

  ap-2:
    <<: *node
    container_name: ap-2.example
    environment: {NODE: ap-2, REGION: ap}
    networks: [ap, wan]
    volumes:
      - *configuration
      - {type: volume, source: cluster, target: /var/lib/sojourn, volume: {subpath: ap-2, nocopy: true}}

  ap-3:
    <<: *node
    container_name: ap-3.example
    environment: {NODE: ap-3, REGION: ap}
    networks: [ap, wan]
    volumes:
      - *configuration
      - {type: volume, source: cluster, target: /var/lib/sojourn, volume: {subpath: ap-3, nocopy: true}}

  # Exposes the cluster to clients on the host. Set SOJOURN_BIND to publish these ports on another address.
  haproxy:
    image: haproxy:3.2
    # HAProxy assumes that a node is up until its first check. If it started with the nodes, a port could work at first
    # and then drop connections for two seconds. `required: false` lets it start even if a node never becomes healthy.
    depends_on:
      eu-1: &healthy {condition: service_healthy, required: false}
      eu-2: *healthy
      eu-3: *healthy
      us-1: *healthy
      us-2: *healthy
      us-3: *healthy
      ap-1: *healthy
      ap-2: *healthy
      ap-3: *healthy
    networks: [eu, us, ap]
    ports:
      - "${SOJOURN_BIND:-127.0.0.1}:7000:7000" # gRPC
      - "${SOJOURN_BIND:-127.0.0.1}:6381:6381" # Redis, region eu
      - "${SOJOURN_BIND:-127.0.0.1}:6382:6382" # Redis, region us
      - "${SOJOURN_BIND:-127.0.0.1}:6383:6383" # Redis, region ap
    volumes: ["./haproxy.cfg:/usr/local/etc/haproxy/haproxy.cfg:ro"]

  # Attached to every region's network, so that it can still scrape a region during a network partition.
  prometheus:
    image: prom/prometheus:v3.5.0
    networks: [default, eu, us, ap]
    ports: ["127.0.0.1:9090:9090"]
    volumes: ["../prometheus:/etc/prometheus:ro"]

  grafana:
    image: grafana/grafana:12.1.0
    environment:
      GF_AUTH_ANONYMOUS_ENABLED: "true"
      GF_DASHBOARDS_DEFAULT_HOME_DASHBOARD_PATH: /dashboards/sojourn.json
    ports: ["127.0.0.1:3000:3000"]
    volumes: ["./grafana:/etc/grafana/provisioning:ro", "../grafana:/dashboards:ro"]

  # docker compose run --rm sojourn status
  sojourn:
    image: sojourn
    profiles: [commands]
    networks: [eu, us, ap]
    entrypoint: ["/usr/bin/sojourn"]
    environment:
      SOJOURN_ENDPOINTS: eu-1.example:7001,us-1.example:7001,ap-1.example:7001
      SOJOURN_CA: /var/lib/sojourn/ca.pem
      SOJOURN_CERT: /var/lib/sojourn/node.pem
      SOJOURN_KEY: /var/lib/sojourn/node.key
    volumes:
      - {type: volume, source: cluster, target: /var/lib/sojourn, volume: {subpath: operator, nocopy: true}}

# Each region has its own network. The `wan` network connects the regions.
networks: {eu: , us: , ap: , wan: }

volumes: {cluster: }
