# Prices in USD per hour, by instance type, zone ("*" is any other) and capacity type. Read at startup.
# Unlisted offerings have no price, or the catalog's with --keep-rest.
apiVersion: v1
kind: ConfigMap
metadata:
  name: unmoor-prices
  namespace: karpenter
  labels:
    app.kubernetes.io/name: unmoor
data:
  prices.json: |
    {
      "m5.large": {"*": {"on-demand": 0.088, "spot": 0.031}},
      "c6a.large": {"us-east-1a": {"on-demand": 0.071}, "*": {"on-demand": 0.078}}
    }
