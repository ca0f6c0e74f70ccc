- case: urls-both
  causes: []
  code: 201
  message: null
  spec:
    backup: {}
    etcd:
      additionalAdvertisedURLs:
        clientURLs:
          members:
          - name: main-2
            urls: ['http://c:2379']
        peerURLs:
          members:
          - name: main-0
            urls: ['http://a:2380', 'http://b:2380']
          overrideDefaultURL: true
    labels: {a: b}
    replicas: 3
  stored:
    backup: {}
    etcd:
      additionalAdvertisedURLs:
        clientURLs:
          members:
          - name: main-2
            urls: ['http://c:2379']
          overrideDefaultURL: false
        peerURLs:
          members:
          - name: main-0
            urls: ['http://a:2380', 'http://b:2380']
          overrideDefaultURL: true
    labels: {a: b}
    replicas: 3
- case: urls-with-prefix
  causes: []
  code: 201
  message: null
  spec:
    backup: {}
    etcd:
      additionalAdvertisedURLs:
        peerURLs:
          members:
          - name: src-main-0
            urls: ['http://a:2380']
    labels: {a: b}
    memberNamePrefix: src
    replicas: 3
  stored:
    backup: {}
    etcd:
      additionalAdvertisedURLs:
        peerURLs:
          members:
          - name: src-main-0
            urls: ['http://a:2380']
          overrideDefaultURL: false
    labels: {a: b}
    memberNamePrefix: src
    replicas: 3
- case: urls-without-its-prefix
  causes:
  - {field: <nil>, message: 'Invalid value: "object": additionalAdvertisedURLs.peerURLs member names must start with the Etcd resource name followed by a dash', reason: FieldValueInvalid}
  code: 422
  message: 'Etcd.druid.gardener.cloud "main" is invalid: <nil>: Invalid value: "object": additionalAdvertisedURLs.peerURLs member names must start with the Etcd resource name followed by a dash'
  spec:
    backup: {}
    etcd:
      additionalAdvertisedURLs:
        peerURLs:
          members:
          - name: main-0
            urls: ['http://a:2380']
    labels: {a: b}
    memberNamePrefix: src
    replicas: 3
- case: urls-with-a-path
  causes: []
  code: 201
  message: null
  spec:
    backup: {}
    etcd:
      additionalAdvertisedURLs:
        clientURLs:
          members:
          - name: main-0
            urls: ['http://a/b']
    labels: {a: b}
    replicas: 3
  stored:
    backup: {}
    etcd:
      additionalAdvertisedURLs:
        clientURLs:
          members:
          - name: main-0
            urls: ['http://a/b']
          overrideDefaultURL: false
    labels: {a: b}
    replicas: 3
- case: urls-peerURLs-of-another-etcd
  causes:
  - {field: <nil>, message: 'Invalid value: "object": additionalAdvertisedURLs.peerURLs member names must start with the Etcd resource name followed by a dash', reason: FieldValueInvalid}
  code: 422
  message: 'Etcd.druid.gardener.cloud "main" is invalid: <nil>: Invalid value: "object": additionalAdvertisedURLs.peerURLs member names must start with the Etcd resource name followed by a dash'
  spec:
    backup: {}
    etcd:
      additionalAdvertisedURLs:
        peerURLs:
          members:
          - name: other-0
            urls: ['http://a:1']
    labels: {a: b}
    replicas: 3
- case: urls-peerURLs-of-no-member
  causes:
  - {field: <nil>, message: 'Invalid value: "object": additionalAdvertisedURLs.peerURLs member name index must be less than replicas', reason: FieldValueInvalid}
  code: 422
  message: 'Etcd.druid.gardener.cloud "main" is invalid: <nil>: Invalid value: "object": additionalAdvertisedURLs.peerURLs member name index must be less than replicas'
  spec:
    backup: {}
    etcd:
      additionalAdvertisedURLs:
        peerURLs:
          members:
          - name: main-3
            urls: ['http://a:1']
    labels: {a: b}
    replicas: 3
- case: urls-peerURLs-without-tls
  causes:
  - {field: spec.etcd, message: 'Invalid value: "object": when peerUrlTls is not enabled, all additional advertise peer URLs must use http://', reason: FieldValueInvalid}
  code: 422
  message: 'Etcd.druid.gardener.cloud "main" is invalid: spec.etcd: Invalid value: "object": when peerUrlTls is not enabled, all additional advertise peer URLs must use http://'
  spec:
    backup: {}
    etcd:
      additionalAdvertisedURLs:
        peerURLs:
          members:
          - name: main-0
            urls: ['https://a:1']
    labels: {a: b}
    replicas: 3
- case: urls-peerURLs-tls
  causes: []
  code: 201
  message: null
  spec:
    backup: {}
    etcd:
      additionalAdvertisedURLs:
        peerURLs:
          members:
          - name: main-0
            urls: ['https://a:1']
      peerUrlTls:
        clientTLSSecretRef: {name: c}
        serverTLSSecretRef: {name: s}
        tlsCASecretRef: {name: ca}
    labels: {a: b}
    replicas: 3
  stored:
    backup: {}
    etcd:
      additionalAdvertisedURLs:
        peerURLs:
          members:
          - name: main-0
            urls: ['https://a:1']
          overrideDefaultURL: false
      peerUrlTls:
        clientTLSSecretRef: {name: c}
        serverTLSSecretRef: {name: s}
        tlsCASecretRef: {name: ca}
    labels: {a: b}
    replicas: 3
- case: urls-peerURLs-not-tls
  causes:
  - {field: spec.etcd, message: 'Invalid value: "object": when peerUrlTls is enabled, all additional advertise peer URLs must use https://', reason: FieldValueInvalid}
  code: 422
  message: 'Etcd.druid.gardener.cloud "main" is invalid: spec.etcd: Invalid value: "object": when peerUrlTls is enabled, all additional advertise peer URLs must use https://'
  spec:
    backup: {}
    etcd:
      additionalAdvertisedURLs:
        peerURLs:
          members:
          - name: main-0
            urls: ['http://a:1']
      peerUrlTls:
        clientTLSSecretRef: {name: c}
        serverTLSSecretRef: {name: s}
        tlsCASecretRef: {name: ca}
    labels: {a: b}
    replicas: 3
- case: urls-clientURLs-of-another-etcd
  causes:
  - {field: <nil>, message: 'Invalid value: "object": additionalAdvertisedURLs.clientURLs member names must start with the Etcd resource name followed by a dash', reason: FieldValueInvalid}
  code: 422
  message: 'Etcd.druid.gardener.cloud "main" is invalid: <nil>: Invalid value: "object": additionalAdvertisedURLs.clientURLs member names must start with the Etcd resource name followed by a dash'
  spec:
    backup: {}
    etcd:
      additionalAdvertisedURLs:
        clientURLs:
          members:
          - name: other-0
            urls: ['http://a:1']
    labels: {a: b}
    replicas: 3
