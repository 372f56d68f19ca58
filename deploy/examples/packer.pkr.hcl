# For a source whose image has containerd and the kubelet's unit.
build {
  sources = ["source.amazon-ebs.node"]

  provisioner "file" {
    source      = "cleave.rpm"
    destination = "/tmp/cleave.rpm"
  }
  provisioner "shell" {
    inline = [
      "sudo rpm -i /tmp/cleave.rpm",
      "sudo cleave install --offline --yes",
    ]
  }
}
