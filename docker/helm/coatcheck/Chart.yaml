apiVersion: v2
name: coatcheck
description: A coatcheck server cluster, and an example php-fpm Deployment with an agent
type: application
# Both versions are generated.
version: 0.3.0
appVersion: 0.3.0
# Native sidecars are enabled by default from 1.29.
kubeVersion: ">=1.29.0-0"
