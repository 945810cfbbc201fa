# The manifests, plus a Job that creates the cluster. Install with: kubectl apply -k cluster/kubernetes-install
# Apply cluster/kubernetes for every later change, so that lost volumes never result in a new, empty cluster.
apiVersion: kustomize.config.k8s.io/v1beta1
kind: Kustomization
resources:
  - ../kubernetes
  - ../kubernetes/bootstrap
