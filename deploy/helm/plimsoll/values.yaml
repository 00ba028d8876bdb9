# docs/tasks/kubernetes.md explains these values, and docs/reference/configuration.md the keys in `settings`.
image: localhost/plimsoll:latest
imagePullSecrets: []
clusterDomain: cluster.local
# No two controllers and no two storage nodes on one host. Turn it off to try the chart on one machine.
oneServerPerHost: true
# Longest time that a pod waits for its turn to stop. Then it stops anyway.
stopWaitSeconds: 86400
serviceAccountAnnotations: {}
# For all pods.
podAnnotations: {}
priorityClassName: ""
# User and group of the processes and their files. With `any` the platform chooses, as OpenShift does.
userId: 65532
# Stops all servers and keeps their claims, for a back-up or a restore.
stopped: false
# While stopped: gives the data in the claims this new cluster id, of 32 hexadecimal digits.
restoreAs: ""

controllers:
  count: 3  # 1, 3 or 5; it can't be changed later
  replaced: {}  # after the loss of a volume: {former id: new id}
  storage: {size: 1Gi, className: "", annotations: {}}
  resources:
    requests: {cpu: 100m, memory: 256Mi}
    limits: {memory: 1Gi}
  settings: {balance_replicas: true}
  env: []
  nodeSelector: {}
  tolerations: []

nodes:
  count: 3
  storage: {size: 20Gi, className: "", annotations: {}}  # the annotations go on each claim, for a resizer
  resources:
    requests: {cpu: 500m, memory: 1Gi}
    limits: {memory: 2Gi}
  settings: {}
  env: []
  nodeSelector: {}
  tolerations: []

# Kafka clients outside of Kubernetes. In `host` and `annotations`, {n} stands for the number of the node.
external:
  type: ""  # NodePort or LoadBalancer
  host: ""  # such as kafka-{n}.example.com; NodePort without it advertises the address of the pod's host
  nodePortBase: 31000  # node n gets this port + n
  annotations: {}

# Set `secret` or `issuer`.
tls:
  secret: ""  # with ca.crt, tls.crt and tls.key
  issuer: {}  # of cert-manager, such as {name: company, kind: ClusterIssuer}
  plaintextInside: false  # also serve Kafka clients in Kubernetes without TLS, at port 9093

# Users need TLS. Each secret has the key `password`.
# - {name: admin, secret: admin-password, admin: true}
# - {name: app, secret: app-password, permissions: [{topic: "orders*", allow: [produce, consume]}]}
users: []

# The chart installs a cluster without TLS or without users only if you say so here.
insecure:
  inside: false  # everyone in Kubernetes may do everything; with TLS, everyone with a certificate of its authority
  outside: false  # `external` without TLS: everyone who reaches these ports may do everything

# For the Prometheus operator.
monitoring:
  enabled: false  # also lets the metrics name topics and groups to everyone who reaches the pods
  rules: true  # one release for each Prometheus needs them
  labels: {}

console:
  enabled: false
  readOnly: true
  hosts: []  # further names under which browsers reach it
  tlsSecret: ""  # with tls.crt and tls.key; needed with tls.secret
  schemaRegistry: ""  # URL; the console then shows Avro and Protobuf records as JSON

# Give it `secret`, `role`, or the variables with the keys in nodes.env.
objectStore:
  url: ""  # s3://BUCKET/PREFIX
  region: ""
  endpoint: ""  # of a server that is compatible with S3
  secret: ""  # its key `credentials` has the file with the access keys
  role: false  # use the role of the pod; see serviceAccountAnnotations
