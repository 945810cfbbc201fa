# The manifests, plus a Job that creates the cluster. Install with: kubectl apply -k cluster/kubernetes-install
# Apply cluster/kubernetes for every later change, because a Job can't be modified.
apiVersion: kustomize.config.k8s.io/v1beta1
kind: Kustomization
resources:
  - ../kubernetes
  - ../kubernetes/bootstrap