- case: urls-clientURLs-of-no-member
  causes:
  - {field: <nil>, message: 'Invalid value: "object": additionalAdvertisedURLs.clientURLs member name index must be less than replicas', reason: FieldValueInvalid}
  code: 422
  message: 'Etcd.druid.gardener.cloud "main" is invalid: <nil>: Invalid value: "object": additionalAdvertisedURLs.clientURLs member name index must be less than replicas'
  spec:
    backup: {}
    etcd:
      additionalAdvertisedURLs:
        clientURLs:
          members:
          - name: main-3
            urls: ['http://a:1']
    labels: {a: b}
    replicas: 3
- case: urls-clientURLs-without-tls
  causes:
  - {field: spec.etcd, message: 'Invalid value: "object": when clientUrlTls is not enabled, all additional advertise client URLs must use http://', reason: FieldValueInvalid}
  code: 422
  message: 'Etcd.druid.gardener.cloud "main" is invalid: spec.etcd: Invalid value: "object": when clientUrlTls is not enabled, all additional advertise client URLs must use http://'
  spec:
    backup: {}
    etcd:
      additionalAdvertisedURLs:
        clientURLs:
          members:
          - name: main-0
            urls: ['https://a:1']
    labels: {a: b}
    replicas: 3
- case: urls-clientURLs-tls
  causes: []
  code: 201
  message: null
  spec:
    backup: {}
    etcd:
      additionalAdvertisedURLs:
        clientURLs:
          members:
          - name: main-0
            urls: ['https://a:1']
      clientUrlTls:
        clientTLSSecretRef: {name: c}
        serverTLSSecretRef: {name: s}
        tlsCASecretRef: {name: ca}
    labels: {a: b}
    replicas: 3
  stored:
    backup: {}
    etcd:
      additionalAdvertisedURLs:
        clientURLs:
          members:
          - name: main-0
            urls: ['https://a:1']
          overrideDefaultURL: false
      clientUrlTls:
        clientTLSSecretRef: {name: c}
        serverTLSSecretRef: {name: s}
        tlsCASecretRef: {name: ca}
    labels: {a: b}
    replicas: 3
- case: urls-clientURLs-not-tls
  causes:
  - {field: spec.etcd, message: 'Invalid value: "object": when clientUrlTls is enabled, all additional advertise client URLs must use https://', reason: FieldValueInvalid}
  code: 422
  message: 'Etcd.druid.gardener.cloud "main" is invalid: spec.etcd: Invalid value: "object": when clientUrlTls is enabled, all additional advertise client URLs must use https://'
  spec:
    backup: {}
    etcd:
      additionalAdvertisedURLs:
        clientURLs:
          members:
          - name: main-0
            urls: ['http://a:1']
      clientUrlTls:
        clientTLSSecretRef: {name: c}
        serverTLSSecretRef: {name: s}
        tlsCASecretRef: {name: ca}
    labels: {a: b}
    replicas: 3
- case: urls-none
  causes:
  - {field: 'spec.etcd.additionalAdvertisedURLs.peerURLs.members[0].urls', message: 'Invalid value: 0: spec.etcd.additionalAdvertisedURLs.peerURLs.members[0].urls in body should have at least 1 items', reason: FieldValueInvalid}
  code: 422
  message: 'Etcd.druid.gardener.cloud "main" is invalid: spec.etcd.additionalAdvertisedURLs.peerURLs.members[0].urls: Invalid value: 0: spec.etcd.additionalAdvertisedURLs.peerURLs.members[0].urls in body should have at least 1 items'
  spec:
    backup: {}
    etcd:
      additionalAdvertisedURLs:
        peerURLs:
          members:
          - name: main-0
            urls: []
    labels: {a: b}
    replicas: 3
- case: urls-six
  causes:
  - {field: 'spec.etcd.additionalAdvertisedURLs.peerURLs.members[0].urls', message: 'Too many: 6: must have at most 5 items', reason: FieldValueTooMany}
  - {field: <nil>, message: 'Invalid value: null: some validation rules were not checked because the object was invalid; correct the existing errors to complete validation', reason: FieldValueInvalid}
  code: 422
  message: 'Etcd.druid.gardener.cloud "main" is invalid: [spec.etcd.additionalAdvertisedURLs.peerURLs.members[0].urls: Too many: 6: must have at most 5 items, <nil>: Invalid value: null: some validation rules were not checked because the object was invalid; correct the existing errors to complete validation]'
  spec:
    backup: {}
    etcd:
      additionalAdvertisedURLs:
        peerURLs:
          members:
          - name: main-0
            urls: ['http://a:1', 'http://a:2', 'http://a:3', 'http://a:4', 'http://a:5', 'http://a:6']
    labels: {a: b}
    replicas: 3
- case: urls-twice
  causes:
  - {field: 'spec.etcd.additionalAdvertisedURLs.peerURLs.members[0].urls[1]', message: 'Duplicate value: "http://a:1"', reason: FieldValueDuplicate}
  code: 422
  message: 'Etcd.druid.gardener.cloud "main" is invalid: spec.etcd.additionalAdvertisedURLs.peerURLs.members[0].urls[1]: Duplicate value: "http://a:1"'
  spec:
    backup: {}
    etcd:
      additionalAdvertisedURLs:
        peerURLs:
          members:
          - name: main-0
            urls: ['http://a:1', 'http://a:1']
    labels: {a: b}
    replicas: 3
- case: urls-ftp
  causes:
  - {field: spec.etcd, message: 'Invalid value: "object": when peerUrlTls is not enabled, all additional advertise peer URLs must use http://', reason: FieldValueInvalid}
  - {field: 'spec.etcd.additionalAdvertisedURLs.peerURLs.members[0].urls[0]', message: 'Invalid value: "string": must be a valid http:// or https:// URL (e.g., https://10.0.0.1:2379)', reason: FieldValueInvalid}
  code: 422
  message: 'Etcd.druid.gardener.cloud "main" is invalid: [spec.etcd: Invalid value: "object": when peerUrlTls is not enabled, all additional advertise peer URLs must use http://, spec.etcd.additionalAdvertisedURLs.peerURLs.members[0].urls[0]: Invalid value: "string": must be a valid http:// or https:// URL (e.g., https://10.0.0.1:2379)]'
  spec:
    backup: {}
    etcd:
      additionalAdvertisedURLs:
        peerURLs:
          members:
          - name: main-0
            urls: ['ftp://a:1']
    labels: {a: b}
    replicas: 3
- case: urls-no-members
  causes:
  - {field: spec.etcd.additionalAdvertisedURLs.peerURLs.members, message: 'Invalid value: 0: spec.etcd.additionalAdvertisedURLs.peerURLs.members in body should have at least 1 items', reason: FieldValueInvalid}
  code: 422
  message: 'Etcd.druid.gardener.cloud "main" is invalid: spec.etcd.additionalAdvertisedURLs.peerURLs.members: Invalid value: 0: spec.etcd.additionalAdvertisedURLs.peerURLs.members in body should have at least 1 items'
  spec:
    backup: {}
    etcd:
      additionalAdvertisedURLs:
        peerURLs:
          members: []
    labels: {a: b}
    replicas: 3
