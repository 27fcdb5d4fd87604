# Admits only requests with a live session, and passes the user's identity to the application.
# Set SOJOURN_API_KEY in Traefik's environment. See docs/guides/gateways.md.
#
# Every router must list its entry points. Otherwise, Traefik attaches it to all of them.
http:
  routers:
    site:
      entryPoints: [site]
      rule: PathPrefix(`/`)
      middlewares: [session]
      service: application
    # A page that needs no session.
    login:
      entryPoints: [site]
      rule: Path(`/login`)
      priority: 100
      middlewares: [anonymous]
      service: application
    # ForwardAuth takes only one address, so it calls this router, which balances over the nodes. The API key is
    # added here, and is therefore never part of the browser's request.
    sojourn:
      entryPoints: [sojourn]
      rule: PathPrefix(`/gateway/`)
      # Never add the `retry` middleware here. In Traefik 3.7.1, it can turn a 401 into a 200, which admits the request.
      middlewares: [api-key]
      service: sojourn

  middlewares:
    session:
      forwardAuth:
        address: http://127.0.0.1:8081/gateway/shop
        trustForwardHeader: false
        maxResponseBodySize: 4096
        authRequestHeaders: [Cookie]
        # Traefik removes the browser's matching headers, and then copies the node's. The pattern also covers
        # Sojourn_User, which WSGI and CGI applications cannot tell from Sojourn-User.
        authResponseHeadersRegex: (?i)^(sojourn[^a-z0-9]|authorization$)
    # An empty value removes the header.
    anonymous:
      headers:
        customRequestHeaders:
          Sojourn-User: ""
          Sojourn-Level: ""
          Sojourn-Roles: ""
          Sojourn-Session: ""
          Sojourn-Claims: ""
          Sojourn_User: ""
          Sojourn_Level: ""
          Sojourn_Roles: ""
          Sojourn_Session: ""
          Sojourn_Claims: ""
          Authorization: ""
    api-key:
      headers:
        customRequestHeaders:
          Sojourn-Api-Key: '{{ env "SOJOURN_API_KEY" }}'

  services:
    application:
      loadBalancer:
        servers:
          - url: http://app-1.example:3000
    sojourn:
      loadBalancer:
        serversTransport: sojourn
        healthCheck: {scheme: http, port: 7081, path: /readyz, interval: 1s, timeout: 3s}
        servers:
          - url: https://eu-1.example:7301
          - url: https://eu-2.example:7301
          - url: https://eu-3.example:7301

  serversTransports:
    sojourn:
      rootCAs: [/etc/sojourn/tls/ca.pem]
      # Every node's certificate must include this name.
      serverName: sessions.example
      forwardingTimeouts: {dialTimeout: 1s, responseHeaderTimeout: 6s}
