{{- include "druid.check" . -}}
{{- include "druid.checkVersionEntries" . -}}
{{- include "druid.checkImages" . -}}
{{- $imageVector := include "druid.imageVector" . -}}
apiVersion: apps/v1
kind: Deployment
metadata:
  name: druid
  namespace: {{ .Release.Namespace }}
  labels:
    {{- include "druid.labels" . | nindent 4 }}
spec:
  replicas: {{ .Values.replicas }}
  {{- if ne (include "druid.elected" .) "true" }}
  # Without leader election, the old and the new pod must not overlap.
  strategy:
    type: Recreate
  {{- end }}
  selector:
    matchLabels:
      {{- include "druid.selector" . | nindent 6 }}
  template:
    metadata:
      labels:
        {{- include "druid.selector" . | nindent 8 }}
        {{- with .Values.podLabels }}
        {{- toYaml . | nindent 8 }}
        {{- end }}
      annotations:
        # The operator reads its configuration only at startup, so a change must replace the pod.
        checksum/config: {{ include "druid.config" . | sha256sum }}
        {{- with $imageVector }}
        checksum/images: {{ sha256sum . }}
        {{- end }}
        {{- with .Values.podAnnotations }}
        {{- toYaml . | nindent 8 }}
        {{- end }}
    spec:
      serviceAccountName: {{ .Values.serviceAccount.name | quote }}
      {{- with .Values.priorityClassName }}
      priorityClassName: {{ quote . }}
      {{- end }}
      # Enough to stop the controllers, release the Lease and finish open requests.
      terminationGracePeriodSeconds: 20
      securityContext:
        runAsNonRoot: true
        runAsUser: 65532
        runAsGroup: 65532
        seccompProfile:
          type: RuntimeDefault
      {{- with .Values.imagePullSecrets }}
      imagePullSecrets:
        {{- toYaml . | nindent 8 }}
      {{- end }}
      {{- with .Values.nodeSelector }}
      nodeSelector:
        {{- toYaml . | nindent 8 }}
      {{- end }}
      {{- with .Values.affinity }}
      affinity:
        {{- toYaml . | nindent 8 }}
      {{- end }}
      {{- with .Values.tolerations }}
      tolerations:
        {{- toYaml . | nindent 8 }}
      {{- end }}
      {{- with .Values.topologySpreadConstraints }}
      topologySpreadConstraints:
        {{- toYaml . | nindent 8 }}
      {{- end }}
      volumes:
      - name: druid-config
        configMap:
          name: druid-config
      {{- if $imageVector }}
      - name: druid-images
        configMap:
          name: druid-images
      {{- end }}
      containers:
      - name: druid
        image: {{ include "druid.operatorImage" . | quote }}
        imagePullPolicy: {{ .Values.image.imagePullPolicy }}
        args:
        - operator
        - --config=/etc/druid/config.yaml
        {{- with .Values.namespaces }}
        - --namespace={{ join "," . }}
        {{- end }}
        env:
        - name: POD_NAME
          valueFrom:
            fieldRef:
              fieldPath: metadata.name
        - name: POD_NAMESPACE
          valueFrom:
            fieldRef:
              fieldPath: metadata.namespace
        - name: POD_UID
          valueFrom:
            fieldRef:
              fieldPath: metadata.uid
        {{- if $imageVector }}
        - name: IMAGEVECTOR_OVERWRITE
          value: /etc/druid-images/images.yaml
        {{- end }}
        ports:
        - name: metrics
          containerPort: {{ include "druid.port" . }}
        {{- if eq (include "druid.protects" .) "true" }}
        - name: webhook
          containerPort: {{ include "druid.webhookPort" . }}
        {{- end }}
        readinessProbe:
          httpGet:
            path: /readyz
            port: metrics
          periodSeconds: 2
        livenessProbe:
          httpGet:
            path: /healthz
            port: metrics
          periodSeconds: 10
        {{- with .Values.resources }}
        resources:
          {{- toYaml . | nindent 10 }}
        {{- end }}
        securityContext:
          allowPrivilegeEscalation: false
          capabilities:
            drop:
            - ALL
          readOnlyRootFilesystem: true
        volumeMounts:
        - name: druid-config
          mountPath: /etc/druid
          readOnly: true
        {{- if $imageVector }}
        - name: druid-images
          mountPath: /etc/druid-images
          readOnly: true
        {{- end }}
---
apiVersion: v1
kind: Service
metadata:
  name: druid-metrics
  namespace: {{ .Release.Namespace }}
  labels:
    {{- include "druid.labels" . | nindent 4 }}
spec:
  selector:
    {{- include "druid.selector" . | nindent 4 }}
  ports:
  - name: metrics
    port: {{ include "druid.port" . }}
    targetPort: metrics
{{- if gt (int .Values.replicas) 1 }}
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: druid
  namespace: {{ .Release.Namespace }}
  labels:
    {{- include "druid.labels" . | nindent 4 }}
spec:
  maxUnavailable: 1
  # Unready replicas must not block a node drain.
  unhealthyPodEvictionPolicy: AlwaysAllow
  selector:
    matchLabels:
      {{- include "druid.selector" . | nindent 6 }}
{{- end }}
