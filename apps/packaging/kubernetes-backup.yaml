# A continuous backup of the counter. docs/operate/kubernetes.md creates the secret.
apiVersion: v1
kind: Service
metadata:
  name: counter-backup
spec:
  # It only gives the pod its name.
  clusterIP: None
  selector: {app: counter-backup}
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: counter-backup
spec:
  serviceName: counter-backup
  selector:
    matchLabels: {app: counter-backup}
  template:
    metadata:
      labels: {app: counter-backup}
    spec:
      automountServiceAccountToken: false
      enableServiceLinks: false
      securityContext:
        runAsNonRoot: true
        runAsUser: 10001
        runAsGroup: 10001
        fsGroup: 10001
        fsGroupChangePolicy: OnRootMismatch
        seccompProfile: {type: RuntimeDefault}
      affinity:
        podAntiAffinity:
          preferredDuringSchedulingIgnoredDuringExecution:
            - weight: 100
              podAffinityTerm:
                topologyKey: kubernetes.io/hostname
                labelSelector:
                  matchLabels: {app: counter}
      containers:
        - name: backup
          image: paxos-counter
          # A folder of its own, because the volume can contain lost+found.
          args: [backup, --follow, /backup/F, --output, json]
          env:
            - name: PAXOS_PEERS
              value: counter-1.counter:7400,counter-2.counter:7400,counter-3.counter:7400
            - {name: PAXOS_SECRET_FILE, value: /etc/paxos/secret}
            - {name: PAXOS_LOG_FORMAT, value: json}
          resources:
            requests: {cpu: 100m, memory: 128Mi}
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: {drop: [ALL]}
          volumeMounts:
            - {name: backup, mountPath: /backup}
            - {name: secret, mountPath: /etc/paxos, readOnly: true}
      volumes:
        - name: secret
          secret:
            secretName: counter
            defaultMode: 288 # 0440
            items: [{key: secret, path: secret}]
  volumeClaimTemplates:
    - metadata:
        name: backup
      spec:
        accessModes: [ReadWriteOnce]
        resources:
          requests: {storage: 50Gi}