- case: urls-long
  causes:
  - {field: 'spec.etcd.additionalAdvertisedURLs.clientURLs.members[0].urls[0]', message: 'Too long: may not be more than 2048 bytes', reason: FieldValueTooLong}
  - {field: <nil>, message: 'Invalid value: null: some validation rules were not checked because the object was invalid; correct the existing errors to complete validation', reason: FieldValueInvalid}
  code: 422
  message: 'Etcd.druid.gardener.cloud "main" is invalid: [spec.etcd.additionalAdvertisedURLs.clientURLs.members[0].urls[0]: Too long: may not be more than 2048 bytes, <nil>: Invalid value: null: some validation rules were not checked because the object was invalid; correct the existing errors to complete validation]'
  spec:
    backup: {}
    etcd:
      additionalAdvertisedURLs:
        clientURLs:
          members:
          - name: main-0
            urls: ['http://aaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaa:1']
    labels: {a: b}
    replicas: 3
- case: urls-no-name
  causes:
  - {field: 'spec.etcd.additionalAdvertisedURLs.clientURLs.members[0].name', message: Required value, reason: FieldValueRequired}
  - {field: <nil>, message: 'Invalid value: null: some validation rules were not checked because the object was invalid; correct the existing errors to complete validation', reason: FieldValueInvalid}
  code: 422
  message: 'Etcd.druid.gardener.cloud "main" is invalid: [spec.etcd.additionalAdvertisedURLs.clientURLs.members[0].name: Required value, <nil>: Invalid value: null: some validation rules were not checked because the object was invalid; correct the existing errors to complete validation]'
  spec:
    backup: {}
    etcd:
      additionalAdvertisedURLs:
        clientURLs:
          members:
          - urls: ['http://a:1']
    labels: {a: b}
    replicas: 3
- case: urls-odd-name
  causes:
  - {field: 'spec.etcd.additionalAdvertisedURLs.clientURLs.members[0].name', message: 'Invalid value: "main": spec.etcd.additionalAdvertisedURLs.clientURLs.members[0].name in body should match ''^[a-z0-9]([-a-z0-9]*[a-z0-9])?-[0-9]+$''', reason: FieldValueInvalid}
  - {field: <nil>, message: 'Invalid value: "object": additionalAdvertisedURLs.clientURLs member names must start with the Etcd resource name followed by a dash', reason: FieldValueInvalid}
  - {field: <nil>, message: 'Invalid value: "object": type conversion error from ''string'' to ''int'' evaluating rule: additionalAdvertisedURLs.clientURLs member name index must be less than replicas', reason: FieldValueInvalid}
  code: 422
  message: 'Etcd.druid.gardener.cloud "main" is invalid: [spec.etcd.additionalAdvertisedURLs.clientURLs.members[0].name: Invalid value: "main": spec.etcd.additionalAdvertisedURLs.clientURLs.members[0].name in body should match ''^[a-z0-9]([-a-z0-9]*[a-z0-9])?-[0-9]+$'', <nil>: Invalid value: "object": additionalAdvertisedURLs.clientURLs member names must start with the Etcd resource name followed by a dash, <nil>: Invalid value: "object": type conversion error from ''string'' to ''int'' evaluating rule: additionalAdvertisedURLs.clientURLs member name index must be less than replicas]'
  spec:
    backup: {}
    etcd:
      additionalAdvertisedURLs:
        clientURLs:
          members:
          - name: main
            urls: ['http://a:1']
    labels: {a: b}
    replicas: 3
- case: pods-additions
  causes: []
  code: 201
  message: null
  spec:
    backup:
      env:
      - name: P
        valueFrom:
          fieldRef: {fieldPath: status.podIP}
      - name: S
        valueFrom:
          secretKeyRef: {key: k, name: x}
      volumeMounts:
      - &id001 {mountPath: /v, name: v}
      - {mountPath: /e, name: e, readOnly: true}
    etcd:
      env:
      - {name: A, value: b}
      volumeMounts:
      - *id001
    labels: {a: b}
    replicas: 3
    volumes:
    - &id002
      hostPath: {path: /x}
      name: v
    - emptyDir: {sizeLimit: 1Gi}
      name: e
    - name: s
      secret: {secretName: x}
- case: pods-configmap-without-name
  causes: []
  code: 201
  message: null
  spec:
    backup: {}
    etcd:
      env:
      - name: A
        valueFrom:
          configMapKeyRef: {key: a}
    labels: {a: b}
    replicas: 3
    volumes:
    - configMap:
        items:
        - {key: a, path: b}
      name: c
  stored:
    backup: {}
    etcd:
      env:
      - name: A
        valueFrom:
          configMapKeyRef: {key: a, name: ''}
    labels: {a: b}
    replicas: 3
    volumes:
    - configMap:
        items:
        - {key: a, path: b}
        name: ''
      name: c
- case: pods-tolerations
  causes: []
  code: 201
  message: null
  spec:
    backup: {}
    etcd: {}
    labels: {a: b}
    replicas: 3
    schedulingConstraints:
      tolerations:
      - {effect: NoSchedule, key: a, operator: Exists, tolerationSeconds: 3}
- case: pods-etcd-mount-of-nothing
  causes:
  - {field: spec, message: 'Invalid value: "object": all etcd.volumeMounts must reference a volume declared in spec.volumes', reason: FieldValueInvalid}
  code: 422
  message: 'Etcd.druid.gardener.cloud "main" is invalid: spec: Invalid value: "object": all etcd.volumeMounts must reference a volume declared in spec.volumes'
  spec:
    backup: {}
    etcd:
      volumeMounts:
      - *id001
    labels: {a: b}
    replicas: 3
- case: pods-etcd-mount-of-another
  causes:
  - {field: spec, message: 'Invalid value: "object": all etcd.volumeMounts must reference a volume declared in spec.volumes', reason: FieldValueInvalid}
  code: 422
  message: 'Etcd.druid.gardener.cloud "main" is invalid: spec: Invalid value: "object": all etcd.volumeMounts must reference a volume declared in spec.volumes'
  spec:
    backup: {}
    etcd:
      volumeMounts:
      - *id001
    labels: {a: b}
    replicas: 3
    volumes:
    - emptyDir: {}
      name: w
- case: pods-etcd-variable-twice
  causes:
  - {field: 'spec.etcd.env[1]', message: 'Duplicate value: {"name":"A"}', reason: FieldValueDuplicate}
  code: 422
  message: 'Etcd.druid.gardener.cloud "main" is invalid: spec.etcd.env[1]: Duplicate value: {"name":"A"}'
  spec:
    backup: {}
    etcd:
      env:
      - {name: A}
      - {name: A}
    labels: {a: b}
    replicas: 3
