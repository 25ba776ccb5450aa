apiVersion: kubelet.config.k8s.io/v1beta1
kind: KubeletConfiguration
clusterDomain: cluster.local
clusterDNS: ["$NODE_ADDRESS"]
resolvConf: ""
# Only the cluster's own network reaches it.
authentication: { anonymous: { enabled: true }, webhook: { enabled: false } }
authorization: { mode: AlwaysAllow }
# It is a guest on this machine.
protectKernelDefaults: true
cgroupsPerQOS: false
enforceNodeAllocatable: []
oomScoreAdj: 0
failSwapOn: false
volumePluginDir: /var/lib/kubelet/volume-plugins
# However full the machine's disk is. An image that is removed cannot be pulled again.
evictionHard: { memory.available: 100Mi }
imageGCHighThresholdPercent: 100
