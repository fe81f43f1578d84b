# A Hub and its proxy, with the labels and the role that Zero to JupyterHub gives them. hub.py fills in the
# variables, and adds the volumes of packaging/kubernetes/jupyterhub-values.yaml to the last object.
apiVersion: v1
kind: ServiceAccount
metadata: {name: hub}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata: {name: hub}
rules:
  - apiGroups: [""]
    resources: [pods, persistentvolumeclaims, secrets, services]
    verbs: [get, watch, list, create, delete]
  - {apiGroups: [""], resources: [events], verbs: [get, watch, list]}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata: {name: hub}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: Role, name: hub}
subjects: [{kind: ServiceAccount, name: hub, namespace: jhub}]
---
apiVersion: v1
kind: Service
metadata: {name: hub}
spec: {selector: {component: hub}, ports: [{port: 8081}]}
---
apiVersion: v1
kind: Service
metadata: {name: proxy}
spec: {selector: {component: proxy}, ports: [{name: public, port: 8000}, {name: api, port: 8001}]}
---
apiVersion: apps/v1
kind: Deployment
metadata: {name: proxy}
spec:
  selector: {matchLabels: {component: proxy}}
  template:
    metadata: {labels: {app: jupyterhub, component: proxy}}
    spec:
      nodeSelector: {kubernetes.io/hostname: node1}
      containers:
        - name: proxy
          image: $image
          command: [configurable-http-proxy, --ip=0.0.0.0, --api-ip=0.0.0.0, --log-level=warn]
          env:
            - {name: CONFIGPROXY_AUTH_TOKEN, value: $token}
            - {name: NODE_PATH, value: /usr/share/nodejs}
          resources: {requests: {cpu: 50m}}
          volumeMounts: [{name: programs, mountPath: /usr, readOnly: true}]
      volumes: [{name: programs, hostPath: {path: /usr}}]
---
apiVersion: apps/v1
kind: Deployment
metadata: {name: hub}
spec:
  strategy: {type: Recreate}
  selector: {matchLabels: {component: hub}}
  template:
    metadata: {labels: {app: jupyterhub, component: hub}}
    spec:
      serviceAccountName: hub
      nodeSelector: {kubernetes.io/hostname: node1}
      containers:
        - name: hub
          image: $image
          args: [jupyterhub]
          workingDir: /srv/jupyterhub
          env: [{name: CONFIGPROXY_AUTH_TOKEN, value: $token}]
          resources: {requests: {cpu: 100m}}
          readinessProbe: {httpGet: {path: /hub/health, port: 8081}, periodSeconds: 2, failureThreshold: 1000}
          volumeMounts:
            - {name: data, mountPath: /srv/jupyterhub}
            - {name: kubespawner, mountPath: $system_packages, readOnly: true}
      volumes:
        - {name: data, hostPath: {path: "$data"}}
        - {name: kubespawner, hostPath: {path: "$kubespawner"}}