- case: pods-etcd-six-variables
  causes:
  - {field: spec.etcd.env, message: 'Too many: 6: must have at most 5 items', reason: FieldValueTooMany}
  - {field: <nil>, message: 'Invalid value: null: some validation rules were not checked because the object was invalid; correct the existing errors to complete validation', reason: FieldValueInvalid}
  code: 422
  message: 'Etcd.druid.gardener.cloud "main" is invalid: [spec.etcd.env: Too many: 6: must have at most 5 items, <nil>: Invalid value: null: some validation rules were not checked because the object was invalid; correct the existing errors to complete validation]'
  spec:
    backup: {}
    etcd:
      env:
      - {name: A0}
      - {name: A1}
      - {name: A2}
      - {name: A3}
      - {name: A4}
      - {name: A5}
    labels: {a: b}
    replicas: 3
- case: pods-etcd-mounted-twice
  causes:
  - {field: 'spec.etcd.volumeMounts[1]', message: 'Duplicate value: {"mountPath":"/v"}', reason: FieldValueDuplicate}
  code: 422
  message: 'Etcd.druid.gardener.cloud "main" is invalid: spec.etcd.volumeMounts[1]: Duplicate value: {"mountPath":"/v"}'
  spec:
    backup: {}
    etcd:
      volumeMounts:
      - *id001
      - *id001
    labels: {a: b}
    replicas: 3
    volumes:
    - *id002
- case: pods-etcd-variable-without-name
  causes:
  - {field: 'spec.etcd.env[0].name', message: Required value, reason: FieldValueRequired}
  - {field: <nil>, message: 'Invalid value: null: some validation rules were not checked because the object was invalid; correct the existing errors to complete validation', reason: FieldValueInvalid}
  code: 422
  message: 'Etcd.druid.gardener.cloud "main" is invalid: [spec.etcd.env[0].name: Required value, <nil>: Invalid value: null: some validation rules were not checked because the object was invalid; correct the existing errors to complete validation]'
  spec:
    backup: {}
    etcd:
      env:
      - {value: A}
    labels: {a: b}
    replicas: 3
- case: pods-backup-mount-of-nothing
  causes:
  - {field: spec, message: 'Invalid value: "object": all backup.volumeMounts must reference a volume declared in spec.volumes', reason: FieldValueInvalid}
  code: 422
  message: 'Etcd.druid.gardener.cloud "main" is invalid: spec: Invalid value: "object": all backup.volumeMounts must reference a volume declared in spec.volumes'
  spec:
    backup:
      volumeMounts:
      - *id001
    etcd: {}
    labels: {a: b}
    replicas: 3
- case: pods-backup-mount-of-another
  causes:
  - {field: spec, message: 'Invalid value: "object": all backup.volumeMounts must reference a volume declared in spec.volumes', reason: FieldValueInvalid}
  code: 422
  message: 'Etcd.druid.gardener.cloud "main" is invalid: spec: Invalid value: "object": all backup.volumeMounts must reference a volume declared in spec.volumes'
  spec:
    backup:
      volumeMounts:
      - *id001
    etcd: {}
    labels: {a: b}
    replicas: 3
    volumes:
    - emptyDir: {}
      name: w
- case: pods-backup-variable-twice
  causes:
  - {field: 'spec.backup.env[1]', message: 'Duplicate value: {"name":"A"}', reason: FieldValueDuplicate}
  code: 422
  message: 'Etcd.druid.gardener.cloud "main" is invalid: spec.backup.env[1]: Duplicate value: {"name":"A"}'
  spec:
    backup:
      env:
      - {name: A}
      - {name: A}
    etcd: {}
    labels: {a: b}
    replicas: 3
- case: pods-backup-six-variables
  causes:
  - {field: spec.backup.env, message: 'Too many: 6: must have at most 5 items', reason: FieldValueTooMany}
  - {field: <nil>, message: 'Invalid value: null: some validation rules were not checked because the object was invalid; correct the existing errors to complete validation', reason: FieldValueInvalid}
  code: 422
  message: 'Etcd.druid.gardener.cloud "main" is invalid: [spec.backup.env: Too many: 6: must have at most 5 items, <nil>: Invalid value: null: some validation rules were not checked because the object was invalid; correct the existing errors to complete validation]'
  spec:
    backup:
      env:
      - {name: A0}
      - {name: A1}
      - {name: A2}
      - {name: A3}
      - {name: A4}
      - {name: A5}
    etcd: {}
    labels: {a: b}
    replicas: 3
- case: pods-backup-mounted-twice
  causes:
  - {field: 'spec.backup.volumeMounts[1]', message: 'Duplicate value: {"mountPath":"/v"}', reason: FieldValueDuplicate}
  code: 422
  message: 'Etcd.druid.gardener.cloud "main" is invalid: spec.backup.volumeMounts[1]: Duplicate value: {"mountPath":"/v"}'
  spec:
    backup:
      volumeMounts:
      - *id001
      - *id001
    etcd: {}
    labels: {a: b}
    replicas: 3
    volumes:
    - *id002
- case: pods-backup-variable-without-name
  causes:
  - {field: 'spec.backup.env[0].name', message: Required value, reason: FieldValueRequired}
  - {field: <nil>, message: 'Invalid value: null: some validation rules were not checked because the object was invalid; correct the existing errors to complete validation', reason: FieldValueInvalid}
  code: 422
  message: 'Etcd.druid.gardener.cloud "main" is invalid: [spec.backup.env[0].name: Required value, <nil>: Invalid value: null: some validation rules were not checked because the object was invalid; correct the existing errors to complete validation]'
  spec:
    backup:
      env:
      - {value: A}
    etcd: {}
    labels: {a: b}
    replicas: 3
- case: pods-volume-twice
  causes:
  - {field: 'spec.volumes[1]', message: 'Duplicate value: {"name":"v"}', reason: FieldValueDuplicate}
  code: 422
  message: 'Etcd.druid.gardener.cloud "main" is invalid: spec.volumes[1]: Duplicate value: {"name":"v"}'
  spec:
    backup: {}
    etcd: {}
    labels: {a: b}
    replicas: 3
    volumes:
    - *id002
    - *id002
- case: pods-six-volumes
  causes:
  - {field: spec.volumes, message: 'Too many: 6: must have at most 5 items', reason: FieldValueTooMany}
  - {field: <nil>, message: 'Invalid value: null: some validation rules were not checked because the object was invalid; correct the existing errors to complete validation', reason: FieldValueInvalid}
  code: 422
  message: 'Etcd.druid.gardener.cloud "main" is invalid: [spec.volumes: Too many: 6: must have at most 5 items, <nil>: Invalid value: null: some validation rules were not checked because the object was invalid; correct the existing errors to complete validation]'
  spec:
    backup: {}
    etcd: {}
    labels: {a: b}
    replicas: 3
    volumes:
    - emptyDir: {}
      name: v0
    - emptyDir: {}
      name: v1
    - emptyDir: {}
      name: v2
    - emptyDir: {}
      name: v3
    - emptyDir: {}
      name: v4
    - emptyDir: {}
      name: v5
