apiVersion: v2
name: llm-config-manager
description: Replicated configuration store for LLM applications
type: application
version: 0.6.0
appVersion: 0.6.0
# Required for PodDisruptionBudget.unhealthyPodEvictionPolicy and
# StatefulSet.persistentVolumeClaimRetentionPolicy.
kubeVersion: ">=1.27.0-0"
keywords: [configuration, raft, key-value]
