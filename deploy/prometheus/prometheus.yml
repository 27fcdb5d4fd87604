# Scrapes each node's operations port (`api.health_listen`). Replace the targets with your nodes.
global:
  scrape_interval: 15s
  evaluation_interval: 15s
rule_files: [rules.yml]
scrape_configs:
  - job_name: sojourn
    static_configs:
      - targets:
          - eu-1.example:7081
          - eu-2.example:7081
          - eu-3.example:7081
          - us-1.example:7081
          - us-2.example:7081
          - us-3.example:7081
          - ap-1.example:7081
          - ap-2.example:7081
          - ap-3.example:7081
    relabel_configs:
      # Shorten the instance label to the node name (eu-1), which alerts and dashboards display.
      - {source_labels: [__address__], regex: '([^.]+)\..*', target_label: instance}
  - job_name: sojourn-forward
    # An optional file with each forwarder's `--metrics-listen` address: [{targets: ["logouts.example:7082"]}]
    file_sd_configs:
      - files: [forwarders.yml]
