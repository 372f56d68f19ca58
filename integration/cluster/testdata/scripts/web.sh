# Has data, which the kubelet can evict it for.
fallocate -l 12M site
ready
rest
