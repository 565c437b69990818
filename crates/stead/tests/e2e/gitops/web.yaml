# An application that is Ready once its script has created /ready.
apiVersion: apps/v1
kind: Deployment
metadata: {name: web}
spec:
  selector: {matchLabels: {app: web}}
  template:
    metadata: {labels: {app: web}}
    spec:
      terminationGracePeriodSeconds: 0
      containers:
      - name: web
        image: web:1
        imagePullPolicy: Never
        command: [sh, -c, "$SCRIPT"]
        readinessProbe: {exec: {command: [test, -e, /ready]}, periodSeconds: 1}
