# The manual is docs/kubernetes.md.

# Required, since no image is published: build packaging/Containerfile, and push it to your registry.
image: ""
imagePullPolicy: IfNotPresent
imagePullSecrets: []
# The name of the Service and the StatefulSet. By default the release's name, with "-pbcache" unless it has that word.
fullnameOverride: ""

# cache, sessions or queue: see docs/uses.md. Choose it at the installation, since it decides where the keys lie.
use: ""
# Nodes of the ring. Change it with `helm upgrade`, which moves the data first; `kubectl scale` does not.
replicas: 3
# Nodes that hold each item. Only the founding reads it; later, use `pbcache ring redundancy`.
redundancy: 2
# Threads that serve requests.
cores: 1
# A size such as 512Mi, or a share of the memory limit.
memorySize: 75%
resources:
  requests:
    cpu: 500m
    memory: 1Gi
  limits:
    # Above `cores`, so that the node is not throttled. Without any limit, all pods of a machine pin their threads to the same CPUs.
    cpu: 2
    memory: 1Gi
# Silence after which a node counts as down, 500 to 2000. Raise it if CPUs are throttled.
failureTimeoutMs: 500
# Networks that may connect, pods and kubelets among them. By default the private ranges.
incomingNetworks: []
# Further options of the node, such as "--database=1=keep".
# "--flash=100g" puts a flash tier on the pod's volume; add its size to `persistence.size`.
extraArgs: []
extraEnv: []
extraVolumes: []
extraVolumeMounts: []

# Kubernetes lets no upgrade change `enabled`, `size` or `storageClass`.
persistence:
  # Without volumes, the items survive only as replicas on other pods.
  enabled: true
  # snapshot, everysec or always.
  durability: everysec
  # The log takes up to 2.25 times `memorySize`. A pod that has left and joins again keeps its old files beside it.
  size: 4Gi
  storageClass: ""

secret:
  # A Secret of your own with the keys ring-secret, admin-token and, if required, password. By default the chart makes one.
  existing: ""
  # Clients must log in with the password.
  requirePassword: false

service:
  type: ClusterIP
  port: 11211
  annotations: {}

# The times of a pod's stop, in seconds. Their sum is its grace period.
stop:
  # The longest wait for a settled ring.
  settleSeconds: 60
  # The pod serves on, while the Service drops it.
  drainSeconds: 5
  # For handing over hints, and for the disk.
  saveSeconds: 60

# The Job that retires nodes before an upgrade or a rollback deletes their pods.
shrink:
  enabled: true
  timeoutSeconds: 3600

zones:
  # How strictly pods are spread over zones: ScheduleAnyway or DoNotSchedule.
  whenUnsatisfiable: ScheduleAnyway
  # Put an item's replicas into different zones. Needs the pod label topology.kubernetes.io/zone, which Kubernetes sets from 1.35 on.
  separateReplicas: false

disruptionBudget:
  enabled: true

# For the Prometheus Operator.
serviceMonitor:
  enabled: false
  interval: 30s
  labels: {}

podSecurityContext:
  runAsNonRoot: true
  runAsUser: 65534
  runAsGroup: 65534
  fsGroup: 65534
  fsGroupChangePolicy: OnRootMismatch
  # This profile usually forbids io_uring, and the node then runs on epoll.
  seccompProfile:
    type: RuntimeDefault
podAnnotations: {}
podLabels: {}
nodeSelector: {}
tolerations: []
# By default, the pods prefer different machines.
affinity: {}
priorityClassName: ""
