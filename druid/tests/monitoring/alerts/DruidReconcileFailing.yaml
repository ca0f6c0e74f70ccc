rule_files: [rules.yaml]
evaluation_interval: 1m
tests:
- name: fires until the reconciles succeed
  interval: 1m
  input_series:
  - series: 'druid_etcd_reconcile_failures_total{pod="druid-1"}'
    values: '0+2x30 60x20'
  alert_rule_test:
  - eval_time: 14m
    alertname: DruidReconcileFailing
    exp_alerts: []
  - eval_time: 17m
    alertname: DruidReconcileFailing
    exp_alerts:
    - exp_labels: { severity: warning }
  - eval_time: 40m
    alertname: DruidReconcileFailing
    exp_alerts: []
- name: silent after a short outage
  interval: 1m
  input_series:
  - series: 'druid_etcd_reconcile_failures_total{pod="druid-1"}'
    values: '0+20x5 100x40'
  alert_rule_test:
  - eval_time: 10m
    alertname: DruidReconcileFailing
    exp_alerts: []
  - eval_time: 17m
    alertname: DruidReconcileFailing
    exp_alerts: []
- name: silent while all Etcds are hibernated
  interval: 1m
  input_series:
  - series: 'druid_etcd_reconcile_failures_total{pod="druid-1"}'
    values: '3x40'
  - series: 'druid_etcd_members{etcd_namespace="ns",etcd="a"}'
    values: '0x40'
  alert_rule_test:
  - eval_time: 30m
    alertname: DruidReconcileFailing
    exp_alerts: []