- case: pods-volume-without-name
  causes:
  - {field: 'spec.volumes[0].name', message: Required value, reason: FieldValueRequired}
  - {field: <nil>, message: 'Invalid value: null: some validation rules were not checked because the object was invalid; correct the existing errors to complete validation', reason: FieldValueInvalid}
  code: 422
  message: 'Etcd.druid.gardener.cloud "main" is invalid: [spec.volumes[0].name: Required value, <nil>: Invalid value: null: some validation rules were not checked because the object was invalid; correct the existing errors to complete validation]'
  spec:
    backup: {}
    etcd: {}
    labels: {a: b}
    replicas: 3
    volumes:
    - emptyDir: {}
- case: store-without-secret
  causes: []
  code: 201
  message: null
  spec:
    backup:
      store: {container: bucket, prefix: p, provider: S3}
    etcd: {}
    labels: {a: b}
    replicas: 3
- case: external
  causes: []
  code: 201
  message: null
  spec:
    backup: {}
    etcd: {}
    externallyManagedMemberAddresses: [10.0.0.1, b.example, '::1']
    labels: {a: b}
    replicas: 3
- case: external-too-few
  causes:
  - {field: spec, message: 'Invalid value: "object": etcd.spec.externallyManagedMemberAddresses length must equal to etcd.spec.replicas.', reason: FieldValueInvalid}
  code: 422
  message: 'Etcd.druid.gardener.cloud "main" is invalid: spec: Invalid value: "object": etcd.spec.externallyManagedMemberAddresses length must equal to etcd.spec.replicas.'
  spec:
    backup: {}
    etcd: {}
    externallyManagedMemberAddresses: [10.0.0.1]
    labels: {a: b}
    replicas: 3
- case: external-twice
  causes:
  - {field: 'spec.externallyManagedMemberAddresses[1]', message: 'Duplicate value: "a"', reason: FieldValueDuplicate}
  code: 422
  message: 'Etcd.druid.gardener.cloud "main" is invalid: spec.externallyManagedMemberAddresses[1]: Duplicate value: "a"'
  spec:
    backup: {}
    etcd: {}
    externallyManagedMemberAddresses: [a, a, b]
    labels: {a: b}
    replicas: 3
- case: external-none
  causes: []
  code: 201
  message: null
  spec:
    backup: {}
    etcd: {}
    externallyManagedMemberAddresses: []
    labels: {a: b}
    replicas: 0
- case: join
  causes: []
  code: 201
  message: null
  spec:
    backup: {}
    etcd:
      bootstrapWithExistingCluster:
        clientEndpoints: ['http://a:2379']
        members:
        - name: src-0
          peerUrls: ['http://a:2380']
    labels: {a: b}
    replicas: 3
- case: join-twice
  causes:
  - {field: <nil>, message: 'Invalid value: "object": bootstrapWithExistingCluster.members[*].name must be unique', reason: FieldValueInvalid}
  code: 422
  message: 'Etcd.druid.gardener.cloud "main" is invalid: <nil>: Invalid value: "object": bootstrapWithExistingCluster.members[*].name must be unique'
  spec:
    backup: {}
    etcd:
      bootstrapWithExistingCluster:
        clientEndpoints: ['http://a:2379']
        members:
        - name: src-0
          peerUrls: ['http://a:2380']
        - name: src-0
          peerUrls: ['http://a:2380']
    labels: {a: b}
    replicas: 3
- case: join-itself
  causes:
  - {field: <nil>, message: 'Invalid value: "object": bootstrapWithExistingCluster.members[*].name must not collide with a target member (must not start with the target Etcd''s member-name prefix)', reason: FieldValueInvalid}
  code: 422
  message: 'Etcd.druid.gardener.cloud "main" is invalid: <nil>: Invalid value: "object": bootstrapWithExistingCluster.members[*].name must not collide with a target member (must not start with the target Etcd''s member-name prefix)'
  spec:
    backup: {}
    etcd:
      bootstrapWithExistingCluster:
        clientEndpoints: ['http://a:2379']
        members:
        - name: main-0
          peerUrls: ['http://a:2380']
    labels: {a: b}
    replicas: 3
- case: join-itself-with-prefix
  causes:
  - {field: <nil>, message: 'Invalid value: "object": bootstrapWithExistingCluster.members[*].name must not collide with a target member (must not start with the target Etcd''s member-name prefix)', reason: FieldValueInvalid}
  code: 422
  message: 'Etcd.druid.gardener.cloud "main" is invalid: <nil>: Invalid value: "object": bootstrapWithExistingCluster.members[*].name must not collide with a target member (must not start with the target Etcd''s member-name prefix)'
  spec:
    backup: {}
    etcd:
      bootstrapWithExistingCluster:
        clientEndpoints: ['http://a:2379']
        members:
        - name: p-main-0
          peerUrls: ['http://a:2380']
    labels: {a: b}
    memberNamePrefix: p
    replicas: 3
- case: join-nobody
  causes:
  - {field: spec.etcd.bootstrapWithExistingCluster.members, message: 'Invalid value: 0: spec.etcd.bootstrapWithExistingCluster.members in body should have at least 1 items', reason: FieldValueInvalid}
  code: 422
  message: 'Etcd.druid.gardener.cloud "main" is invalid: spec.etcd.bootstrapWithExistingCluster.members: Invalid value: 0: spec.etcd.bootstrapWithExistingCluster.members in body should have at least 1 items'
  spec:
    backup: {}
    etcd:
      bootstrapWithExistingCluster:
        clientEndpoints: ['http://a:2379']
        members: []
    labels: {a: b}
    replicas: 3
- case: join-peer-https
  causes:
  - {field: spec.etcd, message: 'Invalid value: "object": when peerUrlTls is not enabled, all bootstrapWithExistingCluster member peer URLs must use http://', reason: FieldValueInvalid}
  code: 422
  message: 'Etcd.druid.gardener.cloud "main" is invalid: spec.etcd: Invalid value: "object": when peerUrlTls is not enabled, all bootstrapWithExistingCluster member peer URLs must use http://'
  spec:
    backup: {}
    etcd:
      bootstrapWithExistingCluster:
        clientEndpoints: ['http://a:2379']
        members:
        - name: src-0
          peerUrls: ['https://a:1']
    labels: {a: b}
    replicas: 3
