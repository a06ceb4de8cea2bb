image: {repository: registry.example/unmoor}
mode: beside
observe: true
