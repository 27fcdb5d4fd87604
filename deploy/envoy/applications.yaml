# Balances browser traffic across the application servers in region eu. Sticky sessions are not required,
# because every application server can read every session.
static_resources:
  listeners:
    - name: site
      address: {socket_address: {address: 0.0.0.0, port_value: 8080}}
      filter_chains:
        - filters:
            - name: envoy.filters.network.http_connection_manager
              typed_config:
                "@type": type.googleapis.com/envoy.extensions.filters.network.http_connection_manager.v3.HttpConnectionManager
                stat_prefix: site
                # Pass the browser's address to the application in X-Forwarded-For.
                use_remote_address: true
                http_filters:
                  # Optional sticky routing, for pages that each application server caches locally. The cookie reveals the
                  # server's address. A hash ring does not, but it also moves other servers' browsers when one server fails.
                  - name: envoy.filters.http.stateful_session
                    typed_config:
                      "@type": type.googleapis.com/envoy.extensions.filters.http.stateful_session.v3.StatefulSession
                      session_state:
                        name: envoy.http.stateful_session.cookie
                        typed_config:
                          "@type": type.googleapis.com/envoy.extensions.http.stateful_session.cookie.v3.CookieBasedSessionState
                          cookie:
                            name: affinity
                            path: /reports/
                            attributes:
                              - {name: Secure}
                              - {name: SameSite, value: Lax}
                  - name: envoy.filters.http.router
                    typed_config: {"@type": type.googleapis.com/envoy.extensions.filters.http.router.v3.Router}
                route_config:
                  virtual_hosts:
                    - name: site
                      domains: ["*"]
                      # If the connection fails, immediately retry the request on another server.
                      retry_policy:
                        retry_on: connect-failure
                        num_retries: 2
                        host_selection_retry_max_attempts: 20
                        retry_host_predicate:
                          - name: envoy.retry_host_predicates.previous_hosts
                            typed_config: {"@type": type.googleapis.com/envoy.extensions.retry.host.previous_hosts.v3.PreviousHostsPredicate}
                      routes:
                        - match: {prefix: /}
                          route: {cluster: applications}
  clusters:
    - name: applications
      # Re-resolve DNS names, because server addresses can change.
      type: STRICT_DNS
      connect_timeout: 3s
      # Use any path that returns 200 while the application is healthy.
      health_checks:
        - http_health_check: {path: /health}
          interval: 1s
          # By default, Envoy checks only once per minute until the first client connects.
          no_traffic_interval: 1s
          timeout: 1s
          unhealthy_threshold: 2
          healthy_threshold: 2
      load_assignment:
        cluster_name: applications
        endpoints:
          - lb_endpoints:
              - endpoint: {address: {socket_address: {address: app-1.example, port_value: 3000}}}
              - endpoint: {address: {socket_address: {address: app-2.example, port_value: 3000}}}
              - endpoint: {address: {socket_address: {address: app-3.example, port_value: 3000}}}
