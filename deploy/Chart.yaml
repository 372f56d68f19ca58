apiVersion: v2
name: cleave
description: Runs cleave on each node, between the kubelet and containerd or as an ordinary pod
type: application
version: 0.2.0
appVersion: 0.2.0
# The proxy needs 1.34.
kubeVersion: ">=1.30.0-0"
home: https://github.com/cleave-cri/cleave
