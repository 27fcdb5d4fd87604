# Admits only requests with a live session, and passes the user's identity to the application.
# Set SOJOURN_API_KEY in Envoy's environment. See docs/guides/gateways.md.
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
                use_remote_address: true
                # The handshake passes through the same filters as any other request.
                upgrade_configs: [{upgrade_type: websocket}]
                http_filters:
                  # Remove forged identity headers on every route, including those without a session check. The
                  # pattern also covers Sojourn_User, which WSGI and CGI applications cannot tell from Sojourn-User.
                  - name: envoy.filters.http.header_mutation
                    typed_config:
                      "@type": type.googleapis.com/envoy.extensions.filters.http.header_mutation.v3.HeaderMutation
                      mutations:
                        request_mutations:
                          - remove_on_match: {key_matcher: {safe_regex: {regex: "sojourn[^a-z0-9].*"}}}
                          - remove: authorization
                  - name: envoy.filters.http.ext_authz
                    typed_config:
                      "@type": type.googleapis.com/envoy.extensions.filters.http.ext_authz.v3.ExtAuthz
                      failure_mode_allow: false
                      # The default, 403, would suggest that the session is invalid.
                      status_on_error: {code: ServiceUnavailable}
                      allowed_headers: {patterns: [{exact: cookie}]}
                      http_service:
                        server_uri: {uri: "https://sessions.example", cluster: sojourn, timeout: 6s}
                        path_prefix: /gateway/shop
                        retry_policy:
                          retry_on: connect-failure,reset
                          num_retries: 2
                          # The default base is one second. Envoy also uses the maximum as the timeout of each attempt.
                          retry_back_off: {base_interval: 0.025s, max_interval: 6s}
                        authorization_request:
                          headers_to_add:
                            - {key: sojourn-api-key, value: "%ENVIRONMENT(SOJOURN_API_KEY)%"}
                        authorization_response:
                          allowed_upstream_headers: {patterns: [{prefix: sojourn-}, {exact: authorization}]}
                  - name: envoy.filters.http.router
                    typed_config: {"@type": type.googleapis.com/envoy.extensions.filters.http.router.v3.Router}
                route_config:
                  virtual_hosts:
                    - name: site
                      domains: ["*"]
                      routes:
                        # A page that needs no session.
                        - match: {path: /login}
                          route: {cluster: application}
                          typed_per_filter_config:
                            envoy.filters.http.ext_authz:
                              "@type": type.googleapis.com/envoy.extensions.filters.http.ext_authz.v3.ExtAuthzPerRoute
                              disabled: true
                        - match: {prefix: /}
                          route: {cluster: application}
  clusters:
    - name: application
      type: STRICT_DNS
      connect_timeout: 3s
      load_assignment:
        cluster_name: application
        endpoints:
          - lb_endpoints:
              - endpoint: {address: {socket_address: {address: app-1.example, port_value: 3000}}}
    - name: sojourn
      type: STRICT_DNS
      connect_timeout: 3s
      # By default, Envoy ignores health checks once half of the nodes fail them.
      common_lb_config: {healthy_panic_threshold: {value: 0}}
      transport_socket:
        name: envoy.transport_sockets.tls
        typed_config:
          "@type": type.googleapis.com/envoy.extensions.transport_sockets.tls.v3.UpstreamTlsContext
          common_tls_context:
            tls_params: {tls_maximum_protocol_version: TLSv1_3}
            validation_context:
              trusted_ca: {filename: /etc/sojourn/tls/ca.pem}
              # Every node's certificate must include this name.
              match_typed_subject_alt_names: [{san_type: DNS, matcher: {exact: sessions.example}}]
      # Health checks go to the operations port, which has no TLS.
      transport_socket_matches:
        - name: plaintext
          match: {plaintext: true}
          transport_socket:
            name: envoy.transport_sockets.raw_buffer
            typed_config: {"@type": type.googleapis.com/envoy.extensions.transport_sockets.raw_buffer.v3.RawBuffer}
      health_checks:
        - http_health_check: {path: /readyz}
          transport_socket_match_criteria: {plaintext: true}
          interval: 1s
          # By default, Envoy checks only once per minute until the first client connects.
          no_traffic_interval: 1s
          timeout: 3s
          unhealthy_threshold: 2
          healthy_threshold: 1
      load_assignment:
        cluster_name: sojourn
        endpoints:
          - lb_endpoints:
              - endpoint:
                  address: {socket_address: {address: eu-1.example, port_value: 7301}}
                  health_check_config: {port_value: 7081}
              - endpoint:
                  address: {socket_address: {address: eu-2.example, port_value: 7301}}
                  health_check_config: {port_value: 7081}
              - endpoint:
                  address: {socket_address: {address: eu-3.example, port_value: 7301}}
                  health_check_config: {port_value: 7081}
