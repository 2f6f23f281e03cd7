# A pod for the commands of an administrator. docs/operate/kubernetes.md creates the secret.
apiVersion: apps/v1
kind: Deployment
metadata:
  name: counter-admin
spec:
  selector:
    matchLabels: {app: counter-admin}
  template:
    metadata:
      labels: {app: counter-admin}
    spec:
      automountServiceAccountToken: false
      enableServiceLinks: false
      securityContext:
        runAsNonRoot: true
        runAsUser: 10001
        runAsGroup: 10001
        fsGroup: 10001
        seccompProfile: {type: RuntimeDefault}
      # As process 1, sleep ignores SIGTERM.
      terminationGracePeriodSeconds: 1
      containers:
        - name: admin
          image: paxos-counter
          command: [sleep, infinity]
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: {drop: [ALL]}
          volumeMounts:
            - {name: tmp, mountPath: /tmp}
            - {name: files, mountPath: /etc/paxos, readOnly: true}
      volumes:
        - name: files
          secret:
            secretName: counter-admin
            defaultMode: 288 # 0440
            # Commands use client/ by default, so they need no --identity.
            items:
              - {key: cluster.toml, path: cluster.toml}
              - {key: cert.pem, path: client/cert.pem}
              - {key: key.pem, path: client/key.pem}
              - {key: ca.pem, path: client/ca.pem}
        # `backup -` keeps a large state here until it is checked.
        - name: tmp
          emptyDir: {}
