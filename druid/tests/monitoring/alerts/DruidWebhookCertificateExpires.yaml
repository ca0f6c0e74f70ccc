rule_files: [rules.yaml]
evaluation_interval: 1m
tests:
- name: fires three days before the certificate of any replica expires
  interval: 1m
  input_series:
  - series: 'etcddruid_webhook_certificate_expiry_timestamp_seconds{namespace="druid-system",pod="druid-1"}'
    values: '250560x200'
  - series: 'etcddruid_webhook_certificate_expiry_timestamp_seconds{namespace="druid-system",pod="druid-2"}'
    values: '34560000x200'
  alert_rule_test:
  - eval_time: 9m
    alertname: DruidWebhookCertificateExpires
    exp_alerts: []
  - eval_time: 11m
    alertname: DruidWebhookCertificateExpires
    exp_alerts:
    - exp_labels: { severity: critical }
- name: silent while expiry is further away
  interval: 1m
  input_series:
  - series: 'etcddruid_webhook_certificate_expiry_timestamp_seconds{namespace="druid-system",pod="druid-1"}'
    values: '302400x200'
  alert_rule_test:
  - eval_time: 200m
    alertname: DruidWebhookCertificateExpires
    exp_alerts: []
- name: silent without a webhook, also while all Etcds are hibernated
  interval: 1m
  input_series:
  - series: 'druid_etcd_members{etcd_namespace="ns",etcd="a",namespace="druid-system",pod="druid-1"}'
    values: '0x30'
  alert_rule_test:
  - eval_time: 30m
    alertname: DruidWebhookCertificateExpires
    exp_alerts: []
