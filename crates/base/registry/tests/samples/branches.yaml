apiVersion: stead.dev/v1
kind: Branch
metadata: {name: staging, namespace: default}
spec: {scrub: {shop: "update users set email = id"}, empty: [uploads], schedule: "0 5 * * *"}
