image:
  # The chart of a release names the published image. In the source tree, this is the image of `cargo xtask dist`.
  repository: localhost/chronik
  # Default: the chart's appVersion.
  tag: ""
  pullPolicy: IfNotPresent
  pullSecrets: []

# Pod N is node N. `helm upgrade` with a lower number removes the nodes from the cluster first, or fails.
# 0 stops all pods and removes nothing.
replicas: 3
# The first pods form the metadata quorum, and further pods join as brokers. Set it before the first install.
voters: 3
clusterDomain: cluster.local

# Node settings by name, such as `num.partitions: 6` or `--set config.num.partitions=6`. A change restarts the pods
# one by one.
config: {}
# `helm upgrade` refuses invalid settings, and a restart of healthy pods while another is down. To override that once,
# set the number of the revision, which a refusal names.
skipChecksInRevision: 0
# Whether a Job validates the settings first. Turn it off if they name files that only a node's pod gets, as from Vault.
checkSettings: true
# Topics to create at start, as NAME[:PARTITIONS[:REPLICAS]].
topics: []

# A Job runs `chronik apply` after each install and upgrade. Passwords come from the Secret of `auth`.
apply:
  # The text of a file, as from `--set-file apply.file=cluster.yaml`.
  file: ""
  # A ConfigMap with YAML files, and the schemas that they name.
  existingConfigMap: ""
  # To confirm once a change that deletes records or moves keys, set the number of the revision.
  confirmInRevision: 0

clusterSecret:
  # A Secret with the key `secret`. Default: one is generated, and kept across upgrades. Tools that only render
  # the chart cannot read it back, and need this value.
  existingSecret: ""

tls:
  # TLS for clients, between nodes and for HTTP, with a generated CA. auto turns it on in a new release, and changes
  # nothing in an installed one. Without TLS, HTTP passwords travel unencrypted.
  enabled: auto
  # Instead, a Secret with tls.crt, tls.key and ca.crt. The certificate must name the Service and
  # *.NAME-headless.NAMESPACE.svc.cluster.local. A renewed one needs no restart.
  existingSecret: ""

auth:
  # SCRAM logins and ACLs, with generated passwords for `admin` and the users below. auto is as for TLS.
  enabled: auto
  # Instead, a Secret with one password per user name. It must have the key `admin`.
  existingSecret: ""
  # Users to create unless they exist. Each item of `acls` has the arguments of one `chronik acl add`:
  #   - name: billing
  #     acls:
  #       - [--consumer, --topic, orders, --group, billing]
  users: []

# Single sign-on for the console, with OpenID Connect. It needs `auth`. Further chronik.oidc.* settings
# go into `config`.
oidc:
  # The provider's issuer URL turns it on.
  issuer: ""
  clientId: ""
  # A Secret with the key `client-secret`. Its keys become files in /etc/chronik-oidc, and a change needs no restart.
  existingSecret: ""
  # Where users open the console. The provider must allow the redirect URI URL/oidc-callback.
  consoleUrl: ""
  # The claims with a user's name and groups. Defaults: sub and groups.
  nameClaim: ""
  groupsClaim: ""

# Alerts about the cluster, its groups and its clients.
alerts:
  # A Secret with the key `url`, a webhook, and optionally `heartbeat-url`. Restart the pods after a change.
  existingSecret: ""
  # auto, json, slack or ntfy.
  format: auto
  # Names the cluster in alerts. Default: NAMESPACE/RELEASE.
  clusterName: ""

# The schema registry, on port 8081 of the Service. It has the TLS and the logins of the values above.
schemaRegistry:
  enabled: false

