#cloud-config
# For an image with containerd, kubelet and kubeadm.
runcmd:
  - curl -fsSLo /tmp/cleave.deb PACKAGE_URL
  - dpkg -i /tmp/cleave.deb
  - cleave install --offline --yes # with a second disk, add: --images /mnt/second
  - kubeadm join API_SERVER --token TOKEN --discovery-token-ca-cert-hash HASH
