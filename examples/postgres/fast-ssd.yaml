# The StorageClass used by postgres.yaml. stead provisions one local directory per volume.
# On another cluster, change the provisioner.
apiVersion: storage.k8s.io/v1
kind: StorageClass
metadata:
  name: fast-ssd
provisioner: stead.dev/local
reclaimPolicy: Retain
volumeBindingMode: WaitForFirstConsumer
