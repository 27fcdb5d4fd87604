# Traefik's static configuration for gateway.yaml. See docs/guides/gateways.md.
global:
  checkNewVersion: false
entryPoints:
  site:
    address: 0.0.0.0:8080
  # Adds the API key to session checks, so it must never be reachable from another host.
  sojourn:
    address: 127.0.0.1:8081
providers:
  file:
    filename: /etc/traefik/gateway.yaml
