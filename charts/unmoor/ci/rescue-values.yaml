image: {repository: registry.example/unmoor}
mode: rescue
clusterName: shop
redfish: {secret: redfish}
