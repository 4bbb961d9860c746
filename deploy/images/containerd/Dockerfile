# All programs are statically linked, because the entrypoint copies them to the host.
FROM fairlead/cni-base:1
COPY bin/ /programs/bin/
COPY entrypoint.sh /usr/local/bin/run-containerd
ENTRYPOINT ["/bin/sh", "/usr/local/bin/run-containerd"]
