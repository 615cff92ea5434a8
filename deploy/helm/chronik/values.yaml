image:
  # No image is published: push the archive of `cargo xtask dist` to your registry, and name it here.
  repository: localhost/chronik
  # Default: the chart's appVersion.
  tag: ""
  pullPolicy: IfNotPresent
  pullSecrets: []

# Pod N is node N. Before lowering this, run `chronik cluster remove-node N --wait` for each pod that goes.
replicas: 3
# The first pods form the metadata quorum, and further pods join as brokers. Set it before the first install.
voters: 3
clusterDomain: cluster.local

# Node settings by name, such as `num.partitions: 6`. A change restarts the pods one by one.
config: {}
# Topics to create at start, as NAME[:PARTITIONS[:REPLICAS]].
topics: []

clusterSecret:
  # A Secret with the key `secret`. Default: one is generated, and kept across upgrades. Tools that only render
  # the chart cannot read it back, and need this value.
  existingSecret: ""

tls:
  # A Secret with tls.crt, tls.key and ca.crt turns on TLS for clients, between nodes and for HTTP. The certificate
  # must name the Service and *.NAME-headless.NAMESPACE.svc.cluster.local. A renewed one needs no restart.
  existingSecret: ""

auth:
  # A Secret with one password per user name turns on SCRAM logins and ACLs. It must have the key `admin`.
  existingSecret: ""
  # Users to create unless they exist. Each item of `acls` has the arguments of one `chronik acl add`:
  #   - name: billing
  #     acls:
  #       - [--consumer, --topic, orders, --group, billing]
  users: []

persistence:
  size: 20Gi
  storageClass: ""

# A node sizes its memory budget by the container's limit.
resources:
  requests:
    cpu: 500m
    memory: 1Gi
  limits:
    memory: 1Gi

# How long a terminating pod waits until it can stop without interrupting the service.
preStopWaitSeconds: 60

extraEnv: []
podAnnotations: {}
nodeSelector: {}
tolerations: []
# Default: prefer one pod per Kubernetes node.
affinity: {}
