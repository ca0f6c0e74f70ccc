apiVersion: apps/v1
kind: Deployment
metadata:
  name: druid
  namespace: druid-system
spec:
  template:
    spec:
      containers:
      - env:
        - name: IMAGEVECTOR_OVERWRITE
          value: /etc/druid-images/images.yaml
        name: druid
        volumeMounts:
        - mountPath: /etc/druid-images
          name: druid-images
          readOnly: true
      volumes:
      - configMap:
          name: druid-images
        name: druid-images
