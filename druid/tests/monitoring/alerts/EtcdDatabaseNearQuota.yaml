rule_files: [rules.yaml]
evaluation_interval: 1m
tests:
- name: fires near the quota
  interval: 1m
  input_series:
  - series: 'etcd_mvcc_db_total_size_in_bytes{etcd_namespace="ns",etcd="a",namespace="ns",pod="a-0"}'
    values: '6000000000x5 7300000000x40 5000000000x20'
  - series: 'etcd_mvcc_db_total_size_in_use_in_bytes{etcd_namespace="ns",etcd="a",namespace="ns",pod="a-0"}'
    values: '1000000000x100'
  - series: 'etcd_server_quota_backend_bytes{etcd_namespace="ns",etcd="a",namespace="ns",pod="a-0"}'
    values: '8000000000x100'
  alert_rule_test:
  - eval_time: 20m
    alertname: EtcdDatabaseNearQuota
    exp_alerts: []
  - eval_time: 22m
    alertname: EtcdDatabaseNearQuota
    exp_alerts:
    - exp_labels: { severity: critical, etcd_namespace: ns, etcd: a, pod: a-0 }
  - eval_time: 50m
    alertname: EtcdDatabaseNearQuota
    exp_alerts: []
- name: silent below the threshold of automatic maintenance
  interval: 1m
  input_series:
  - series: 'etcd_mvcc_db_total_size_in_bytes{etcd_namespace="ns",etcd="a",namespace="ns",pod="a-0"}'
    values: '7100000000x100'
  - series: 'etcd_mvcc_db_total_size_in_use_in_bytes{etcd_namespace="ns",etcd="a",namespace="ns",pod="a-0"}'
    values: '7100000000x100'
  - series: 'etcd_server_quota_backend_bytes{etcd_namespace="ns",etcd="a",namespace="ns",pod="a-0"}'
    values: '8000000000x100'
  alert_rule_test:
  - eval_time: 100m
    alertname: EtcdDatabaseNearQuota
    exp_alerts: []
- name: silent once the Etcd is hibernated
  interval: 1m
  input_series:
  - series: 'etcd_mvcc_db_total_size_in_bytes{etcd_namespace="ns",etcd="a",namespace="ns",pod="a-0"}'
    values: '7900000000x10 stale'
  - series: 'etcd_mvcc_db_total_size_in_use_in_bytes{etcd_namespace="ns",etcd="a",namespace="ns",pod="a-0"}'
    values: '7900000000x10 stale'
  - series: 'etcd_server_quota_backend_bytes{etcd_namespace="ns",etcd="a",namespace="ns",pod="a-0"}'
    values: '8000000000x10 stale'
  alert_rule_test:
  - eval_time: 10m
    alertname: EtcdDatabaseNearQuota
    exp_alerts: []
  - eval_time: 60m
    alertname: EtcdDatabaseNearQuota
    exp_alerts: []
