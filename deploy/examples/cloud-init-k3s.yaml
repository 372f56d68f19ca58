#cloud-config
# For an image with k3s's install script. k3s gets its unit first, and starts last.
runcmd:
  - INSTALL_K3S_SKIP_START=true K3S_URL=SERVER K3S_TOKEN=TOKEN sh /opt/k3s-install.sh
  - curl -fsSLo /tmp/cleave.deb PACKAGE_URL
  - dpkg -i /tmp/cleave.deb
  - cleave install --offline --yes --redirect
  - systemctl start --no-block k3s-agent
