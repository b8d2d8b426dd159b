apiVersion: v2
name: rivermark
description: A clustered, replicated stream broker that speaks Redis Streams
type: application
version: 0.7.0
appVersion: "0.7.0"
# `ordinals.start` is stable from 1.31 on. The suffix admits versions such as 1.31.2-eks-1.
kubeVersion: ">=1.31.0-0"
keywords: [streams, queue, redis, raft]
annotations:
  licenses: Apache-2.0
