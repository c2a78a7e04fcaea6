{{- $drill := .Values.drill | default dict }}
{{- range $deployment := $drill.deployments }}
{{- $name := include "headwater.name" $ }}
{{- $image := required "drill.image is missing: name an image with headwater, mongod and a shell, which the manual shows how to build" $drill.image }}
{{- /* The name of a CronJob has at most 52 characters, and fewer kinds of them than that of a deployment. */}}
{{- $job := print $name "-drill-" $deployment }}
{{- if not (regexMatch "^[a-z0-9-]{1,51}[a-z0-9]$" $job) }}
{{- $job = print (trunc 37 $name | trimSuffix ".") "-drill-" (sha256sum $job | trunc 8) }}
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
