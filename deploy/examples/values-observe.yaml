# The first step: cleave records what it would do, and neither the kubelet nor containerd is changed.
mode: observe
reclaim: true
podMonitor: {enabled: true, labels: {release: prometheus}}
alerts: {enabled: true, labels: {release: prometheus}}
dashboard: {enabled: true}
