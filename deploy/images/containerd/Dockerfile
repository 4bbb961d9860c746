# All programs are statically linked, because the entrypoint copies them to the host.
FROM fairlead/network-base:1
COPY bin/bandwidth bin/bridge bin/host-local bin/loopback bin/portmap bin/ptp /programs/cni/
COPY bin/containerd bin/containerd-shim-runc-v2 bin/runc /programs/bin/
COPY entrypoint.sh /usr/local/bin/run-containerd
ENTRYPOINT ["/bin/sh", "/usr/local/bin/run-containerd"]
