{{- $restore := .Values.restore | default dict }}
{{- if $restore.members }}
{{- $name := include "headwater.name" . }}
{{- $deployment := required "restore.deployment is missing: name the deployment whose backup is restored" $restore.deployment }}
{{- $at := required "restore.at is missing: name a snapshot id, a position, or a date with its time" $restore.at | toString | trim }}
{{- /* The program rejects every other time that moves. */}}
{{- if regexMatch "(?i)^(latest|now|-.*|.* ago|today.*|yesterday.*|[0-9]{1,2}:.*)$" $at }}
{{- fail "restore.at must be a fixed point in time, so that all members get the same data: `headwater timeline` shows them" }}
{{- end }}
{{- if and (not $restore.sharded) (gt (len $restore.members) 1) }}
{{- fail "restore.members has several replica sets: set restore.sharded=true for a cluster" }}
{{- end }}
{{- $values := pick .Values.daemons "serviceAccountName" "automountServiceAccountToken" "podLabels" "podAnnotations" "priorityClassName" "resources" }}
{{- range $key, $value := pick $restore "resources" "podSecurityContext" "nodeSelector" "tolerations" "affinity" }}
{{- if $value }}{{ $_ := set $values $key $value }}{{ end }}
{{- end }}
{{- $seen := dict }}
{{- range $member, $set := $restore.members }}
{{- /* A Job decides the zone of a new zonal volume, so those of one replica set avoid each other. A spread constraint for zones
would turn off that for hosts on nodes without a zone. The name of a replica set need not be a valid label. */}}
{{- $ofSet := dict "headwater/replica-set" (print $name "/" $member | sha256sum | trunc 16) }}
{{- $term := dict "topologyKey" "topology.kubernetes.io/zone" "labelSelector" (dict "matchLabels" $ofSet) }}
{{- $apart := dict "preferredDuringSchedulingIgnoredDuringExecution" (list (dict "weight" 100 "podAffinityTerm" $term)) }}
{{- $values := merge (deepCopy $values) (dict "podLabels" $ofSet "affinity" (dict "podAntiAffinity" $apart)) }}
{{- range $claim := $set.claims }}
{{- if hasKey $seen $claim }}{{ fail (print "restore.members names the claim " $claim " twice") }}{{ end }}
{{- $_ := set $seen $claim true }}
---
apiVersion: batch/v1
kind: Job
metadata:
  {{- /* No other value may rename a Job: the new one would start on a claim that is in use by then. */}}
  name: {{ $name }}-restore-{{ list $claim $restore | toJson | sha256sum | trunc 8 }}
  {{- include "headwater.metadata" (list $ (include "headwater.labels" (list $ "restore")) (dict "headwater/claim" $claim)) }}
spec:
  backoffLimit: 6
  podFailurePolicy:
    rules:
      - {action: Ignore, onPodConditions: [{type: DisruptionTarget, status: "True"}]}
      # Another attempt would not help. After code 12 it would find a directory, and hide what that lacks.
      - {action: FailJob, onExitCodes: {operator: In, values: [2, 4, 5, 8, 9, 12]}}
  template:
    metadata:
      {{- include "headwater.podMetadata" (list $ "restore" $values (dict "headwater/claim" $claim)) | nindent 6 }}
    spec:
      restartPolicy: Never
      {{- include "headwater.pod" (list $ $values) | nindent 6 }}
      {{- include "headwater.spread" (list $ "restore") | nindent 6 }}
      containers:
        - name: restore
          {{- include "headwater.container" (list $ $values) | nindent 10 }}
          args:
            - restore
            - {{ quote $deployment }}
            - {{ print "--at=" $at | quote }}
            - --config={{ include "headwater.settingsFile" $ }}
            - {{ print "--to-dbpath=" (clean (print "/mnt/restored/" ($restore.directory | default ""))) | quote }}
            - --if-empty
            - --reject-other
            {{- if $restore.sharded }}
            {{- range $other, $its := $restore.members }}
            - {{ print "--cluster-member=" $other "=" (ternary "" (print $its.replicaSet "/") (empty $its.replicaSet)) (join "," $its.hosts) | quote }}
            {{- end }}
            - {{ print "--only-member=" $member | quote }}
            {{- else }}
            - {{ print "--replica-set=" ($set.replicaSet | default $member) | quote }}
            - {{ print "--member=" (join "," $set.hosts) | quote }}
            {{- end }}
            {{- range $restore.args }}
            - {{ quote . }}
            {{- end }}
          {{- with $.Values.daemons.env }}
          env: {{ toJson . }}
          {{- end }}
          volumeMounts:
            - {name: restored, mountPath: /mnt/restored}
            {{- include "headwater.nodeMounts" $ | nindent 12 }}
      volumes:
        - name: restored
          persistentVolumeClaim: {claimName: {{ quote $claim }}}
        # For temporary files.
        - name: state
          emptyDir: {}
        {{- include "headwater.nodeVolumes" $ | nindent 8 }}
{{- end }}
{{- end }}
{{- end }}
