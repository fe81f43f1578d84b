# A cluster of REITOS nodes: docs/administration/clusters.md says what it needs (an image, etcd, the Secret
# reitos-cluster, and the claim reitos-notebooks for a folder that all nodes share).
apiVersion: v1
kind: Service
metadata:
  name: reitos
  labels: {app: reitos}
spec:
  selector: {app: reitos}
  sessionAffinity: ClientIP # a terminal exists only on the node that opened it
  ports:
    - {name: http, port: 80, targetPort: http}
---
# Names of the nodes; they find each other by the control records.
apiVersion: v1
kind: Service
metadata:
  name: reitos-nodes
  labels: {app: reitos}
spec:
  clusterIP: None
  publishNotReadyAddresses: true
  selector: {app: reitos}
  ports:
    - {name: nodes, port: 8889}
---
# A kernel's state is on three nodes: never take two away at once.
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: reitos
  labels: {app: reitos}
spec:
  maxUnavailable: 1
  selector:
    matchLabels: {app: reitos}
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: reitos
  labels: {app: reitos}
spec:
  serviceName: reitos-nodes
  replicas: 3
  podManagementPolicy: Parallel
  selector:
    matchLabels: {app: reitos}
  template:
    metadata:
      labels: {app: reitos}
    spec:
      # So long a cell may run on before its kernel has to leave.
      terminationGracePeriodSeconds: 3600
      securityContext: {runAsUser: 1000, runAsGroup: 1000, fsGroup: 1000}
      # Replicas of saved state on one host would be lost together.
      topologySpreadConstraints:
        - maxSkew: 1
          topologyKey: kubernetes.io/hostname
          whenUnsatisfiable: ScheduleAnyway
          labelSelector:
            matchLabels: {app: reitos}
      containers:
        - name: node
          image: reitos
          command:
            - reitos
            - --data=/data/reitos
            - cluster
            - node
            - --dir=/etc/reitos-cluster
            - --address=$(POD_IP)
            - --
            - --nodes=0.0.0.0:8889
            - --listen=0.0.0.0:8888
            - --allow-remote # an Ingress in front does TLS
            - --allow-host=$(PUBLIC_HOST),reitos,reitos.$(NAMESPACE),reitos.$(NAMESPACE).svc,reitos.$(NAMESPACE).svc.cluster.local
            - --root=/notebooks
            - --lend-gpus
          resources:
            limits: {nvidia.com/gpu: 1} # remove this and --lend-gpus if there are no GPUs
          env:
            - name: POD_IP
              valueFrom: {fieldRef: {fieldPath: status.podIP}}
            - name: NAMESPACE
              valueFrom: {fieldRef: {fieldPath: metadata.namespace}}
            - {name: PUBLIC_HOST, value: notebooks.example.org} # set this to the Ingress's host name
            - {name: HOME, value: /data}
            - {name: USER, value: reitos} # for getpass.getuser(), if runAsUser has no passwd entry
          ports:
            - {name: http, containerPort: 8888}
            - {name: nodes, containerPort: 8889}
          readinessProbe:
            httpGet: {path: /api, port: http}
            periodSeconds: 2
          # Restarting a node costs the cells that run there: only when it has hung for long.
          livenessProbe:
            httpGet: {path: /api, port: http}
            initialDelaySeconds: 60
            periodSeconds: 10
            timeoutSeconds: 5
            failureThreshold: 6
          lifecycle:
            preStop:
              exec:
                command: [reitos, --data=/data/reitos, drain, --temporary, --deadline=3500]
          volumeMounts:
            - {name: data, mountPath: /data}
            - {name: notebooks, mountPath: /notebooks}
            - {name: cluster, mountPath: /etc/reitos-cluster, readOnly: true}
            - {name: shm, mountPath: /dev/shm}
      volumes:
        # PyTorch's data loader workers need more than the default of 64 MiB.
        - name: shm
          emptyDir: {medium: Memory, sizeLimit: 8Gi}
        - name: notebooks
          persistentVolumeClaim: {claimName: reitos-notebooks}
        - name: cluster
          secret: {secretName: reitos-cluster, defaultMode: 0440}
  volumeClaimTemplates:
    - metadata:
        name: data
      spec:
        accessModes: [ReadWriteOnce] # of a disk, not of a network file system
        resources:
          requests: {storage: 50Gi}
