rule_files: [rules.yaml]
evaluation_interval: 1m
tests:
- name: fires when one of two replicas keeps failing
  interval: 1m
  input_series:
  - series: 'etcddruid_webhook_requests_total{decision="failed",code="500",namespace="druid-system",pod="druid-1"}'
    values: '0+1x30'
  - series: 'etcddruid_webhook_requests_total{decision="allowed",code="200",namespace="druid-system",pod="druid-2"}'
    values: '0+60x30'
  alert_rule_test:
  - eval_time: 9m
    alertname: DruidWebhookFailing
    exp_alerts: []
  - eval_time: 13m
    alertname: DruidWebhookFailing
    exp_alerts:
    - exp_labels: { severity: warning }
- name: silent after a single failure, and when requests are denied
  interval: 1m
  input_series:
  - series: 'etcddruid_webhook_requests_total{decision="failed",code="500",namespace="druid-system",pod="druid-1"}'
    values: '0x5 1x30'
  - series: 'etcddruid_webhook_requests_total{decision="denied",code="403",namespace="druid-system",pod="druid-1"}'
    values: '0+60x36'
  alert_rule_test:
  - eval_time: 30m
    alertname: DruidWebhookFailing
    exp_alerts: []
- name: silent while all Etcds are hibernated
  interval: 1m
  input_series:
  - series: 'etcddruid_webhook_requests_total{decision="failed",code="500",namespace="druid-system",pod="druid-1"}'
    values: '0x30'
  - series: 'druid_etcd_members{etcd_namespace="ns",etcd="a",namespace="druid-system",pod="druid-1"}'
    values: '0x30'
  alert_rule_test:
  - eval_time: 30m
    alertname: DruidWebhookFailing
    exp_alerts: []
