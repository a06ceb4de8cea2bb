image: {repository: registry.example/unmoor}
mode: standalone
clusterName: shop
aws: {region: us-east-1}
