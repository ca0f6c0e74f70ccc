# Scrapes the operator.
endpoints:
- interval: 30s
  path: /metrics
  port: metrics
selector:
  matchLabels:
    app.kubernetes.io/name: druid
