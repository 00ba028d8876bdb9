apiVersion: v2
name: plimsoll
description: A distributed streaming log that speaks Kafka's protocol and keeps working when disks are full
type: application
version: 0.4.0
appVersion: 0.4.0
# Pods are numbered from 1, and have their number in a label.
kubeVersion: ">=1.28.0-0"
