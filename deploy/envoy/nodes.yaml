# Balances gRPC (port 7000), Redis (6379) and HTTP (7301) connections across the Sojourn nodes in region eu.
# The Rust client library discovers nodes itself, and does not need a load balancer. TLS is passed through, so
# each node's certificate must also include the load balancer's host name.
static_resources:
  listeners:
    - name: sojourn
      address: {socket_address: {address: 0.0.0.0, port_value: 7000}}
      filter_chains:
        - filters:
            - name: envoy.filters.network.tcp_proxy
              typed_config:
                "@type": type.googleapis.com/envoy.extensions.filters.network.tcp_proxy.v3.TcpProxy
                stat_prefix: sojourn
                cluster: nodes
                # If a node refuses the connection, try another node.
                max_connect_attempts: 3
    - name: redis
      address: {socket_address: {address: 0.0.0.0, port_value: 6379}}
      filter_chains:
        - filters:
            # Use the TCP proxy. Envoy's Redis proxy shares upstream connections, which breaks the logout rules
            # that depend on what each connection has read.
            - name: envoy.filters.network.tcp_proxy
              typed_config:
                "@type": type.googleapis.com/envoy.extensions.filters.network.tcp_proxy.v3.TcpProxy
                stat_prefix: redis
                cluster: redis
                max_connect_attempts: 3
                # Pooled connections can be idle for hours.
                idle_timeout: 86400s
    # JSON and gRPC with an API key, gateway checks and OIDC logouts.
    - name: http
      address: {socket_address: {address: 0.0.0.0, port_value: 7301}}
      filter_chains:
        - filters:
            # Use the TCP proxy. The client packages fail over safely only if a connection leads to one node.
            - name: envoy.filters.network.tcp_proxy
              typed_config:
                "@type": type.googleapis.com/envoy.extensions.filters.network.tcp_proxy.v3.TcpProxy
                stat_prefix: http_api
                cluster: http
                # Hold the connection while the last local node is being ejected, which is asynchronous.
                max_connect_attempts: 20
                backoff_options: {base_interval: 0.05s, max_interval: 0.4s}
  clusters:
    - name: nodes
      # Re-resolve DNS names, because node addresses can change.
      type: STRICT_DNS
      connect_timeout: 3s
      # /readyz on the operations port (api.health_listen) returns 200 while the node is ready.
      health_checks:
        - http_health_check: {path: /readyz}
          interval: 1s
          # By default, Envoy checks only once per minute until the first client connects.
          no_traffic_interval: 1s
          timeout: 1s
          unhealthy_threshold: 2
          healthy_threshold: 2
      close_connections_on_host_health_failure: true
      # Disable panic mode: never route to an unready node, even if most nodes are unready.
      common_lb_config: {healthy_panic_threshold: {value: 0}}
      load_assignment:
        cluster_name: nodes
        # Use 100 times the region's node count, so that traffic stays local while any node is healthy.
        policy: {overprovisioning_factor: 300}
        endpoints:
          - lb_endpoints:
              - endpoint:
                  address: {socket_address: {address: eu-1.example, port_value: 7001}}
                  health_check_config: {port_value: 7081}
              - endpoint:
                  address: {socket_address: {address: eu-2.example, port_value: 7001}}
                  health_check_config: {port_value: 7081}
              - endpoint:
                  address: {socket_address: {address: eu-3.example, port_value: 7001}}
                  health_check_config: {port_value: 7081}
          # Fail over to another region if no local node is available.
          - priority: 1
            lb_endpoints:
              - endpoint:
                  address: {socket_address: {address: us-1.example, port_value: 7001}}
                  health_check_config: {port_value: 7081}
    # The same nodes and settings as above, with the Redis port.
    - name: redis
      type: STRICT_DNS
      connect_timeout: 3s
      health_checks:
        - http_health_check: {path: /readyz}
          interval: 1s
          no_traffic_interval: 1s
          timeout: 1s
          unhealthy_threshold: 2
          healthy_threshold: 2
      close_connections_on_host_health_failure: true
      common_lb_config: {healthy_panic_threshold: {value: 0}}
      load_assignment:
        cluster_name: redis
        policy: {overprovisioning_factor: 300}
        endpoints:
          - lb_endpoints:
              - endpoint:
                  address: {socket_address: {address: eu-1.example, port_value: 6379}}
                  health_check_config: {port_value: 7081}
              - endpoint:
                  address: {socket_address: {address: eu-2.example, port_value: 6379}}
                  health_check_config: {port_value: 7081}
              - endpoint:
                  address: {socket_address: {address: eu-3.example, port_value: 6379}}
                  health_check_config: {port_value: 7081}
          - priority: 1
            lb_endpoints:
              - endpoint:
                  address: {socket_address: {address: us-1.example, port_value: 6379}}
                  health_check_config: {port_value: 7081}
    # The same nodes and settings as above, with the HTTP port.
    - name: http
      type: STRICT_DNS
      connect_timeout: 3s
      health_checks:
        - http_health_check: {path: /readyz}
          interval: 1s
          no_traffic_interval: 1s
          timeout: 1s
          unhealthy_threshold: 2
          healthy_threshold: 2
      close_connections_on_host_health_failure: true
      common_lb_config: {healthy_panic_threshold: {value: 0}}
      # Eject a node after one failed connection, which Envoy counts as a 5xx, until it passes a health check. The client
      # packages would use up their retries before health checks alone had moved them to another region.
      outlier_detection: {consecutive_5xx: 1, max_ejection_percent: 100}
      load_assignment:
        cluster_name: http
        policy: {overprovisioning_factor: 300}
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
          - priority: 1
            lb_endpoints:
              - endpoint:
                  address: {socket_address: {address: us-1.example, port_value: 7301}}
                  health_check_config: {port_value: 7081}
