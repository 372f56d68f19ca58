apiVersion: kubeadm.k8s.io/v1beta4
kind: InitConfiguration
bootstrapTokens: [{token: "{{.Token}}"}]
localAPIEndpoint: {advertiseAddress: "{{.Address}}"}
nodeRegistration: {taints: [], ignorePreflightErrors: [all]}
patches: {directory: /etc/kubeadm/patches}
skipPhases: [addon]
timeouts: {controlPlaneComponentHealthCheck: 10m, kubeletHealthCheck: 5m, kubernetesAPICall: 5m}
---
apiVersion: kubeadm.k8s.io/v1beta4
kind: ClusterConfiguration
kubernetesVersion: "{{.Version}}"
imageRepository: images.test
encryptionAlgorithm: ECDSA-P256
dns: {disabled: true}
proxy: {disabled: true}
etcd:
  local:
    extraArgs: [{name: unsafe-no-fsync, value: "true"}]
apiServer:
  extraArgs:
    - {name: audit-policy-file, value: /etc/kubeadm/audit/policy.yaml}
    - {name: audit-log-path, value: /etc/kubeadm/audit/log}
    {{- if .Admission}}
    - {name: admission-control-config-file, value: /etc/kubeadm/admission.yaml}
    {{- end}}
  extraVolumes: [{name: kubeadm, hostPath: /etc/kubeadm, mountPath: /etc/kubeadm}]
# A busy host must cost neither a lease nor a node.
controllerManager:
  extraArgs:
    - {name: leader-elect, value: "false"}
    - {name: node-monitor-grace-period, value: 3m}
    {{- with .QPS}}
    - {name: kube-api-qps, value: "{{.}}"}
    - {name: kube-api-burst, value: "{{.}}"}
    {{- end}}
scheduler:
  extraArgs:
    - {name: leader-elect, value: "false"}
    {{- with .QPS}}
    - {name: kube-api-qps, value: "{{.}}"}
    - {name: kube-api-burst, value: "{{.}}"}
    {{- end}}
---
apiVersion: kubelet.config.k8s.io/v1beta1
kind: KubeletConfiguration
failCgroupV1: false
failSwapOn: false
{{.Kubelet}}
