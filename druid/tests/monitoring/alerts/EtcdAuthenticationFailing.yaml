rule_files: [rules.yaml]
evaluation_interval: 1m
tests:
- name: fires until the problem is fixed
  interval: 1m
  input_series:
  - series: 'druid_etcd_condition{etcd_namespace="ns",etcd="a",type="AuthenticationReady",status="False"}'
    values: '1x40 stale'
  - series: 'druid_etcd_condition{etcd_namespace="ns",etcd="a",type="AuthenticationReady",status="True"}'
    values: '_x41 1x20'
  alert_rule_test:
  - eval_time: 4m
    alertname: EtcdAuthenticationFailing
    exp_alerts: []
  - eval_time: 6m
    alertname: EtcdAuthenticationFailing
    exp_alerts:
    - exp_labels: { severity: critical, etcd_namespace: ns, etcd: a }
  - eval_time: 50m
    alertname: EtcdAuthenticationFailing
    exp_alerts: []
- name: silent once the Etcd is hibernated
  interval: 1m
  input_series:
  - series: 'druid_etcd_condition{etcd_namespace="ns",etcd="a",type="AuthenticationReady",status="False"}'
    values: '1x3 stale'
  alert_rule_test:
  - eval_time: 40m
    alertname: EtcdAuthenticationFailing
    exp_alerts: []
- name: silent without a store
  interval: 1m
  input_series:
  - series: 'druid_etcd_condition{etcd_namespace="ns",etcd="a",type="Ready",status="False"}'
    values: '1x40'
  alert_rule_test:
  - eval_time: 40m
    alertname: EtcdAuthenticationFailing
    exp_alerts: []
