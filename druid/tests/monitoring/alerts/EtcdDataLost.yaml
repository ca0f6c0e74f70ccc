rule_files: [rules.yaml]
evaluation_interval: 1m
tests:
- name: fires for a day after the loss
  interval: 1m
  input_series:
  - series: 'druid_etcd_data_loss_timestamp_seconds{etcd_namespace="ns",etcd="a"}'
    values: '_x9 600x1500'
  - series: 'druid_etcd_members{etcd_namespace="ns",etcd="a"}'
    values: '1x1510'
  alert_rule_test:
  - eval_time: 5m
    alertname: EtcdDataLost
    exp_alerts: []
  - eval_time: 12m
    alertname: EtcdDataLost
    exp_alerts:
    - exp_labels: { severity: warning, etcd_namespace: ns, etcd: a }
  - eval_time: 25h
    alertname: EtcdDataLost
    exp_alerts: []
- name: silent while the Etcd is hibernated
  interval: 1m
  input_series:
  - series: 'druid_etcd_data_loss_timestamp_seconds{etcd_namespace="ns",etcd="a"}'
    values: '0x20'
  - series: 'druid_etcd_members{etcd_namespace="ns",etcd="a"}'
    values: '0x20'
  alert_rule_test:
  - eval_time: 10m
    alertname: EtcdDataLost
    exp_alerts: []
