image: {repository: registry.example/unmoor}
mode: beside
