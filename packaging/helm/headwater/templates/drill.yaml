{{- /* The seconds between two runs of a cron schedule, by its finest field that repeats. A list counts as evenly spaced. */}}
{{- define "headwater.cronInterval" }}
{{- $named := dict "@hourly" "0 * * * *" "@daily" "0 0 * * *" "@midnight" "0 0 * * *" "@weekly" "0 0 * * 0" "@monthly" "0 0 1 * *" "@yearly" "0 0 1 1 *" "@annually" "0 0 1 1 *" }}
{{- $fields := regexSplit " +" (get $named (trim .) | default (trim .) | replace "?" "*") -1 }}
{{- /* A time zone may precede the fields. Any other form counts as weekly. */}}
{{- $fields = ternary $fields (list "0" "0" "*" "*" "0") (ge (len $fields) 5) }}
{{- $fields = slice $fields (sub (len $fields) 5) }}
{{- /* Each field with the seconds of its unit, and of its whole range. A month counts as its shortest. */}}
{{- $day := ternary (list (index $fields 2) 86400 2419200) (list (index $fields 4) 86400 604800) (eq (index $fields 4) "*") }}
{{- $interval := 0 }}
{{- range list (list (index $fields 0) 60 3600) (list (index $fields 1) 3600 86400) $day }}
{{- $field := index . 0 }}
{{- if $interval }}
{{- else if contains "," $field }}
{{- $interval = div (index . 2) (len (splitList "," $field)) }}
{{- else if contains "/" $field }}
{{- $interval = mul (index . 1) (atoi (last (splitList "/" $field))) }}
{{- else if regexMatch "[*-]" $field }}
{{- $interval = index . 1 }}
{{- end }}
{{- end }}
{{- $interval | default (index $day 2) }}
{{- end }}
{{- $drill := .Values.drill | default dict }}
{{- range $deployment := $drill.deployments }}
{{- $name := include "headwater.name" $ }}
{{- $image := required "drill.image is missing: name an image with headwater, mongod and a shell, which the manual shows how to build" $drill.image }}
{{- /* The name of a CronJob has at most 52 characters, and fewer kinds of them than that of a deployment. */}}
{{- $job := print $name "-drill-" $deployment }}
{{- if not (regexMatch "^[a-z0-9-]{1,51}[a-z0-9]$" $job) }}
{{- $job = print (trunc 37 $name | trimSuffix ".") "-drill-" (sha256sum $job | trunc 8) }}
{{- end }}
{{- $deadline := int64 ($drill.deadlineSeconds | default 0) }}
{{- if not $deadline }}
{{- /* Two hours of a week are left for the pod to end. */}}
{{- $interval := atoi (include "headwater.cronInterval" $drill.schedule) }}
{{- $deadline = sub $interval (add1 (div (sub $interval 1) 84)) }}
{{- end }}
{{- $about := dict "headwater/deployment" $deployment }}
---
apiVersion: batch/v1
kind: CronJob
metadata:
  name: {{ $job }}
  {{- include "headwater.metadata" (list $ (include "headwater.labels" (list $ "drill")) $about) }}
spec:
  schedule: {{ quote $drill.schedule }}
  concurrencyPolicy: Forbid
  suspend: {{ eq $.Values.recovery.mode "run" }}
  # The claim of a finished pod stays as long as its Job.
  successfulJobsHistoryLimit: 1
  failedJobsHistoryLimit: 1
  jobTemplate:
    metadata:
      labels: {{ include "headwater.labels" (list $ "drill") }}
    spec:
      # A pod that never starts would otherwise block all later drills.
      activeDeadlineSeconds: {{ $deadline }}
      backoffLimit: 2
      podFailurePolicy:
        rules:
          - {action: Ignore, onPodConditions: [{type: DisruptionTarget, status: "True"}]}
          # Another attempt would not help. After code 9 it might pass, and hide the difference.
          - {action: FailJob, onExitCodes: {operator: In, values: [2, 4, 5, 6, 8, 9, 12]}}
      template:
        metadata:
          {{- include "headwater.podMetadata" (list $ "drill" $drill $about) | nindent 10 }}
        spec:
          restartPolicy: Never
          {{- include "headwater.pod" (list $ $drill) | nindent 10 }}
          containers:
            - name: drill
              {{- set (include "headwater.container" (list $ $drill) | fromYaml) "image" $image | toYaml | nindent 14 }}
              command: [headwater]
              args:
                - restore
                - {{ quote $deployment }}
                - --at=latest
                - --to-dbpath=/mnt/drill/data
                - --mongod
                - --verify
                - --output=json
                {{- include "headwater.clientArgs" $ | nindent 16 }}
                - --key-file=/etc/headwater/restorer.key
                {{- range $drill.args }}
                - {{ quote . }}
                {{- end }}
              env:
                - {name: TMPDIR, value: /mnt/drill}
                # Variables instead of options, which an image of 0.5.0 would reject.
                - {name: HEADWATER_DRILL, value: "true"}
                - {name: HEADWATER_MAX_AGE, value: {{ $drill.maxAge | default "1d" | quote }}}
                {{- range $drill.env }}
                - {{ toJson . }}
                {{- end }}
              volumeMounts:
                - {name: drill, mountPath: /mnt/drill}
                {{- include "headwater.clientMounts" $ | nindent 16 }}
          volumes:
            # Either kind belongs to this pod alone, so a drill cannot touch a database.
            - name: drill
              {{- if ($drill.storage).size }}
              ephemeral:
                volumeClaimTemplate:
                  spec:
                    accessModes: [ReadWriteOnce]
                    resources: {requests: {storage: {{ $drill.storage.size }}}}
                    {{- with $drill.storage.className }}
                    storageClassName: {{ quote . }}
                    {{- end }}
              {{- else }}
              emptyDir: {}
              {{- end }}
            {{- include "headwater.clientVolumes" (list $ ($drill.existingSecret | default (print $name "-drill"))) | nindent 12 }}
{{- end }}