- case: join-peer-http
  causes:
  - {field: spec.etcd, message: 'Invalid value: "object": when peerUrlTls is enabled, all bootstrapWithExistingCluster member peer URLs must use https://', reason: FieldValueInvalid}
  code: 422
  message: 'Etcd.druid.gardener.cloud "main" is invalid: spec.etcd: Invalid value: "object": when peerUrlTls is enabled, all bootstrapWithExistingCluster member peer URLs must use https://'
  spec:
    backup: {}
    etcd:
      bootstrapWithExistingCluster:
        clientEndpoints: ['http://a:2379']
        members:
        - name: src-0
          peerUrls: ['http://a:2380']
      peerUrlTls:
        clientTLSSecretRef: {name: c}
        serverTLSSecretRef: {name: s}
        tlsCASecretRef: {name: ca}
    labels: {a: b}
    replicas: 3
- case: join-client-https
  causes:
  - {field: spec.etcd, message: 'Invalid value: "object": when clientUrlTls is not enabled, all bootstrapWithExistingCluster clientEndpoints must use http://', reason: FieldValueInvalid}
  code: 422
  message: 'Etcd.druid.gardener.cloud "main" is invalid: spec.etcd: Invalid value: "object": when clientUrlTls is not enabled, all bootstrapWithExistingCluster clientEndpoints must use http://'
  spec:
    backup: {}
    etcd:
      bootstrapWithExistingCluster:
        clientEndpoints: ['https://a:1']
        members:
        - name: src-0
          peerUrls: ['http://a:2380']
    labels: {a: b}
    replicas: 3
- case: join-client-http
  causes:
  - {field: spec.etcd, message: 'Invalid value: "object": when clientUrlTls is enabled, all bootstrapWithExistingCluster clientEndpoints must use https://', reason: FieldValueInvalid}
  code: 422
  message: 'Etcd.druid.gardener.cloud "main" is invalid: spec.etcd: Invalid value: "object": when clientUrlTls is enabled, all bootstrapWithExistingCluster clientEndpoints must use https://'
  spec:
    backup: {}
    etcd:
      bootstrapWithExistingCluster:
        clientEndpoints: ['http://a:2379']
        members:
        - name: src-0
          peerUrls: ['http://a:2380']
      clientUrlTls:
        clientTLSSecretRef: {name: c}
        serverTLSSecretRef: {name: s}
        tlsCASecretRef: {name: ca}
    labels: {a: b}
    replicas: 3
- case: join-no-url
  causes:
  - {field: spec.etcd, message: 'Invalid value: "object": when clientUrlTls is not enabled, all bootstrapWithExistingCluster clientEndpoints must use http://', reason: FieldValueInvalid}
  - {field: 'spec.etcd.bootstrapWithExistingCluster.clientEndpoints[0]', message: 'Invalid value: "string": must be a valid http:// or https:// URL (e.g., https://etcd-source-client.source-ns.svc:2379)', reason: FieldValueInvalid}
  code: 422
  message: 'Etcd.druid.gardener.cloud "main" is invalid: [spec.etcd: Invalid value: "object": when clientUrlTls is not enabled, all bootstrapWithExistingCluster clientEndpoints must use http://, spec.etcd.bootstrapWithExistingCluster.clientEndpoints[0]: Invalid value: "string": must be a valid http:// or https:// URL (e.g., https://etcd-source-client.source-ns.svc:2379)]'
  spec:
    backup: {}
    etcd:
      bootstrapWithExistingCluster:
        clientEndpoints: ['a:1']
        members:
        - name: src-0
          peerUrls: ['http://a:2380']
    labels: {a: b}
    replicas: 3
- case: join-no-peer-url
  causes:
  - {field: spec.etcd, message: 'Invalid value: "object": when peerUrlTls is not enabled, all bootstrapWithExistingCluster member peer URLs must use http://', reason: FieldValueInvalid}
  - {field: 'spec.etcd.bootstrapWithExistingCluster.members[0].peerUrls[0]', message: 'Invalid value: "string": must be a valid http:// or https:// URL (e.g., https://10.0.0.1:2380)', reason: FieldValueInvalid}
  code: 422
  message: 'Etcd.druid.gardener.cloud "main" is invalid: [spec.etcd: Invalid value: "object": when peerUrlTls is not enabled, all bootstrapWithExistingCluster member peer URLs must use http://, spec.etcd.bootstrapWithExistingCluster.members[0].peerUrls[0]: Invalid value: "string": must be a valid http:// or https:// URL (e.g., https://10.0.0.1:2380)]'
  spec:
    backup: {}
    etcd:
      bootstrapWithExistingCluster:
        clientEndpoints: ['http://a:2379']
        members:
        - name: src-0
          peerUrls: [a]
    labels: {a: b}
    replicas: 3
- case: transition-ScalingIn-more
  causes:
  - {field: <nil>, message: 'Invalid value: "object": Cannot scale out while a scale-in or bootstrap members removal is in progress.', reason: FieldValueInvalid}
  code: 422
  conditions:
  - {reason: ScalingIn, status: 'False', type: ScaleOperationComplete}
  message: 'Etcd.druid.gardener.cloud "trans" is invalid: <nil>: Invalid value: "object": Cannot scale out while a scale-in or bootstrap members removal is in progress.'
  spec:
    new:
      backup: {}
      etcd: {}
      labels: {a: b}
      replicas: 5
    old:
      backup: {}
      etcd: {}
      labels: {a: b}
      replicas: 3
- case: transition-ScalingIn-fewer
  causes: []
  code: 200
  conditions:
  - {reason: ScalingIn, status: 'False', type: ScaleOperationComplete}
  message: null
  spec:
    new:
      backup: {}
      etcd: {}
      labels: {a: b}
      replicas: 1
    old:
      backup: {}
      etcd: {}
      labels: {a: b}
      replicas: 3
- case: transition-ScalingIn-none
  causes:
  - {field: <nil>, message: 'Invalid value: "object": Cannot scale to 0 replicas while a scale-in or bootstrap members removal is in progress.', reason: FieldValueInvalid}
  code: 422
  conditions:
  - {reason: ScalingIn, status: 'False', type: ScaleOperationComplete}
  message: 'Etcd.druid.gardener.cloud "trans" is invalid: <nil>: Invalid value: "object": Cannot scale to 0 replicas while a scale-in or bootstrap members removal is in progress.'
  spec:
    new:
      backup: {}
      etcd: {}
      labels: {a: b}
      replicas: 0
    old:
      backup: {}
      etcd: {}
      labels: {a: b}
      replicas: 3
- case: transition-ScalingOut-more
  causes: []
  code: 200
  conditions:
  - {reason: ScalingOut, status: 'False', type: ScaleOperationComplete}
  message: null
  spec:
    new:
      backup: {}
      etcd: {}
      labels: {a: b}
      replicas: 5
    old:
      backup: {}
      etcd: {}
      labels: {a: b}
      replicas: 3
