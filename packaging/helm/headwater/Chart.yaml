apiVersion: v2
name: headwater
description: Continuous backup and point-in-time restore for MongoDB
type: application
version: 0.6.0
appVersion: 0.6.0
# The first release with policy/v1.
kubeVersion: ">=1.21.0-0"
keywords: [mongodb, backup]
