# Values for Zero to JupyterHub, in the namespace where the chart in this folder is installed.
# See docs/administration/kubernetes.md.
hub:
  extraVolumes:
    - name: reitos
      secret: {secretName: reitos-hub}
  extraVolumeMounts:
    - {name: reitos, mountPath: /etc/reitos-hub, readOnly: true}
  extraConfig:
    # These run in alphabetical order, and this one must follow any that sets a hook of KubeSpawner.
    zz-reitos: |
      import runpy
      runpy.run_path("/etc/reitos-hub/reitos_tokens.py")["configure"](c)
  config:
    KubeSpawner:
      # Time to save and mirror when a server is stopped or culled. The default is one second.
      delete_grace_period: 180
      # Otherwise the kubelet sets the group and mode of every file in the home at each start.
      pod_security_context: {fsGroupChangePolicy: OnRootMismatch}

singleuser:
  image: {name: reitos-notebook, tag: latest}  # built from the Containerfile in this folder
  extraResource:
    limits: {nvidia.com/gpu: "1"}  # one of the time-sliced replicas; omit it to use worker pods
  # A kernel that is swapped out of its GPU keeps that memory here.
  memory: {guarantee: 4G, limit: 24G}
  storage:
    # PyTorch's data loader workers need more than the default of 64 MiB.
    extraVolumes:
      - name: shm
        emptyDir: {medium: Memory, sizeLimit: 8Gi}
    extraVolumeMounts:
      - {name: shm, mountPath: /dev/shm}
  extraEnv:
    REITOS_STOP_TIMEOUT: "180"  # a pod cannot read its own grace period
  extraPodConfig:
    terminationGracePeriodSeconds: 180  # the same when a node is drained
