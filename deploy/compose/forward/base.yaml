# The two services that each forwarder extends. See docs/deploy/forwarders.md.
x-client: &client
  image: sojourn
  networks: [eu]
  # The files are in the image's working directory, /var/lib/sojourn.
  environment:
    SOJOURN_ENDPOINTS: eu-1.example:7001,eu-2.example:7001,eu-3.example:7001
    SOJOURN_CA: ca.pem
    SOJOURN_CERT: node.pem
    SOJOURN_KEY: node.key
  # The image's health check is for nodes.
  healthcheck: {disable: true}
  read_only: true
  cap_drop: [ALL]
  security_opt: ["no-new-privileges:true"]
  mem_limit: 512m

services:
  # Runs before the forwarder, whose client has full access until its grants are set.
  grant:
    <<: *client
    entrypoint: [/usr/bin/sojourn, access, set, --region=eu]
    # The request can fail while other nodes are still joining.
    restart: on-failure:10
    depends_on:
      eu-1: &healthy {condition: service_healthy, required: false}
      eu-2: *healthy
      eu-3: *healthy
    volumes:
      - {type: volume, source: cluster, target: /var/lib/sojourn, read_only: true, volume: {subpath: operator, nocopy: true}}

  forward:
    <<: *client
    entrypoint: [/usr/bin/sojourn, forward, --region=eu, "--metrics-listen=0.0.0.0:7082"]
    restart: on-failure