backup:
  # s3://BUCKET/PREFIX, gs://BUCKET/PREFIX or az://CONTAINER/PREFIX turns the backup on. For file:///PATH, mount a
  # volume that all pods share with extraVolumes.
  url: ""
  # A Secret whose keys become variables, such as AWS_ACCESS_KEY_ID, and files in /etc/chronik-backup.
  existingSecret: ""
  # For a workload identity. With annotations, the pods get a ServiceAccount with the release's full name.
  serviceAccountAnnotations: {}
  podLabels: {}
  # Whether the nodes may ask instance metadata for an identity, as on GKE.
  instanceCredentials: false
  # A CronJob that reads and checks the whole backup with `chronik backup verify`, and fails if an object is damaged.
  verify:
    # Such as "0 3 * * 0". Empty: no CronJob.
    schedule: ""
    # Topic names and options, such as [--rate, 50MB].
    args: []

# A Deployment that keeps this cluster a copy of another, with `chronik migrate copy`.
migrate:
  # The source's brokers turn it on. Empty it after the promotion.
  from: ""
  # Further options, such as [--match, "orders.*", --rate, 50MB, --acls].
  args: [--all]
  # A Secret with the source's `client.properties`. Its keys become files in /etc/chronik-source.
  existingSecret: ""
  resources:
    requests:
      cpu: 250m
      memory: 256Mi
    limits:
      memory: 512Mi

# Access from outside Kubernetes, through one Service per pod.
external:
  enabled: false
  # LoadBalancer or NodePort.
  type: LoadBalancer
  # The host that a pod advertises, such as $(POD_NAME).kafka.example.com. Default: the address of its load balancer,
  # or for NodePort the IP address of its Kubernetes node.
  host: ""
  # The port of the load balancers.
  port: 9094
  # Pod N gets this node port plus N. Default: Kubernetes chooses.
  firstNodePort: 0
  # For each Service. $(POD_NAME) in a value is replaced.
  annotations: {}
  loadBalancerSourceRanges: []
  # Local keeps the clients' IP addresses, for ACLs and connection limits.
  externalTrafficPolicy: Cluster
  # Without `auth`, every client that reaches the Services may do everything.
  allowWithoutAuth: false

# Sets broker.rack to a label of the pod's Kubernetes node. It creates a ClusterRole that may read nodes.
rack:
  enabled: false
  label: topology.kubernetes.io/zone

# For the Prometheus Operator.
serviceMonitor:
  enabled: false
  interval: 30s
  # The labels by which your Prometheus selects ServiceMonitors.
  labels: {}
  # With `auth`: the user as which Prometheus logs in, which the chart creates. With auth.existingSecret it is a key of
  # that Secret, and otherwise `prometheus` by default.
  user: ""

persistence:
  # Raising it starts a Job that grows the claims. Their StorageClass needs allowVolumeExpansion.
  size: 20Gi
  storageClass: ""
  # With false, there is neither that Job nor its Role, and you grow the claims.
  growClaims: true
  # Only for tools that render the chart and cannot read the cluster: when you raise size, put the size of the first
  # install here.
  initialSize: ""

# A second volume for each node's journal, whose syncs then do not compete with segments.
journal:
  enabled: false
  # The journal takes at most a sixteenth of it.
  size: 10Gi
  # Default: that of persistence.
  storageClass: ""

# A node sizes its memory budget by the container's limit. A ResourceQuota on limits.cpu needs that limit too.
resources:
  requests:
    cpu: 500m
    memory: 1Gi
  limits:
    memory: 1Gi

# For each container of the chart's Jobs.
jobResources:
  requests:
    cpu: 50m
    memory: 64Mi
  limits:
    cpu: 500m
    memory: 256Mi

# With true, the pods name no user or group, so that OpenShift assigns them. Default: detected.
openShift: auto
# Fields that replace those of the chart in each pod's securityContext.
podSecurityContext: {}

# How long a terminating pod waits until it can stop without interrupting the service.
preStopWaitSeconds: 60

# Items as in a container's `env`, or a map of names to values.
extraEnv: []
# Items as in a pod's `volumes` and a container's `volumeMounts`, for the nodes and the backup's CronJob.
extraVolumes: []
extraVolumeMounts: []
podAnnotations: {}
nodeSelector: {}
tolerations: []
# Default: prefer one pod per Kubernetes node.
affinity: {}
# Default: with rack.enabled, prefer an even spread over the racks.
topologySpreadConstraints: []
