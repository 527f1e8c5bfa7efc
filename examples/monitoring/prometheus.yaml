# Scrapes a pipeline that runs on this machine:
#
#   weir up examples/demo/weir.yaml --http 127.0.0.1:8080
#   prometheus --config.file examples/monitoring/prometheus.yaml
#
# In a cluster, list the --http address of each node, and leave params out. Import dashboard.json into Grafana.
global: {scrape_interval: 5s}
rule_files: [alerts.yaml]
scrape_configs:
  - job_name: weir
    params: {nodes: [all]}
    static_configs:
      - targets: ['127.0.0.1:8080']
