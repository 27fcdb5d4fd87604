# Alerting rules for a Sojourn cluster. They expect the scrape jobs to be named `sojourn` and `sojourn-forward`.
# docs/operate/alerts.md has a runbook for each alert. To link to your own runbooks instead, run:
#   sed -i 's|docs/operate/alerts.md|https://wiki.example/sojourn/alerts|' rules.yml
groups:
  - name: sojourn
    rules:
      - alert: SojournNodeDown
        expr: up{job="sojourn"} == 0
        for: 2m
        labels: {severity: page}
        annotations:
          summary: Node {{ $labels.instance }} is down or unreachable
          remedy: Restart the node, or replace it if its disk is lost. Other replicas serve its sessions meanwhile.
          runbook_url: docs/operate/alerts.md#sojournnodedown
      - alert: SojournNodeNotReady
        expr: sojourn_ready == 0
        for: 5m
        labels: {severity: page}
        annotations:
          summary: Node {{ $labels.instance }} is running but not ready to serve requests
          remedy: Run `sojourn doctor` to find the cause.
          runbook_url: docs/operate/alerts.md#sojournnodenotready
      - alert: SojournNodeExcluded
        # The window keeps the alert active for a node that is evicted and admitted repeatedly.
        expr: max by (peer, region, fault) (max_over_time(sojourn_peer_excluded{fault!~"stopped|recovering"}[1m])) == 1
        for: 3m
        labels: {severity: page}
        annotations:
          summary: Region {{ $labels.region }} has excluded node {{ $labels.peer }} ({{ $labels.fault }})
          remedy: Run `sojourn doctor`, and repair the fault. The node then returns automatically.
          runbook_url: docs/operate/alerts.md#sojournnodeexcluded
      - alert: SojournRegionHasNoMajority
        expr: sojourn_region_majority == 0
        for: 1m
        labels: {severity: page}
        annotations:
          summary: Node {{ $labels.instance }} cannot reach a majority of its region
          remedy: Restore the other nodes or the network. If they stay down, run `sojourn node serve-alone`.
          runbook_url: docs/operate/alerts.md#sojournregionhasnomajority
      - alert: SojournDiskRefusesWrites
        expr: sojourn_disk_writable == 0
        for: 1m
        labels: {severity: page}
        annotations:
          summary: Node {{ $labels.instance }} cannot write to its disk
          remedy: Free up disk space or repair the disk. The node restarts itself when the disk recovers.
          runbook_url: docs/operate/alerts.md#sojourndiskrefuseswrites
      - alert: SojournDiskFills
        # A repair copies the data before it frees space, so keep as much free as the node uses (1 GiB minimum).
        expr: sojourn_disk_free_bytes < clamp_min(sojourn_disk_bytes, 2 ^ 30)
        for: 10m
        labels: {severity: ticket}
        annotations:
          summary: Node {{ $labels.instance }} has only {{ $value | humanize1024 }}B of free disk space
          remedy: Free up disk space or move the node to a larger disk before writes start to fail.
          runbook_url: docs/operate/alerts.md#sojourndiskfills
      - alert: SojournWritesRestricted
        # The restriction ends briefly whenever sessions expire.
        expr: max by (resource) (max_over_time(sojourn_write_restriction[1m])) > 0
        for: 2m
        labels: {severity: page}
        annotations:
          summary: New sessions are being rejected for lack of {{ $labels.resource }}
          remedy: Run `sojourn doctor`, which names the region. Add disk space or memory, or repair its storage.
          runbook_url: docs/operate/alerts.md#sojournwritesrestricted
      - alert: SojournRevocationsStale
        expr: max by (region) (sojourn_revocations_age_seconds) > 30
        for: 1m
        labels: {severity: page}
        annotations:
          summary: Revocation lag for region {{ $labels.region }} is {{ $value | humanizeDuration }}
          remedy: >-
            Check for a node that is down, and then for a network partition between regions.
            Sessions that were logged out in this region may still be accepted elsewhere.
          runbook_url: docs/operate/alerts.md#sojournrevocationsstale
      - alert: SojournReplicationLags
        # A severely congested connection eventually drops, so this alert also covers disconnected peers.
        expr: max by (peer) (sojourn_peer_lag_seconds) > 30
        for: 5m
        labels: {severity: ticket}
        annotations:
          summary: Replication lag to node {{ $labels.peer }} is {{ $value | humanizeDuration }}
          remedy: Check the node's disk and CPU, and the network bandwidth between it and its peers.
          runbook_url: docs/operate/alerts.md#sojournreplicationlags
      - alert: SojournReplicasDiffer
        # A failed scrape must not restart the 30 minutes.
        expr: last_over_time(sojourn_differing_partitions[5m]) > 0
        for: 30m
        labels: {severity: ticket}
        annotations:
          summary: Node {{ $labels.instance }} differs from other replicas in {{ $value }} partitions
          remedy: Run `sojourn status --digests` to list the affected partitions and nodes.
          runbook_url: docs/operate/alerts.md#sojournreplicasdiffer
      - alert: SojournClockOff
        expr: abs(sojourn_clock_offset_seconds) > 0.25
        for: 5m
        labels: {severity: ticket}
        annotations:
          summary: The clock on node {{ $labels.instance }} is off by {{ $value | humanizeDuration }}
          remedy: Check time synchronization (NTP). By default, a node stops serving at 500 ms of clock skew.
          runbook_url: docs/operate/alerts.md#sojournclockoff
      - alert: SojournCertificateExpires
        # In the last quarter of the lifetime, and at most 14 days ahead. Older releases do not report the lifetime.
        expr: >-
          sojourn_certificate_expiry_timestamp_seconds - time() < 14 * 86400
          unless sojourn_certificate_expiry_timestamp_seconds - time() >= sojourn_certificate_lifetime_seconds / 4
          or sojourn_port_certificate_expiry_timestamp_seconds - time()
          < clamp_max(sojourn_port_certificate_lifetime_seconds / 4, 14 * 86400)
        for: 10m
        labels: {severity: ticket}
        annotations:
          summary: The {{ with $labels.port }}{{ . }} port{{ else }}TLS{{ end }} certificate of node {{ $labels.instance }} expires in {{ $value | humanizeDuration }}
          remedy: Issue a new certificate and install it on the node.
          runbook_url: docs/operate/alerts.md#sojourncertificateexpires
      - alert: SojournAuditLogFails
        expr: sojourn_audit_log_failing == 1 or increase(sojourn_audit_lines_lost_total[5m]) > 0
        for: 1m
        labels: {severity: page}
        annotations:
          summary: Node {{ $labels.instance }} cannot write its audit log
          remedy: Run `sojourn doctor` to see the error. Free space or repair the disk, and do not restart the node.
          runbook_url: docs/operate/alerts.md#sojournauditlogfails
      - alert: SojournSettingsDiffer
        # Nodes compare their settings across regions, so this also works with one Prometheus per region.
        expr: max by (peer, setting) (sojourn_setting_differs) == 1
        for: 15m
        labels: {severity: ticket}
        annotations:
          summary: Node {{ $labels.peer }} differs from other nodes in {{ $labels.setting }}
          remedy: Run `sojourn doctor` to see which nodes agree, and finish rolling out the change.
          runbook_url: docs/operate/alerts.md#sojournsettingsdiffer
      - alert: SojournReloadFailed
        expr: sojourn_reload_failed == 1
        for: 2m
        labels: {severity: page}
        annotations:
          summary: Node {{ $labels.instance }} cannot reload {{ $labels.setting }}
          remedy: Run `sojourn doctor` to see the error. Correct the file before the node restarts.
          runbook_url: docs/operate/alerts.md#sojournreloadfailed
      - alert: SojournOverloaded
        expr: sum by (instance) (rate(sojourn_call_errors_total{reason="OVERLOADED"}[5m])) > 1
        for: 2m
        labels: {severity: page}
        annotations:
          summary: Node {{ $labels.instance }} is overloaded and is rejecting requests
          remedy: Add a node to the region, or rate-limit the client that causes the load.
          runbook_url: docs/operate/alerts.md#sojournoverloaded
      - alert: SojournOidcLogoutsFail
        # Ignores the outcome "rejected", which anyone can cause.
        expr: >-
          sum by (instance, provider) (sojourn_oidc_provider_healthy) == 0
          or sum by (instance, provider) (increase(sojourn_oidc_logouts_total{outcome="failed"}[15m])) > 0
        for: 5m
        labels: {severity: page}
        annotations:
          summary: Node {{ $labels.instance }} may be losing logouts from OIDC provider {{ $labels.provider }}
          remedy: Run `sojourn doctor`, and search the node's log for the provider's name.
          runbook_url: docs/operate/alerts.md#sojournoidclogoutsfail
      - alert: SojournBackupTooOld
        # Suits daily backups. The metric is 0 until the first one, for which a new cluster also gets 26 hours.
        expr: >-
          time() - (max(sojourn_last_backup_timestamp_seconds{scope="full"}) > 0) > 26 * 3600
          or max(sojourn_last_backup_timestamp_seconds{scope="full"}) == 0
          and count(sojourn_last_backup_timestamp_seconds offset 26h)
        for: 10m
        labels: {severity: ticket}
        annotations:
          summary: The cluster has no full backup from the last 26 hours
          remedy: Read the output of the scheduled `sojourn backup`, fix the cause, and run it again.
          runbook_url: docs/operate/alerts.md#sojournbackuptooold
      - alert: SojournSessionsExpireFast
        # Compares the current rate of idle timeouts with the rate at the same time yesterday.
        expr: >-
          sum(rate(sojourn_expired_sessions_total{timeout="idle"}[10m])) > 1
          and sum(rate(sojourn_expired_sessions_total{timeout="idle"}[10m]))
          > 3 * sum(rate(sojourn_expired_sessions_total{timeout="idle"}[10m] offset 1d))
        for: 10m
        labels: {severity: ticket}
        annotations:
          summary: Idle sessions are expiring more than three times as fast as at this time yesterday
          remedy: Check for an application that has stopped touching its sessions, or a shortened idle timeout.
          runbook_url: docs/operate/alerts.md#sojournsessionsexpirefast
      - alert: SojournRedisCommandsUnsupported
        # A command's series appears with its first call, which `increase` does not see.
        expr: >-
          sum by (command) (increase(sojourn_redis_unsupported_commands_total[30m]) > 0
          or (sojourn_redis_unsupported_commands_total unless sojourn_redis_unsupported_commands_total offset 30m))
        labels: {severity: ticket}
        annotations:
          summary: The Redis port rejects the command {{ $labels.command }}, so an application may be losing jobs or serving a stale cache
          remedy: Run `sojourn doctor`. Move the library back to Redis, or enable key listing for a cache's prefix.
          runbook_url: docs/operate/alerts.md#sojournrediscommandsunsupported
      - alert: SojournForwarderFailing
        # A forwarder that restarts while its destination is down alternates between these conditions.
        expr: >-
          min by (job, instance) (up{job="sojourn-forward"} == 0 or sojourn_forward_destination_up == 0
          or sojourn_forward_lag_seconds > 60)
        for: 2m
        labels: {severity: page}
        annotations:
          summary: Forwarder {{ $labels.instance }} is down, cannot deliver events, or is more than a minute behind
          remedy: Read the forwarder's log, and repair the cause before the nodes discard its unread events.
          runbook_url: docs/operate/alerts.md#sojournforwarderfailing
      - alert: SojournForwarderNearsLogEnd
        # The lag exceeds half of the log's retention, which can be minutes or days.
        expr: sojourn_forward_retention_remaining_seconds < sojourn_forward_lag_seconds
        for: 1m
        labels: {severity: page}
        annotations:
          summary: The nodes will discard unread events of forwarder {{ $labels.instance }} in {{ $value | humanizeDuration }}
          remedy: Restore or speed up the destination, or increase the nodes' log retention.
          runbook_url: docs/operate/alerts.md#sojournforwardernearslogend
      - alert: SojournForwarderMissedEvents
        # Most gaps are found at startup, before the first scrape, so the counter is never seen to increase.
        expr: >-
          increase(sojourn_forward_gaps_total[30m]) > 0
          or (sojourn_forward_gaps_total > 0 unless sojourn_forward_gaps_total offset 30m)
          or (sojourn_forward_gaps_total > 0 and on (job, instance) min_over_time(up[30m]) == 0)
        labels: {severity: ticket}
        annotations:
          summary: Forwarder {{ $labels.instance }} has reported a gap in its events
          remedy: Have the webhook or Kafka consumers check their sessions again. PostgreSQL resynchronizes automatically.
          runbook_url: docs/operate/alerts.md#sojournforwardermissedevents
