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

tokens:
  # The key is generated at installation if this is empty. At least 32 characters.
  key: ""
  # A pod that is older than this cannot reconnect to its broker.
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
