{{- $name := include "headwater.name" . }}
{{- $scheme := include "headwater.scheme" . }}
{{- $tls := .Values.tls.existingSecret }}
{{- $replicas := int .Values.daemons.replicas }}
{{- $storage := print .Values.daemons.storage.size " " .Values.daemons.storage.className | trim }}
{{- /* `helm template` finds nothing here. */}}
{{- with lookup "apps/v1" "StatefulSet" .Release.Namespace $name }}
{{- if and (lt $replicas (int .spec.replicas)) (not $.Values.daemons.allowScaleDown) }}
{{- fail (printf "%d daemons run, and with %d the cluster may lose its majority, which stops all backups: first run `headwater cluster drain N` and `headwater cluster remove N` for the pods from %s-%d on, then set daemons.allowScaleDown=true" (int .spec.replicas) $replicas $name $replicas) }}
{{- end }}
{{- $former := get (.metadata.annotations | default dict) "headwater/storage" }}
{{- if and $former (ne $former $storage) }}
{{- fail (printf "Kubernetes cannot change daemons.storage of a StatefulSet, which has %s: resize the claims state-%s-N, run `kubectl delete statefulset %s --cascade=orphan`, which keeps the pods, and upgrade again" $former $name $name) }}
{{- end }}
{{- end }}
{{- $annotations := dict "prometheus.io/scrape" (not .Values.prometheus.podMonitor | toString) "prometheus.io/port" "7480" "prometheus.io/scheme" $scheme }}
{{- if not .Values.settingsFromSecret }}
{{- /* A daemon reads its settings once, so a change must replace the pods. */}}
{{- $_ := set $annotations "checksum/settings" (include (print .Template.BasePath "/settings.yaml") . | sha256sum) }}
{{- end }}
{{- $keys := dict "agent" (include "headwater.agentSecret" .) "operator" (include "headwater.applySecret" .) }}
{{- if not .Values.deployments }}{{ $_ := unset $keys "operator" }}{{ end }}
{{- with (.Values.admin).existingSecret }}{{ $_ := set $keys "admin" . }}{{ end -}}
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: {{ $name }}
  {{- include "headwater.metadata" (list . "{}" (dict "headwater/storage" $storage)) }}
spec:
  serviceName: {{ $name }}-nodes
  replicas: {{ eq .Values.recovery.mode "run" | ternary 0 .Values.daemons.replicas }}
  # A daemon is ready only with a majority, so after an outage all must start at once. Updates still go one by one.
  podManagementPolicy: Parallel
  updateStrategy: {type: RollingUpdate}
  # The others need 2 s to see that a daemon is back, and to hand replica sets over to it.
  minReadySeconds: 3
  selector:
    matchLabels: {{ include "headwater.labels" (list . "daemon") }}
  template:
    metadata:
      {{- include "headwater.podMetadata" (list . "daemon" .Values.daemons $annotations) | nindent 6 }}
    spec:
      # The hand-over takes up to 5 s for each replica set, and open requests get 10 s.
      terminationGracePeriodSeconds: 90
      {{- include "headwater.pod" (list . .Values.daemons) | nindent 6 }}
      {{- include "headwater.spread" (list . "daemon") | nindent 6 }}
      containers:
        - name: daemon
          {{- include "headwater.container" (list . .Values.daemons) | nindent 10 }}
          args:
            - daemon
            - --bootstrap
            - --join={{ include "headwater.addresses" (list . "") }}
            - --advertise=$(POD_NAME).{{ $name }}-nodes:7480
            - --listen={{ ternary "[::]" "0.0.0.0" (.Values.daemons.ipv6 | default false) }}:7480
            {{- include "headwater.nodeArgs" . | nindent 12 }}
            - --cluster-key=/etc/headwater/cluster.key
            - --log-format=json
            {{- if $tls }}
            - --tls-cert=/run/headwater/tls/tls.crt
            - --tls-key=/run/headwater/tls/tls.key
            - --ca-file=/run/headwater/tls/ca.crt
            {{- end }}
          env:
            - name: POD_NAME
              valueFrom: {fieldRef: {fieldPath: metadata.name}}
            {{- range $role, $_ := $keys }}
            - {name: HEADWATER_ACCESS_{{ upper $role }}_KEY_FILE, value: /run/headwater/keys/{{ $role }}.key}
            {{- end }}
            # For commands that are run by `kubectl exec`.
            - {name: HEADWATER_KEY_FILE, value: /var/lib/headwater/node/admin.key}
            {{- if $tls }}
            - {name: HEADWATER_SERVICE, value: "https://$(POD_NAME).{{ $name }}-nodes:7480"}
            - {name: HEADWATER_CA_FILE, value: /run/headwater/tls/ca.crt}
            {{- end }}
            {{- range .Values.daemons.env }}
            - {{ toJson . }}
            {{- end }}
          ports:
            - {name: http, containerPort: 7480}
          # A new node opens its port when its cluster and its store have answered.
          startupProbe:
            httpGet: {path: /livez, port: http, scheme: {{ upper $scheme }}}
            periodSeconds: 2
            timeoutSeconds: 2
            failureThreshold: 150
          readinessProbe:
            httpGet: {path: /readyz, port: http, scheme: {{ upper $scheme }}}
            periodSeconds: 5
            timeoutSeconds: 5
          # Two minutes are longer than any pause of a machine that is only overloaded.
          livenessProbe:
            httpGet: {path: /livez, port: http, scheme: {{ upper $scheme }}}
            periodSeconds: 20
            timeoutSeconds: 10
            failureThreshold: 6
          volumeMounts:
            {{- include "headwater.nodeMounts" . | nindent 12 }}
            - {name: api-keys, mountPath: /run/headwater/keys, readOnly: true}
            {{- if $tls }}
            - {name: tls, mountPath: /run/headwater/tls, readOnly: true}
            {{- end }}
      volumes:
        {{- include "headwater.nodeVolumes" . | nindent 8 }}
        # The daemons register these keys. They start without them, since `headwater access create` can make them afterwards.
        - name: api-keys
          projected:
            defaultMode: 288 # 0440
            sources:
              {{- range $role, $secret := $keys }}
              - secret: {name: {{ $secret }}, optional: {{ ne $role "admin" }}, items: [{key: {{ $role }}.key, path: {{ $role }}.key}]}
              {{- end }}
        {{- if $tls }}
        - name: tls
          secret: {secretName: {{ $tls }}, defaultMode: 288} # 0440
        {{- end }}
  volumeClaimTemplates:
    - metadata:
        name: state
      spec: {{- include "headwater.claim" . | nindent 8 }}
