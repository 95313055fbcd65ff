{{- if lt (int .Values.replicas) (int .Values.redundancy) }}
{{- fail "replicas is below redundancy: raise replicas, or lower redundancy (in a running ring first with `pbcache ring redundancy`)." }}
{{- end }}
{{- if and (hasSuffix "%" .Values.memorySize) (not (dig "limits" "memory" "" (.Values.resources | default dict))) }}
{{- fail "memorySize is a share of the memory limit: set resources.limits.memory, or give a size such as 512Mi." }}
{{- end }}
{{- $name := include "pbcache.name" . }}
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: {{ $name }}
  namespace: {{ .Release.Namespace | quote }}
  labels: {{- include "pbcache.labels" . | nindent 4 }}
spec:
  replicas: {{ int .Values.replicas }}
  serviceName: {{ $name }}-ring
  # No pod is ready before all have founded the ring, and a dead pod must return whether or not the others are ready.
  podManagementPolicy: Parallel
  selector:
    matchLabels: {{- include "pbcache.nodeLabels" . | nindent 6 }}
  # Nothing in the template may depend on `replicas`, or scaling would restart every pod.
  template:
    metadata:
      labels: {{- toYaml (merge (include "pbcache.nodeLabels" . | fromYaml) .Values.podLabels) | nindent 8 }}
      {{- with .Values.podAnnotations }}
      annotations: {{- toYaml . | nindent 8 }}
      {{- end }}
    spec:
      {{- include "pbcache.pod" . | nindent 6 }}
      terminationGracePeriodSeconds: {{ add .Values.stop.settleSeconds .Values.stop.drainSeconds .Values.stop.saveSeconds }}
      {{- if .Values.affinity }}
      affinity: {{- toYaml .Values.affinity | nindent 8 }}
      {{- else }}
      affinity:
        podAntiAffinity:
          preferredDuringSchedulingIgnoredDuringExecution:
            - weight: 100
              podAffinityTerm:
                topologyKey: kubernetes.io/hostname
                labelSelector:
                  matchLabels: {{- include "pbcache.nodeLabels" . | nindent 20 }}
      {{- end }}
      topologySpreadConstraints:
        - topologyKey: topology.kubernetes.io/zone
          maxSkew: 1
          whenUnsatisfiable: {{ .Values.zones.whenUnsatisfiable }}
          labelSelector:
            matchLabels: {{- include "pbcache.nodeLabels" . | nindent 14 }}
      containers:
        - name: pbcache
          {{- include "pbcache.container" . | nindent 10 }}
          args:
            # Loopback is for `kubectl exec` and `kubectl port-forward`.
            - --ip=$(POD_IP),127.0.0.1
            - --probe_port=11281
            - --node_id=$(POD_NAME)
            - --advertise=$(POD_NAME).{{ include "pbcache.ringHost" . }}
            - --join={{ include "pbcache.ringHost" . }}
            - --expect_nodes=$(REPLICAS)
            - --left_file=/run/pbcache/left
            - --admin_token_file=/etc/pbcache/secret/admin-token
            - --http_host={{ $name }}.{{ .Release.Namespace }}
            {{- with .Values.use }}
            - --use={{ . }}
            {{- end }}
            - --redundancy={{ int .Values.redundancy }}
            - --cores={{ int .Values.cores }}
            - --memory_size={{ .Values.memorySize }}
            - --failure_timeout={{ int .Values.failureTimeoutMs }}
            - --drain_delay={{ int .Values.stop.drainSeconds }}
            # A folder of the node's own, beside the volume's lost+found.
            - --data_dir=/var/lib/pbcache/data
            {{- if .Values.persistence.enabled }}
            - --durability={{ .Values.persistence.durability }}
            {{- end }}
            {{- if .Values.secret.requirePassword }}
            - --requirepass_file=/etc/pbcache/secret/password
            {{- end }}
            {{- if .Values.zones.separateReplicas }}
            - --zone=$(ZONE)
            {{- end }}
            {{- with .Values.incomingNetworks }}
            - {{ printf "--incoming_ip=127.0.0.1,%s" (join "," .) | quote }}
            {{- end }}
            {{- range .Values.extraArgs }}
            - {{ quote . }}
            {{- end }}
          env:
            - name: POD_NAME
              valueFrom: { fieldRef: { fieldPath: metadata.name } }
            - name: POD_IP
              valueFrom: { fieldRef: { fieldPath: status.podIP } }
            {{- include "pbcache.env" . | nindent 12 }}
            {{- if .Values.zones.separateReplicas }}
            - name: ZONE
              valueFrom: { fieldRef: { fieldPath: "metadata.labels['topology.kubernetes.io/zone']" } }
            {{- end }}
            {{- with .Values.extraEnv }}
            {{- toYaml . | nindent 12 }}
            {{- end }}
          ports:
            - { name: cache, containerPort: 11211 }
            - { name: probes, containerPort: 11281 }
          # /healthz answers while the node waits for its ring or loads its items, so no startup probe is needed.
          livenessProbe:
            httpGet: { path: /healthz, port: probes }
            periodSeconds: 10
            timeoutSeconds: 5
            failureThreshold: 6
          readinessProbe:
            httpGet: { path: /readyz, port: probes }
            periodSeconds: 2
            timeoutSeconds: 2
            failureThreshold: 2
          # A rolling update waits only for the pod that it has just replaced. This also waits for all others, and for their DNS records.
          lifecycle:
            preStop:
              exec:
                command:
                  - pbcache
                  - ring
                  - wait
                  - settled
                  - {{ int .Values.stop.settleSeconds | quote }}
                  - --node={{ include "pbcache.ringHost" . }}
          resources: {{- toYaml .Values.resources | nindent 12 }}
          volumeMounts:
            - { name: data, mountPath: /var/lib/pbcache }
            - { name: run, mountPath: /run/pbcache }
            - { name: secret, mountPath: /etc/pbcache/secret, readOnly: true }
            {{- with .Values.extraVolumeMounts }}
            {{- toYaml . | nindent 12 }}
            {{- end }}
      volumes:
        {{- include "pbcache.secretVolume" . | nindent 8 }}
        # For --left_file: it outlives a restart of the container, but not the pod.
        - { name: run, emptyDir: {} }
        {{- if not .Values.persistence.enabled }}
        - { name: data, emptyDir: {} }
        {{- end }}
        {{- with .Values.extraVolumes }}
        {{- toYaml . | nindent 8 }}
        {{- end }}
  {{- if .Values.persistence.enabled }}
  volumeClaimTemplates:
    - metadata:
        name: data
      spec:
        accessModes: [ReadWriteOnce]
        {{- with .Values.persistence.storageClass }}
        storageClassName: {{ quote . }}
        {{- end }}
        resources:
          requests:
            storage: {{ quote .Values.persistence.size }}
  {{- end }}
