# Three nodes of the counter, for Kubernetes 1.31 or later.
# docs/operate/kubernetes.md creates the secret.
#
# The pods wait until you run `kubectl exec counter-1 -- counter init` once. No Job or hook may run
# that command: an `apply` could repeat it, and found an empty cluster if the volumes are lost.
apiVersion: v1
kind: Service
metadata:
  name: counter
spec:
  clusterIP: None
  # Nodes must find each other before they have a quorum.
  publishNotReadyAddresses: true
  selector: {app: counter}
  ports:
    - {name: quic, port: 7400, protocol: UDP}
---
apiVersion: v1
kind: Service
metadata:
  name: counter-https
spec:
  selector: {app: counter}
  ports:
    - {name: https, port: 8400}
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: counter
spec:
  maxUnavailable: 1
  selector:
    matchLabels: {app: counter}
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: counter
spec:
  serviceName: counter
  replicas: 3
  ordinals: {start: 1}
  # `init` needs all pods, and none is ready before a quorum runs.
  podManagementPolicy: Parallel
  # A restarted node serves at once, but gives no vote for one lease, which is at most 10 s.
  minReadySeconds: 10
  selector:
    matchLabels: {app: counter}
  template:
    metadata:
      labels: {app: counter}
    spec:
      automountServiceAccountToken: false
      enableServiceLinks: false
      terminationGracePeriodSeconds: 30
      securityContext:
        runAsNonRoot: true
        runAsUser: 10001
        runAsGroup: 10001
        fsGroup: 10001
        fsGroupChangePolicy: OnRootMismatch
        seccompProfile: {type: RuntimeDefault}
      topologySpreadConstraints:
        - maxSkew: 1
          # Without this, two nodes share a machine while Kubernetes has only two.
          minDomains: 3
          topologyKey: kubernetes.io/hostname
          whenUnsatisfiable: DoNotSchedule
          labelSelector:
            matchLabels: {app: counter}
      containers:
        - name: node
          image: paxos-counter
          args: [serve, --output, json]
          env:
            # `init` founds the cluster on these pods. Those of `members add` need no entry.
            - name: PAXOS_PEERS
              value: counter-1.counter:7400,counter-2.counter:7400,counter-3.counter:7400
            - name: POD
              valueFrom:
                fieldRef: {fieldPath: metadata.name}
            - {name: PAXOS_ADDRESS, value: "$(POD).counter:7400"}
            - {name: PAXOS_SECRET_FILE, value: /etc/paxos/secret}
            - {name: PAXOS_NAMES, value: counter-https}
            # [::] includes IPv4.
            - {name: PAXOS_BIND, value: "[::]:7400"}
            - {name: PAXOS_HTTP, value: "[::]:8400"}
            - {name: PAXOS_LOG_FORMAT, value: json}
          ports:
            - {name: quic, containerPort: 7400, protocol: UDP}
            - {name: https, containerPort: 8400}
          # New connections arrive until every machine has removed the pod from the Service.
          lifecycle:
            preStop:
              sleep: {seconds: 10}
          # A node with a large state needs long to read it.
          startupProbe:
            httpGet: {path: /livez, port: https, scheme: HTTPS}
            periodSeconds: 2
            timeoutSeconds: 3
            failureThreshold: 900
          livenessProbe:
            httpGet: {path: /livez, port: https, scheme: HTTPS}
            timeoutSeconds: 3
            failureThreshold: 6
          readinessProbe:
            httpGet: {path: /readyz, port: https, scheme: HTTPS}
            # A node needs 10 s to find that it is far behind.
            initialDelaySeconds: 15
            periodSeconds: 2
            timeoutSeconds: 3
          resources:
            requests: {cpu: 500m, memory: 512Mi}
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: {drop: [ALL]}
          volumeMounts:
            - {name: data, mountPath: /var/lib/paxos}
            - {name: secret, mountPath: /etc/paxos, readOnly: true}
            - {name: tmp, mountPath: /tmp}
      volumes:
        - name: secret
          secret:
            secretName: counter
            defaultMode: 288 # 0440
            items: [{key: secret, path: secret}]
        # `backup -` and `restore -` keep a large state here until it is checked.
        - name: tmp
          emptyDir: {}
  volumeClaimTemplates:
    - metadata:
        name: data
      spec:
        accessModes: [ReadWriteOnce]
        resources:
          requests: {storage: 10Gi}
