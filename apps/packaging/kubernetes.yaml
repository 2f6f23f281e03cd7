# Three nodes of the counter, for Kubernetes 1.31 or later.
# docs/operate/kubernetes.md creates the secrets.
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
  # No pod is ready before a quorum runs.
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
      initContainers:
        # Unpacks the empty data directory at the first start. Afterwards the operator deletes that
        # secret, so a node that has lost its volume rejoins instead of voting as if it were new.
        - name: first-data
          image: paxos-counter
          command:
            - sh
            - -ec
            - |
              cd /var/lib/paxos
              if [ ! -e data ] && [ -e "/first-data/node-$PAXOS_NODE.tar.gz" ]; then
                rm -rf new && mkdir new
                tar -xzf "/first-data/node-$PAXOS_NODE.tar.gz" -C new
                sync -f . && mv new/data data && rmdir new && sync -f .
              fi
              # fsGroup can let the group write the directory, which a node refuses.
              [ ! -e data ] || chmod -R go-rwx data
          env:
            - name: PAXOS_NODE
              valueFrom:
                fieldRef: {fieldPath: "metadata.labels['apps.kubernetes.io/pod-index']"}
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: {drop: [ALL]}
          volumeMounts:
            - {name: data, mountPath: /var/lib/paxos}
            - {name: first-data, mountPath: /first-data, readOnly: true}
      containers:
        - name: node
          image: paxos-counter
          args: [serve, --rejoin, --output, json]
          env:
            - name: PAXOS_NODE
              valueFrom:
                fieldRef: {fieldPath: "metadata.labels['apps.kubernetes.io/pod-index']"}
            - {name: PAXOS_NODE_FOLDER, value: "/etc/paxos/node-$(PAXOS_NODE)"}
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
            - {name: files, mountPath: /etc/paxos, readOnly: true}
      volumes:
        - name: files
          projected:
            defaultMode: 288 # 0440
            sources:
              - secret:
                  name: counter
                  items:
                    - {key: cluster.toml, path: cluster.toml}
                    - {key: node-1-cert.pem, path: node-1/cert.pem}
                    - {key: node-1-key.pem, path: node-1/key.pem}
                    - {key: node-1-ca.pem, path: node-1/ca.pem}
                    - {key: node-2-cert.pem, path: node-2/cert.pem}
                    - {key: node-2-key.pem, path: node-2/key.pem}
                    - {key: node-2-ca.pem, path: node-2/ca.pem}
                    - {key: node-3-cert.pem, path: node-3/cert.pem}
                    - {key: node-3-key.pem, path: node-3/key.pem}
                    - {key: node-3-ca.pem, path: node-3/ca.pem}
              # The map and each of its keys may be missing.
              - configMap:
                  name: counter-settings
                  optional: true
                  items:
                    - {key: node-1.toml, path: node-1/settings.toml}
                    - {key: node-2.toml, path: node-2/settings.toml}
                    - {key: node-3.toml, path: node-3/settings.toml}
        - name: first-data
          secret: {secretName: counter-first-data, optional: true, defaultMode: 288}
  volumeClaimTemplates:
    - metadata:
        name: data
      spec:
        accessModes: [ReadWriteOnce]
        resources:
          requests: {storage: 10Gi}
