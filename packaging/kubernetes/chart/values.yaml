# See docs/administration/kubernetes.md.

# Required: an image built from packaging/kubernetes/Containerfile.
image: ""
imagePullSecrets: []

# Flags of `reitos broker`, without the dashes. A switch takes the value true.
#   user-limit: gpu=1 gpu-hours=20/7d
#   group-limit: "students: gpu=4"
#   admin-group: hub-admins
options: {}

broker:
  # If it is empty, brokers run on the nodes that have any of these labels.
  nodeSelector: {}
  gpuNodeLabels:
    - {key: nvidia.com/gpu.present, operator: In, values: ["true"]}  # NVIDIA's GPU Operator
    - {key: feature.node.kubernetes.io/pci-10de.present, operator: In, values: ["true"]}  # Node Feature Discovery
    - {key: cloud.google.com/gke-accelerator, operator: Exists}
  tolerations:
    - {key: nvidia.com/gpu, operator: Exists, effect: NoSchedule}
    - {key: hub.jupyter.org/dedicated, operator: Exists, effect: NoSchedule}
    - {key: hub.jupyter.org_dedicated, operator: Exists, effect: NoSchedule}
  # Set it, usually to nvidia, unless NVIDIA's container runtime is the nodes' default.
  # GPU Operator 25.10 and later need it, unless their NRI plugin is enabled.
  runtimeClassName: ""
  # For nodes that give an unprivileged pod only the GPUs that it requests, as on GKE and Bottlerocket.
  privileged: false
  # The node's folder with the driver's lib64, if no runtime mounts it. GKE: /home/kubernetes/bin/nvidia
  driverFolder: ""
  priorityClassName: ""
  resources:
    requests: {cpu: 50m, memory: 128Mi}
    limits: {memory: 512Mi}
  # Folders on each node. User pods mount the first one read-only.
  socketFolder: /run/reitos-broker
  dataFolder: /var/lib/reitos-broker

# Users' pods without a GPU run their GPU cells in worker pods. Homes must be ReadWriteMany.
# Restart the Hub after changing `enabled` or `port`.
workers:
  enabled: false
  # A worker ends after this long without GPU work.
  idle: 15m
  perUser: 2
  # A worker's requests, unless its cell states others or its kernel needs more memory
  default: {cores: 2, memoryMiB: 8192}
  # The most that a cell can request. Cores and memory are also each worker's limits.
  # Lower limits of the user's pod apply instead.
  max: {gpus: 1, cores: 8, memoryMiB: 32768}
  # Set it to "" if resourceClaims supply the GPU.
  gpuResource: nvidia.com/gpu
  # As in a pod: [{name: gpu, resourceClaimTemplateName: shared-gpu}]
  resourceClaims: []
  # These are added to those of the user's pod. For Kueue: {kueue.x-k8s.io/queue-name: notebooks}
  labels: {}
  tolerations:
    - {key: nvidia.com/gpu, operator: Exists, effect: NoSchedule}
  # These are added too, and replace what the user's pod has for the same key.
  annotations: {}
  nodeSelector: {}
  # Keys in the node selector or node affinity of users' pods that do not bind workers, such as
  # node.kubernetes.io/instance-type if it keeps those pods on nodes without a GPU
  ignoredNodeLabels: []
  # If these are empty, they are those of the user's pod.
  priorityClassName: ""
  runtimeClassName: ""
  # Of the Hub's service, users' servers and workers
  port: 8790
  # Opens that port in Zero to JupyterHub's policies. Turn it off if hub.networkPolicy or
  # singleuser.networkPolicy is off there: by itself it would block all other traffic of those pods.
  networkPolicy: true

tokens:
  # The key is generated at installation if this is empty. At least 32 characters.
  key: ""
  # A pod that is older than this cannot reconnect to its broker, or get workers.
  lifetimeDays: 90

metrics:
  enabled: true
  port: 9464

# Brokers exchange usage and rules through etcd. Without it, limits apply to each node separately.
etcd:
  enabled: true
  storage: 4Gi
  storageClassName: ""
  resources:
    requests: {cpu: 100m, memory: 256Mi}
