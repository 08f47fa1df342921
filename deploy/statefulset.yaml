# Three nodes of Pentad in Kubernetes. README.md has the commands that create the image and the certificates.
apiVersion: v1
kind: Service
metadata:
  name: pentad
spec:
  clusterIP: None
  # The nodes must find each other before any of them is ready.
  publishNotReadyAddresses: true
  selector: {app: pentad}
  ports:
    - {name: pentad, port: 7420}
    - {name: etcd, port: 2379}
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: pentad
spec:
  maxUnavailable: 1
  selector:
    matchLabels: {app: pentad}
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: pentad
spec:
  serviceName: pentad
  replicas: 3
  # After a restart of all nodes, none becomes ready alone.
  podManagementPolicy: Parallel
  selector:
    matchLabels: {app: pentad}
  template:
    metadata:
      labels: {app: pentad}
    spec:
      # A leader transfers leadership, and requests in flight finish.
      terminationGracePeriodSeconds: 60
      automountServiceAccountToken: false
      enableServiceLinks: false
      securityContext:
        runAsNonRoot: true
        runAsUser: 7420
        fsGroup: 7420
        fsGroupChangePolicy: OnRootMismatch
        seccompProfile: {type: RuntimeDefault}
      topologySpreadConstraints:
        - maxSkew: 1
          topologyKey: kubernetes.io/hostname
          whenUnsatisfiable: ScheduleAnyway
          labelSelector:
            matchLabels: {app: pentad}
      containers:
        - name: pentad
          image: localhost/pentad
          imagePullPolicy: IfNotPresent
          command: [sh, -ec]
          args:
            - |
              domain="pentad.$NAMESPACE.svc:7420"
              exec pentad serve --store /data/node --certs /certs --advertise "$POD.$domain" \
                --join "pentad-0.$domain,pentad-1.$domain,pentad-2.$domain" \
                --listen 0.0.0.0:7420 --etcd 0.0.0.0:2379 --http 0.0.0.0:7520
          env:
            - {name: POD, valueFrom: {fieldRef: {fieldPath: metadata.name}}}
            - {name: NAMESPACE, valueFrom: {fieldRef: {fieldPath: metadata.namespace}}}
          ports:
            - {name: pentad, containerPort: 7420}
            - {name: etcd, containerPort: 2379}
            - {name: http, containerPort: 7520}
          readinessProbe:
            httpGet: {path: /readyz, port: http}
            timeoutSeconds: 5
          resources:
            requests: {cpu: 500m, memory: 512Mi}
          securityContext:
            allowPrivilegeEscalation: false
            capabilities: {drop: [ALL]}
          volumeMounts:
            - {name: data, mountPath: /data}
            - {name: certs, mountPath: /certs, readOnly: true}
      volumes:
        - name: certs
          secret: {secretName: pentad-certs, defaultMode: 0440}
  volumeClaimTemplates:
    - metadata:
        name: data
      spec:
        accessModes: [ReadWriteOnce]
        resources:
          requests: {storage: 10Gi}
