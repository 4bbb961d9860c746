# cri-dockerd runs the CNI plugins, so they are in its image.
FROM fairlead/network-base:1
COPY bin/bandwidth bin/bridge bin/host-local bin/loopback bin/portmap bin/ptp /usr/local/lib/cni/
COPY bin/cri-dockerd /usr/local/bin/
ENTRYPOINT ["/usr/local/bin/cri-dockerd"]