- case: transition-ScalingOut-fewer
  causes:
  - {field: <nil>, message: 'Invalid value: "object": Cannot scale in while a scale-out or bootstrap members removal operation is in progress.', reason: FieldValueInvalid}
  code: 422
  conditions:
  - {reason: ScalingOut, status: 'False', type: ScaleOperationComplete}
  message: 'Etcd.druid.gardener.cloud "trans" is invalid: <nil>: Invalid value: "object": Cannot scale in while a scale-out or bootstrap members removal operation is in progress.'
  spec:
    new:
      backup: {}
      etcd: {}
      labels: {a: b}
      replicas: 1
    old:
      backup: {}
      etcd: {}
      labels: {a: b}
      replicas: 3
- case: transition-ScalingOut-none
  causes: []
  code: 200
  conditions:
  - {reason: ScalingOut, status: 'False', type: ScaleOperationComplete}
  message: null
  spec:
    new:
      backup: {}
      etcd: {}
      labels: {a: b}
      replicas: 0
    old:
      backup: {}
      etcd: {}
      labels: {a: b}
      replicas: 3
- case: transition-BootstrapMembersRemoval-more
  causes:
  - {field: <nil>, message: 'Invalid value: "object": Cannot scale out while a scale-in or bootstrap members removal is in progress.', reason: FieldValueInvalid}
  code: 422
  conditions:
  - {reason: BootstrapMembersRemoval, status: 'False', type: ScaleOperationComplete}
  message: 'Etcd.druid.gardener.cloud "trans" is invalid: <nil>: Invalid value: "object": Cannot scale out while a scale-in or bootstrap members removal is in progress.'
  spec:
    new:
      backup: {}
      etcd: {}
      labels: {a: b}
      replicas: 5
    old:
      backup: {}
      etcd: {}
      labels: {a: b}
      replicas: 3
- case: transition-BootstrapMembersRemoval-fewer
  causes:
  - {field: <nil>, message: 'Invalid value: "object": Cannot scale in while a scale-out or bootstrap members removal operation is in progress.', reason: FieldValueInvalid}
  code: 422
  conditions:
  - {reason: BootstrapMembersRemoval, status: 'False', type: ScaleOperationComplete}
  message: 'Etcd.druid.gardener.cloud "trans" is invalid: <nil>: Invalid value: "object": Cannot scale in while a scale-out or bootstrap members removal operation is in progress.'
  spec:
    new:
      backup: {}
      etcd: {}
      labels: {a: b}
      replicas: 1
    old:
      backup: {}
      etcd: {}
      labels: {a: b}
      replicas: 3
- case: transition-BootstrapMembersRemoval-none
  causes:
  - {field: <nil>, message: 'Invalid value: "object": Cannot scale to 0 replicas while a scale-in or bootstrap members removal is in progress.', reason: FieldValueInvalid}
  code: 422
  conditions:
  - {reason: BootstrapMembersRemoval, status: 'False', type: ScaleOperationComplete}
  message: 'Etcd.druid.gardener.cloud "trans" is invalid: <nil>: Invalid value: "object": Cannot scale to 0 replicas while a scale-in or bootstrap members removal is in progress.'
  spec:
    new:
      backup: {}
      etcd: {}
      labels: {a: b}
      replicas: 0
    old:
      backup: {}
      etcd: {}
      labels: {a: b}
      replicas: 3
- case: transition-ScaleInRefused-more
  causes: []
  code: 200
  conditions:
  - {reason: ScaleInRefused, status: 'False', type: ScaleOperationComplete}
  message: null
  spec:
    new:
      backup: {}
      etcd: {}
      labels: {a: b}
      replicas: 5
    old:
      backup: {}
      etcd: {}
      labels: {a: b}
      replicas: 3
- case: transition-ScaleInRefused-fewer
  causes: []
  code: 200
  conditions:
  - {reason: ScaleInRefused, status: 'False', type: ScaleOperationComplete}
  message: null
  spec:
    new:
      backup: {}
      etcd: {}
      labels: {a: b}
      replicas: 1
    old:
      backup: {}
      etcd: {}
      labels: {a: b}
      replicas: 3
- case: transition-ScaleInRefused-none
  causes: []
  code: 200
  conditions:
  - {reason: ScaleInRefused, status: 'False', type: ScaleOperationComplete}
  message: null
  spec:
    new:
      backup: {}
      etcd: {}
      labels: {a: b}
      replicas: 0
    old:
      backup: {}
      etcd: {}
      labels: {a: b}
      replicas: 3
- case: transition-scaled-more
  causes: []
  code: 200
  conditions:
  - {reason: ScalingIn, status: 'True', type: ScaleOperationComplete}
  message: null
  spec:
    new:
      backup: {}
      etcd: {}
      labels: {a: b}
      replicas: 5
    old:
      backup: {}
      etcd: {}
      labels: {a: b}
      replicas: 3
- case: transition-scaled-from-none
  causes: []
  code: 200
  conditions:
  - {reason: ScalingIn, status: 'False', type: ScaleOperationComplete}
  message: null
  spec:
    new:
      backup: {}
      etcd: {}
      labels: {a: b}
      replicas: 1
    old:
      backup: {}
      etcd: {}
      labels: {a: b}
      replicas: 0
- case: transition-external-added
  causes:
  - {field: spec, message: 'Invalid value: "object": etcd.spec.externallyManagedMemberAddresses field must only be set during creation.', reason: FieldValueInvalid}
  code: 422
  message: 'Etcd.druid.gardener.cloud "trans" is invalid: spec: Invalid value: "object": etcd.spec.externallyManagedMemberAddresses field must only be set during creation.'
  spec:
    new:
      backup: {}
      etcd: {}
      externallyManagedMemberAddresses: [a]
      labels: {a: b}
      replicas: 1
    old:
      backup: {}
      etcd: {}
      labels: {a: b}
      replicas: 1
- case: transition-external-removed
  causes:
  - {field: spec, message: 'Invalid value: "object": etcd.spec.externallyManagedMemberAddresses field must only be set during creation.', reason: FieldValueInvalid}
  code: 422
  message: 'Etcd.druid.gardener.cloud "trans" is invalid: spec: Invalid value: "object": etcd.spec.externallyManagedMemberAddresses field must only be set during creation.'
  spec:
    new:
      backup: {}
      etcd: {}
      labels: {a: b}
      replicas: 1
    old:
      backup: {}
      etcd: {}
      externallyManagedMemberAddresses: [a]
      labels: {a: b}
      replicas: 1
- case: transition-external-changed
  causes: []
  code: 200
  message: null
  spec:
    new:
      backup: {}
      etcd: {}
      externallyManagedMemberAddresses: [b, c]
      labels: {a: b}
      replicas: 2
    old:
      backup: {}
      etcd: {}
      externallyManagedMemberAddresses: [a]
      labels: {a: b}
      replicas: 1
