# The controller with `--cloud aws`. See docs/without-karpenter/aws.md.
apiVersion: kustomize.config.k8s.io/v1beta1
kind: Kustomization
resources:
  - ../namespace.yaml
  - ../rbac.yaml
  - ../record.yaml # needs Kubernetes 1.30
  - ../deployment.yaml
  - settings.yaml
patches:
  - path: deployment-patch.yaml
images:
  - name: unmoor
    newName: registry.example/unmoor # your image
