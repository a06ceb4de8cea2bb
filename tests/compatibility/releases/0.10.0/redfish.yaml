defaults:
  username: unmoor
  password: 'not: a #secret'
  caFile: ca.crt
  system: /redfish/v1/Systems/1
nodes:
  worker-1:
    address: https://worker-1.bmc.example
  worker-2:
    address: https://[2001:db8::2]:8443/
    system: /redfish/v1/Systems/System.Embedded.1
    username: reader
    password: '0123'
    caFile: ''
    tlsServerName: worker-2.bmc.example
    verifyUUID: false