- case: transition-join-added
  causes:
  - {field: spec.etcd, message: 'Invalid value: "object": etcd.spec.etcd.bootstrapWithExistingCluster cannot be added after the Etcd resource has been created', reason: FieldValueInvalid}
  code: 422
  message: 'Etcd.druid.gardener.cloud "trans" is invalid: spec.etcd: Invalid value: "object": etcd.spec.etcd.bootstrapWithExistingCluster cannot be added after the Etcd resource has been created'
  spec:
    new:
      backup: {}
      etcd:
        bootstrapWithExistingCluster:
          clientEndpoints: ['http://a:2379']
          members:
          - name: src-0
            peerUrls: ['http://a:2380']
      labels: {a: b}
      replicas: 1
    old:
      backup: {}
      etcd: {}
      labels: {a: b}
      replicas: 1
- case: transition-join-removed
  causes: []
  code: 200
  message: null
  spec:
    new:
      backup: {}
      etcd: {}
      labels: {a: b}
      replicas: 1
    old:
      backup: {}
      etcd:
        bootstrapWithExistingCluster:
          clientEndpoints: ['http://a:2379']
          members:
          - name: src-0
            peerUrls: ['http://a:2380']
      labels: {a: b}
      replicas: 1
- case: transition-join-members
  causes: []
  code: 200
  message: null
  spec:
    new:
      backup: {}
      etcd:
        bootstrapWithExistingCluster:
          clientEndpoints: ['http://a:2379']
          members:
          - name: src-0
            peerUrls: ['http://a:2380']
      labels: {a: b}
      replicas: 1
    old:
      backup: {}
      etcd: &id003
        bootstrapWithExistingCluster:
          clientEndpoints: ['http://a:2379']
          members:
          - name: src-0
            peerUrls: ['http://a:2380']
          - name: src-1
            peerUrls: ['http://a:2380']
      labels: {a: b}
      replicas: 1
- case: transition-join-members-too-early
  causes:
  - {field: <nil>, message: 'Invalid value: "object": etcd.spec.etcd.bootstrapWithExistingCluster.members cannot be modified while the bootstrap is in progress', reason: FieldValueInvalid}
  code: 422
  conditions:
  - {reason: x, status: 'False', type: BootstrappedWithExistingCluster}
  message: 'Etcd.druid.gardener.cloud "trans" is invalid: <nil>: Invalid value: "object": etcd.spec.etcd.bootstrapWithExistingCluster.members cannot be modified while the bootstrap is in progress'
  spec:
    new:
      backup: {}
      etcd:
        bootstrapWithExistingCluster:
          clientEndpoints: ['http://a:2379']
          members:
          - name: src-0
            peerUrls: ['http://a:2380']
      labels: {a: b}
      replicas: 1
    old:
      backup: {}
      etcd: *id003
      labels: {a: b}
      replicas: 1
- case: transition-join-members-joined
  causes: []
  code: 200
  conditions:
  - {reason: x, status: 'True', type: BootstrappedWithExistingCluster}
  message: null
  spec:
    new:
      backup: {}
      etcd:
        bootstrapWithExistingCluster:
          clientEndpoints: ['http://a:2379']
          members:
          - name: src-0
            peerUrls: ['http://a:2380']
      labels: {a: b}
      replicas: 1
    old:
      backup: {}
      etcd: *id003
      labels: {a: b}
      replicas: 1
- case: transition-join-endpoints-too-early
  causes:
  - {field: <nil>, message: 'Invalid value: "object": etcd.spec.etcd.bootstrapWithExistingCluster.clientEndpoints cannot be modified while the bootstrap is in progress', reason: FieldValueInvalid}
  code: 422
  conditions:
  - {reason: x, status: 'False', type: BootstrappedWithExistingCluster}
  message: 'Etcd.druid.gardener.cloud "trans" is invalid: <nil>: Invalid value: "object": etcd.spec.etcd.bootstrapWithExistingCluster.clientEndpoints cannot be modified while the bootstrap is in progress'
  spec:
    new:
      backup: {}
      etcd:
        bootstrapWithExistingCluster:
          clientEndpoints: ['http://b:1']
          members:
          - name: src-0
            peerUrls: ['http://a:2380']
      labels: {a: b}
      replicas: 1
    old:
      backup: {}
      etcd:
        bootstrapWithExistingCluster:
          clientEndpoints: ['http://a:2379']
          members:
          - name: src-0
            peerUrls: ['http://a:2380']
      labels: {a: b}
      replicas: 1
- case: transition-join-members-while-scaling
  causes:
  - {field: <nil>, message: 'Invalid value: "object": Cannot remove bootstrap members while scale-in or scale-out is in progress.', reason: FieldValueInvalid}
  code: 422
  conditions:
  - {reason: ScalingOut, status: 'False', type: ScaleOperationComplete}
  message: 'Etcd.druid.gardener.cloud "trans" is invalid: <nil>: Invalid value: "object": Cannot remove bootstrap members while scale-in or scale-out is in progress.'
  spec:
    new:
      backup: {}
      etcd:
        bootstrapWithExistingCluster:
          clientEndpoints: ['http://a:2379']
          members:
          - name: src-0
            peerUrls: ['http://a:2380']
      labels: {a: b}
      replicas: 1
    old:
      backup: {}
      etcd: *id003
      labels: {a: b}
      replicas: 1
- case: transition-join-removed-while-scaling
  causes:
  - {field: <nil>, message: 'Invalid value: "object": Cannot unset bootstrapWithExistingCluster while scale-in or scale-out is in progress.', reason: FieldValueInvalid}
  code: 422
  conditions:
  - {reason: ScalingIn, status: 'False', type: ScaleOperationComplete}
  message: 'Etcd.druid.gardener.cloud "trans" is invalid: <nil>: Invalid value: "object": Cannot unset bootstrapWithExistingCluster while scale-in or scale-out is in progress.'
  spec:
    new:
      backup: {}
      etcd: {}
      labels: {a: b}
      replicas: 1
    old:
      backup: {}
      etcd:
        bootstrapWithExistingCluster:
          clientEndpoints: ['http://a:2379']
          members:
          - name: src-0
            peerUrls: ['http://a:2380']
      labels: {a: b}
      replicas: 1
- case: transition-join-removed-while-removed
  causes: []
  code: 200
  conditions:
  - {reason: BootstrapMembersRemoval, status: 'False', type: ScaleOperationComplete}
  message: null
  spec:
    new:
      backup: {}
      etcd: {}
      labels: {a: b}
      replicas: 1
    old:
      backup: {}
      etcd:
        bootstrapWithExistingCluster:
          clientEndpoints: ['http://a:2379']
          members:
          - name: src-0
            peerUrls: ['http://a:2380']
      labels: {a: b}
      replicas: 1
- case: transition-volumes-added
  causes: []
  code: 200
  message: null
  spec:
    new:
      backup: {}
      etcd: {}
      labels: {a: b}
      replicas: 1
      volumes:
      - *id002
    old:
      backup: {}
      etcd: {}
      labels: {a: b}
      replicas: 1
