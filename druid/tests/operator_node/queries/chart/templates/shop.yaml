apiVersion: v1
kind: Secret
metadata:
  name: password
stringData:
  password: swordfish
---
apiVersion: v1
kind: Service
metadata:
  name: web
spec:
  selector: { app: web }
  ports: [{ port: 80 }]
---
apiVersion: apps/v1
kind: Deployment
metadata:
  name: web
spec:
  selector:
    matchLabels: { app: web }
  template:
    metadata:
      labels: { app: web }
    spec:
      containers:
      - name: web
        # An upgrade changes one field and removes another. Both require that Helm owns the fields.
        image: web.invalid/web:{{ .Release.Revision }}
        {{- if .Release.IsInstall }}
        env: [{ name: FIRST_RUN, value: "true" }]
        {{- end }}
