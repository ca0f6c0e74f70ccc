rule_files: [rules.yaml]
evaluation_interval: 1m
tests:
- name: fires when most of a large file is free, until it is defragmented
  interval: 1m
  input_series:
  - series: 'etcd_mvcc_db_total_size_in_bytes{etcd_namespace="ns",etcd="a",namespace="ns",pod="a-0"}'
    values: '4000000000x80 1000000000x20'
  - series: 'etcd_mvcc_db_total_size_in_use_in_bytes{etcd_namespace="ns",etcd="a",namespace="ns",pod="a-0"}'
    values: '1000000000x100'
  - series: 'etcd_server_quota_backend_bytes{etcd_namespace="ns",etcd="a",namespace="ns",pod="a-0"}'
    values: '8000000000x100'
  alert_rule_test:
  - eval_time: 59m
    alertname: EtcdDatabaseFragmented
    exp_alerts: []
  - eval_time: 61m
    alertname: EtcdDatabaseFragmented
    exp_alerts:
    - exp_labels: { severity: warning, etcd_namespace: ns, etcd: a, pod: a-0 }
  - eval_time: 85m
    alertname: EtcdDatabaseFragmented
    exp_alerts: []
- name: silent when most of the file is used
  interval: 1m
  input_series:
  - series: 'etcd_mvcc_db_total_size_in_bytes{etcd_namespace="ns",etcd="a",namespace="ns",pod="a-0"}'
    values: '4000000000x100'
  - series: 'etcd_mvcc_db_total_size_in_use_in_bytes{etcd_namespace="ns",etcd="a",namespace="ns",pod="a-0"}'
    values: '2500000000x100'
  - series: 'etcd_server_quota_backend_bytes{etcd_namespace="ns",etcd="a",namespace="ns",pod="a-0"}'
    values: '8000000000x100'
  alert_rule_test:
  - eval_time: 100m
    alertname: EtcdDatabaseFragmented
    exp_alerts: []
- name: silent when the file is small
  interval: 1m
  input_series:
  - series: 'etcd_mvcc_db_total_size_in_bytes{etcd_namespace="ns",etcd="a",namespace="ns",pod="a-0"}'
    values: '1000000000x100'
  - series: 'etcd_mvcc_db_total_size_in_use_in_bytes{etcd_namespace="ns",etcd="a",namespace="ns",pod="a-0"}'
    values: '100000000x100'
  - series: 'etcd_server_quota_backend_bytes{etcd_namespace="ns",etcd="a",namespace="ns",pod="a-0"}'
    values: '8000000000x100'
  alert_rule_test:
  - eval_time: 100m
    alertname: EtcdDatabaseFragmented
    exp_alerts: []
- name: silent once the Etcd is hibernated
  interval: 1m
  input_series:
  - series: 'etcd_mvcc_db_total_size_in_bytes{etcd_namespace="ns",etcd="a",namespace="ns",pod="a-0"}'
    values: '4000000000x30 stale'
  - series: 'etcd_mvcc_db_total_size_in_use_in_bytes{etcd_namespace="ns",etcd="a",namespace="ns",pod="a-0"}'
    values: '1000000000x30 stale'
  - series: 'etcd_server_quota_backend_bytes{etcd_namespace="ns",etcd="a",namespace="ns",pod="a-0"}'
    values: '8000000000x30 stale'
  alert_rule_test:
  - eval_time: 100m
    alertname: EtcdDatabaseFragmented
    exp_alerts: []
