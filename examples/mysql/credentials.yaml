# The root password used by mysql.yaml
apiVersion: v1
kind: Secret
metadata:
  name: mysql-secret
stringData:
  password: swordfish
