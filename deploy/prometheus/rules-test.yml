# promtool test rules deploy/prometheus/rules-test.yml
rule_files: [rules.yml]
evaluation_interval: 1m
tests:
  - interval: 1m
    input_series:
      - {series: 'up{job="sojourn", instance="eu-1"}', values: '1 1 0x10'}
      - {series: 'sojourn_ready{instance="eu-2"}', values: '0x10'}
      - {series: 'sojourn_disk_writable{instance="eu-2"}', values: '0x10'}
      - {series: 'sojourn_disk_free_bytes{instance="eu-1"}', values: '4000000000x20'}
      - {series: 'sojourn_disk_bytes{instance="eu-1"}', values: '5000000000x20'}
      - {series: 'sojourn_disk_free_bytes{instance="eu-2"}', values: '1000000000x20'}
      - {series: 'sojourn_disk_bytes{instance="eu-2"}', values: '1000000x20'}
      - {series: 'sojourn_disk_free_bytes{instance="eu-3"}', values: '5000000000x20'}
      - {series: 'sojourn_disk_bytes{instance="eu-3"}', values: '4000000000x20'}
      - {series: 'sojourn_revocations_age_seconds{instance="eu-1", region="us"}', values: '1 40 1000000x8'}
      - {series: 'sojourn_revocations_age_seconds{instance="eu-1", region="ap"}', values: '1x10'}
      - {series: 'sojourn_peer_lag_seconds{instance="eu-1", peer="us-1"}', values: '60x10'}
      - {series: 'sojourn_peer_lag_seconds{instance="eu-2", peer="us-1"}', values: '1x10'}
      - {series: 'sojourn_clock_offset_seconds{instance="eu-1"}', values: '-0.4x10'}
      - {series: 'sojourn_call_errors_total{instance="eu-1", reason="OVERLOADED"}', values: '0+600x10'}
      - {series: 'sojourn_write_restriction{instance="eu-1", resource="memory"}', values: '1x10'}
    alert_rule_test:
      - {eval_time: 3m, alertname: SojournNodeDown, exp_alerts: []}
    promql_expr_test:
      - expr: count by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 8m
        exp_samples:
          - {labels: '{alertname="SojournClockOff"}', value: 1}
          - {labels: '{alertname="SojournDiskRefusesWrites"}', value: 1}
          - {labels: '{alertname="SojournNodeDown"}', value: 1}
          - {labels: '{alertname="SojournNodeNotReady"}', value: 1}
          - {labels: '{alertname="SojournOverloaded"}', value: 1}
          - {labels: '{alertname="SojournReplicationLags"}', value: 1}
          - {labels: '{alertname="SojournRevocationsStale"}', value: 1}
          - {labels: '{alertname="SojournWritesRestricted"}', value: 1}
      - expr: count by (instance) (ALERTS{alertname="SojournDiskFills", alertstate="firing"})
        eval_time: 15m
        exp_samples: [{labels: '{instance="eu-1"}', value: 1}, {labels: '{instance="eu-2"}', value: 1}]
  - interval: 4m
    input_series:
      # Only a partial backup succeeds until hour 28. The full backup at that time is the last, and eu-2 misses it.
      - {series: 'sojourn_last_backup_timestamp_seconds{instance="eu-1", scope="full"}', values: '0x419 100800x420'}
      - {series: 'sojourn_last_backup_timestamp_seconds{instance="eu-2", scope="full"}', values: '0x840'}
      - {series: 'sojourn_last_backup_timestamp_seconds{instance="eu-1", scope="partial"}', values: '0+240x840'}
    promql_expr_test:
      - expr: count(ALERTS{alertname="SojournBackupTooOld", alertstate="firing"})
        eval_time: 25h
        exp_samples: []
      - expr: count(ALERTS{alertname="SojournBackupTooOld", alertstate="firing"})
        eval_time: 27h
        exp_samples: [{labels: '{}', value: 1}]
      - expr: count(ALERTS{alertname="SojournBackupTooOld", alertstate="firing"})
        eval_time: 29h
        exp_samples: []
      - expr: count(ALERTS{alertname="SojournBackupTooOld", alertstate="firing"})
        eval_time: 53h
        exp_samples: []
      - expr: count(ALERTS{alertname="SojournBackupTooOld", alertstate="firing"})
        eval_time: 55h
        exp_samples: [{labels: '{}', value: 1}]
  - interval: 5m
    input_series:
      # The replicas converge briefly, and then differ for an hour.
      - {series: 'sojourn_differing_partitions{instance="eu-1"}', values: '3x5 0 2x12'}
    promql_expr_test:
      - expr: count(ALERTS{alertname="SojournReplicasDiffer", alertstate="firing"}) or vector(0)
        eval_time: 55m
        exp_samples: [{labels: '{}', value: 0}]
      - expr: count(ALERTS{alertname="SojournReplicasDiffer", alertstate="firing"})
        eval_time: 65m
        exp_samples: [{labels: '{}', value: 1}]
  - interval: 1m
    input_series:
      # Two scrapes fail.
      - {series: 'sojourn_differing_partitions{instance="eu-1"}', values: '3x18 stale _ 3x20'}
    promql_expr_test:
      - expr: count(ALERTS{alertname="SojournReplicasDiffer", alertstate="firing"})
        eval_time: 35m
        exp_samples: [{labels: '{}', value: 1}]
  - interval: 5m
    input_series:
      # The certificates expire 13 days and 21 days after the test starts.
      - {series: 'sojourn_certificate_expiry_timestamp_seconds{instance="eu-1"}', values: '1123200x40'}
      - {series: 'sojourn_certificate_expiry_timestamp_seconds{instance="eu-2"}', values: '1814400x40'}
    promql_expr_test:
      - expr: ALERTS{alertname="SojournCertificateExpires", alertstate="firing"}
        eval_time: 3h
        exp_samples:
          - labels: 'ALERTS{alertname="SojournCertificateExpires", alertstate="firing", instance="eu-1", severity="ticket"}'
            value: 1
  - interval: 5m
    input_series:
      # Certificates for 72 hours, with all of them or 20 hours left when the test starts.
      - {series: 'sojourn_certificate_expiry_timestamp_seconds{instance="eu-1"}', values: '259200x40'}
      - {series: 'sojourn_certificate_lifetime_seconds{instance="eu-1"}', values: '259200x40'}
      - {series: 'sojourn_certificate_expiry_timestamp_seconds{instance="eu-2"}', values: '72000x40'}
      - {series: 'sojourn_certificate_lifetime_seconds{instance="eu-2"}', values: '259200x40'}
      - {series: 'sojourn_port_certificate_expiry_timestamp_seconds{instance="eu-1", port="http"}', values: '72000x40'}
      - {series: 'sojourn_port_certificate_lifetime_seconds{instance="eu-1", port="http"}', values: '259200x40'}
      - {series: 'sojourn_port_certificate_expiry_timestamp_seconds{instance="eu-2", port="http"}', values: '259200x40'}
      - {series: 'sojourn_port_certificate_lifetime_seconds{instance="eu-2", port="http"}', values: '259200x40'}
      - {series: 'sojourn_audit_log_failing{instance="eu-1"}', values: '0x40'}
      - {series: 'sojourn_audit_log_failing{instance="eu-2"}', values: '1x40'}
    promql_expr_test:
      - expr: ALERTS{alertstate="firing"}
        eval_time: 3h
        exp_samples:
          - labels: 'ALERTS{alertname="SojournCertificateExpires", alertstate="firing", instance="eu-2", severity="ticket"}'
            value: 1
          - labels: 'ALERTS{alertname="SojournCertificateExpires", alertstate="firing", instance="eu-1", port="http", severity="ticket"}'
            value: 1
          - labels: 'ALERTS{alertname="SojournAuditLogFails", alertstate="firing", instance="eu-2", severity="page"}'
            value: 1
  - interval: 5m
    input_series:
      # Two sessions expire per second for a day, and then ten per second.
      - {series: 'sojourn_expired_sessions_total{timeout="idle"}', values: '0+600x288 172800+3000x12'}
    promql_expr_test:
      - expr: count(ALERTS{alertname="SojournSessionsExpireFast", alertstate="firing"}) or vector(0)
        eval_time: 23h
        exp_samples: [{labels: '{}', value: 0}]
      - expr: count(ALERTS{alertname="SojournSessionsExpireFast", alertstate="firing"})
        eval_time: 1490m
        exp_samples: [{labels: '{}', value: 1}]
  - interval: 1m
    input_series:
      # us-1 has missed a change, and eu-3 differs only during a rolling restart.
      - {series: 'sojourn_setting_differs{instance="eu-1", peer="us-1", setting="tls.crl_file"}', values: '1x20'}
      - {series: 'sojourn_setting_differs{instance="eu-2", peer="us-1", setting="tls.crl_file"}', values: '1x20'}
      - {series: 'sojourn_setting_differs{instance="eu-1", peer="eu-3", setting="redis.prefix"}', values: '_x10 1x10'}
      - {series: 'sojourn_reload_failed{instance="eu-1", setting="access.grants_file"}', values: '1x20'}
      - {series: 'sojourn_reload_failed{instance="eu-2", setting="tls"}', values: '1x17 stale'}
    promql_expr_test:
      - expr: count by (alertname, instance, peer, setting) (ALERTS{alertstate="firing", setting!=""})
        eval_time: 20m
        exp_samples:
          - {labels: '{alertname="SojournSettingsDiffer", peer="us-1", setting="tls.crl_file"}', value: 1}
          - {labels: '{alertname="SojournReloadFailed", instance="eu-1", setting="access.grants_file"}', value: 1}
  - interval: 30s
    input_series:
      # eu-3 is evicted repeatedly, us-3 only briefly, and ap-3 was shut down.
      - {series: 'sojourn_peer_excluded{instance="eu-1", peer="eu-3", region="eu", fault="slow"}', values: '1 1 stale 1 1 1 stale 1 1'}
      - {series: 'sojourn_peer_excluded{instance="eu-2", peer="eu-3", region="eu", fault="slow"}', values: '1 1 stale 1 1 1 stale 1 1'}
      - {series: 'sojourn_peer_excluded{instance="us-1", peer="us-3", region="us", fault="disk"}', values: '1 1 stale'}
      - {series: 'sojourn_peer_excluded{instance="ap-1", peer="ap-3", region="ap", fault="stopped"}', values: '1x8'}
      - {series: 'sojourn_region_majority{instance="eu-1"}', values: '1x8'}
      - {series: 'sojourn_region_majority{instance="eu-3"}', values: '0x8'}
    alert_rule_test:
      - eval_time: 4m
        alertname: SojournNodeExcluded
        exp_alerts:
          - exp_labels: {peer: eu-3, region: eu, fault: slow, severity: page}
            exp_annotations:
              summary: Region eu has excluded node eu-3 (slow)
              remedy: Run `sojourn doctor`, and repair the fault. The node then returns automatically.
              runbook_url: docs/operate/alerts.md#sojournnodeexcluded
    promql_expr_test:
      - expr: count by (instance) (ALERTS{alertname="SojournRegionHasNoMajority", alertstate="firing"})
        eval_time: 2m
        exp_samples: [{labels: '{instance="eu-3"}', value: 1}]
  - interval: 1m
    input_series:
      - {series: 'sojourn_oidc_provider_healthy{instance="eu-1", provider="broken"}', values: '0x10'}
      - {series: 'sojourn_oidc_provider_healthy{instance="eu-1", provider="restarting"}', values: '1x7 0 0 0'}
      - {series: 'sojourn_oidc_logouts_total{instance="eu-1", provider="lost", outcome="failed"}', values: '0 0 1x8'}
      - {series: 'sojourn_oidc_logouts_total{instance="eu-1", provider="forged", outcome="rejected"}', values: '0+9x10'}
    promql_expr_test:
      - expr: count by (provider) (ALERTS{alertname="SojournOidcLogoutsFail", alertstate="firing"})
        eval_time: 10m
        exp_samples: [{labels: '{provider="broken"}', value: 1}, {labels: '{provider="lost"}', value: 1}]
  - interval: 1m
    input_series:
      - {series: 'up{job="sojourn-forward", instance="stopped"}', values: '0x5'}
      - {series: 'up{job="sojourn-forward", instance="restarted"}', values: '1x3 0 0'}
      - {series: 'sojourn_forward_destination_up{job="sojourn-forward", instance="rejected"}', values: '0x5'}
      - {series: 'up{job="sojourn-forward", instance="crashing"}', values: '0 1 0 1 0 1'}
      - {series: 'sojourn_forward_destination_up{job="sojourn-forward", instance="crashing"}', values: '_ 0 stale 0 stale 0'}
      - {series: 'sojourn_forward_lag_seconds{job="sojourn-forward", instance="behind"}', values: '0+60x5'}
      - {series: 'sojourn_forward_retention_remaining_seconds{job="sojourn-forward", instance="behind"}', values: '420-60x5'}
      - {series: 'sojourn_forward_lag_seconds{job="sojourn-forward", instance="short-log"}', values: '1x5'}
      - {series: 'sojourn_forward_retention_remaining_seconds{job="sojourn-forward", instance="short-log"}', values: '60x5'}
    promql_expr_test:
      - expr: count by (instance) (ALERTS{alertname="SojournForwarderFailing", alertstate="firing"})
        eval_time: 5m
        exp_samples:
          - {labels: '{instance="behind"}', value: 1}
          - {labels: '{instance="crashing"}', value: 1}
          - {labels: '{instance="rejected"}', value: 1}
          - {labels: '{instance="stopped"}', value: 1}
      - expr: count by (instance) (ALERTS{alertname="SojournForwarderNearsLogEnd", alertstate="firing"})
        eval_time: 3m
        exp_samples: []
      - expr: count by (instance) (ALERTS{alertname="SojournForwarderNearsLogEnd", alertstate="firing"})
        eval_time: 5m
        exp_samples:
          - {labels: '{instance="behind"}', value: 1}
      - expr: count by (instance) (ALERTS{alertname="SojournNodeDown", alertstate="firing"})
        eval_time: 5m
        exp_samples: []
  - interval: 1m
    input_series:
      - {series: 'sojourn_forward_gaps_total{job="sojourn-forward", instance="running"}', values: '0x40 1x40'}
      - {series: 'sojourn_forward_gaps_total{job="sojourn-forward", instance="new"}', values: '_x40 1x40'}
      - {series: 'sojourn_forward_gaps_total{job="sojourn-forward", instance="same-count"}', values: '1x35 stale _x4 1x40'}
      - {series: 'up{job="sojourn-forward", instance="same-count"}', values: '1x35 0x4 1x40'}
      - {series: 'sojourn_forward_gaps_total{job="sojourn-forward", instance="long-ago"}', values: '1x80'}
      - {series: 'sojourn_forward_gaps_total{job="sojourn-forward", instance="resumed"}', values: '1x35 stale _x4 0x40'}
      - {series: 'up{job="sojourn-forward", instance="resumed"}', values: '1x35 0x4 1x40'}
    promql_expr_test:
      - expr: count by (instance) (ALERTS{alertname="SojournForwarderMissedEvents", alertstate="firing"})
        eval_time: 45m
        exp_samples:
          - {labels: '{instance="new"}', value: 1}
          - {labels: '{instance="running"}', value: 1}
          - {labels: '{instance="same-count"}', value: 1}
      - expr: count by (instance) (ALERTS{alertname="SojournForwarderMissedEvents", alertstate="firing"})
        eval_time: 80m
        exp_samples: []
  - interval: 1m
    input_series:
      - {series: 'sojourn_redis_unsupported_commands_total{instance="eu-1", command="rpush"}', values: '1+5x80'}
      - {series: 'sojourn_redis_unsupported_commands_total{instance="eu-2", command="rpush"}', values: '1+5x80'}
      - {series: 'sojourn_redis_unsupported_commands_total{instance="eu-1", command="scan"}', values: '_x40 1x40'}
      - {series: 'sojourn_redis_unsupported_commands_total{instance="eu-1", command="xadd"}', values: '7x80'}
    promql_expr_test:
      - expr: count by (command) (ALERTS{alertname="SojournRedisCommandsUnsupported", alertstate="firing"})
        eval_time: 45m
        exp_samples:
          - {labels: '{command="rpush"}', value: 1}
          - {labels: '{command="scan"}', value: 1}
      - expr: count by (command) (ALERTS{alertname="SojournRedisCommandsUnsupported", alertstate="firing"})
        eval_time: 80m
        exp_samples:
          - {labels: '{command="rpush"}', value: 1}
