{{- if eq (include "druid.protects" .) "true" }}
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: druid-webhook
  namespace: {{ .Release.Namespace }}
  labels:
    {{- include "druid.labels" . | nindent 4 }}
rules:
# The operator keeps the webhook's certificate in a Secret. RBAC cannot restrict `create` by name.
- apiGroups:
  - ""
  resources:
  - secrets
  verbs:
  - create
- apiGroups:
  - ""
  resources:
  - secrets
  resourceNames:
  - druid-webhook-tls
  verbs:
  - get
  - list
  - patch
  - watch
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  name: druid-webhook
  namespace: {{ .Release.Namespace }}
  labels:
    {{- include "druid.labels" . | nindent 4 }}
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: Role
  name: druid-webhook
subjects:
- kind: ServiceAccount
  name: {{ .Values.serviceAccount.name | quote }}
  namespace: {{ .Release.Namespace }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: druid-webhook
  labels:
    {{- include "druid.labels" . | nindent 4 }}
rules:
# The operator writes its CA to caBundle.
- apiGroups:
  - admissionregistration.k8s.io
  resources:
  - validatingwebhookconfigurations
  resourceNames:
  - druid-webhook
  verbs:
  - get
  - list
  - update
  - watch
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata:
  name: druid-webhook
  labels:
    {{- include "druid.labels" . | nindent 4 }}
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: ClusterRole
  name: druid-webhook
subjects:
- kind: ServiceAccount
  name: {{ .Values.serviceAccount.name | quote }}
  namespace: {{ .Release.Namespace }}
---
apiVersion: v1
kind: Service
metadata:
  name: druid-webhook
  namespace: {{ .Release.Namespace }}
  labels:
    {{- include "druid.labels" . | nindent 4 }}
spec:
  selector:
    {{- include "druid.selector" . | nindent 4 }}
  ports:
  - name: webhook
    port: 443
    targetPort: {{ include "druid.webhookPort" . }}
---
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingWebhookConfiguration
metadata:
  name: druid-webhook
  labels:
    {{- include "druid.labels" . | nindent 4 }}
# The names and rules match the webhooks of etcd-druid v0.37.1.
webhooks:
- name: etcdcomponents.webhooks.druid.gardener.cloud
  admissionReviewVersions:
  - v1
  # The operator sets caBundle.
  clientConfig:
    service:
      name: druid-webhook
      namespace: {{ .Release.Namespace }}
      path: /webhooks/etcdcomponents
      port: 443
  failurePolicy: Fail
  matchPolicy: Exact
  {{- with .Values.namespaces }}
  namespaceSelector:
    matchExpressions:
    - key: kubernetes.io/metadata.name
      operator: In
      values:
      {{- toYaml . | nindent 6 }}
  {{- end }}
  # An update matches if either the old or the new object has the label.
  objectSelector:
    matchLabels:
      app.kubernetes.io/managed-by: etcd-druid
  rules:
  - apiGroups:
    - ""
    apiVersions:
    - v1
    operations:
    - UPDATE
    - DELETE
    resources:
    - serviceaccounts
    scope: Namespaced
  - apiGroups:
    - ""
    apiVersions:
    - v1
    operations:
    - UPDATE
    - DELETE
    resources:
    - services
    scope: Namespaced
  - apiGroups:
    - ""
    apiVersions:
    - v1
    operations:
    - UPDATE
    - DELETE
    resources:
    - configmaps
    scope: Namespaced
  - apiGroups:
    - "rbac.authorization.k8s.io"
    apiVersions:
    - v1
    operations:
    - UPDATE
    - DELETE
    resources:
    - roles
    scope: Namespaced
  - apiGroups:
    - "rbac.authorization.k8s.io"
    apiVersions:
    - v1
    operations:
    - UPDATE
    - DELETE
    resources:
    - rolebindings
    scope: Namespaced
  - apiGroups:
    - "apps"
    apiVersions:
    - v1
    operations:
    - UPDATE
    - DELETE
    resources:
    - statefulsets
    scope: Namespaced
  - apiGroups:
    - "policy"
    apiVersions:
    - v1
    operations:
    - UPDATE
    - DELETE
    resources:
    - poddisruptionbudgets
    scope: Namespaced
  - apiGroups:
    - "coordination.k8s.io"
    apiVersions:
    - v1
    operations:
    - UPDATE
    - DELETE
    resources:
    - leases
    scope: Namespaced
  - apiGroups:
    - ""
    apiVersions:
    - v1
    # Updates are allowed because volume expansion is harmless.
    operations:
    - DELETE
    resources:
    - persistentvolumeclaims
    scope: Namespaced
  - apiGroups:
    - "batch"
    apiVersions:
    - v1
    operations:
    - UPDATE
    - DELETE
    resources:
    - jobs
    scope: Namespaced
  sideEffects: None
  timeoutSeconds: 10
- name: stsscale.etcdcomponents.webhooks.druid.gardener.cloud
  # The scale subresource has no labels, but it has the StatefulSet's immutable selector. Other StatefulSets must not depend
  # on the operator.
  matchConditions:
  - name: belongs-to-an-etcd
    expression: >-
      has(oldObject.status.selector) &&
      'app.kubernetes.io/managed-by=etcd-druid' in oldObject.status.selector.split(',')
  admissionReviewVersions:
  - v1
  # The operator sets caBundle.
  clientConfig:
    service:
      name: druid-webhook
      namespace: {{ .Release.Namespace }}
      path: /webhooks/etcdcomponents
      port: 443
  failurePolicy: Fail
  matchPolicy: Exact
  {{- with .Values.namespaces }}
  namespaceSelector:
    matchExpressions:
    - key: kubernetes.io/metadata.name
      operator: In
      values:
      {{- toYaml . | nindent 6 }}
  {{- end }}
  rules:
  - apiGroups:
    - "apps"
    apiVersions:
    - v1
    operations:
    - UPDATE
    resources:
    - statefulsets/scale
    scope: Namespaced
  sideEffects: None
  timeoutSeconds: 10
{{- end }}
