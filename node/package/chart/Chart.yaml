apiVersion: v2
name: troop
description: An API gateway that is its own database, and its own controller for Ingress and the Gateway API
type: application
# node/package/build.sh sets both to the version of the program that it packs.
version: 0.6.0
appVersion: 0.6.0
kubeVersion: ">=1.25.0-0"
keywords: [api-gateway, ingress, gateway-api, kong]
annotations:
  licenses: Apache-2.0
