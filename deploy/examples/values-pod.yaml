# An ordinary pod on any node, also where the host can't be changed. It measures, and deletes nothing.
proxy: false
podMonitor: {enabled: true, labels: {release: prometheus}}
alerts: {enabled: true, labels: {release: prometheus}}
dashboard: {enabled: true}
