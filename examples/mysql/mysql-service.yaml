# Headless Service for per-pod DNS names: mysql-0.mysql is the primary
apiVersion: v1
kind: Service
metadata:
  name: mysql
spec:
  clusterIP: None
  selector:
    app: mysql
  ports:
  - port: 3306
