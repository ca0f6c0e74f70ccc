rule_files: [rules.yaml]
evaluation_interval: 1m
tests:
- name: fires until the condition changes
  interval: 1m
  input_series:
  - series: 'druid_etcd_condition{etcd_namespace="ns",etcd="a",type="TLSHandshakeSucceeded",status="False"}'
    values: '1x20 stale'
  - series: 'druid_etcd_condition{etcd_namespace="ns",etcd="a",type="TLSHandshakeSucceeded",status="True"}'
    values: '_x21 1x20'
  alert_rule_test:
  - eval_time: 14m
    alertname: EtcdTLSHandshakeFailing
    exp_alerts: []
  - eval_time: 16m
    alertname: EtcdTLSHandshakeFailing
    exp_alerts:
    - exp_labels: { severity: warning, etcd_namespace: ns, etcd: a }
  - eval_time: 25m
    alertname: EtcdTLSHandshakeFailing
    exp_alerts: []
- name: silent once the Etcd is hibernated
  interval: 1m
  input_series:
  - series: 'druid_etcd_condition{etcd_namespace="ns",etcd="a",type="TLSHandshakeSucceeded",status="False"}'
    values: '1x3 stale'
  alert_rule_test:
  - eval_time: 16m
    alertname: EtcdTLSHandshakeFailing
    exp_alerts: []
- name: silent for other conditions
  interval: 1m
  input_series:
  - series: 'druid_etcd_condition{etcd_namespace="ns",etcd="a",type="Ready",status="False"}'
    values: '1x60'
  alert_rule_test:
  - eval_time: 16m
    alertname: EtcdTLSHandshakeFailing
    exp_alerts: []
