# k3s and rke2 start their own containerd, so cleave takes its socket. The install restarts their service.
redirect: true
