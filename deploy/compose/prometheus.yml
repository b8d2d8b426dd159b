global:
  scrape_interval: 5s
  evaluation_interval: 15s

rule_files: [rivermark.rules.yml]

scrape_configs:
  - job_name: rivermark
    static_configs:
      - targets: ["node-1:8379", "node-2:8379", "node-3:8379", "router:8379"]
